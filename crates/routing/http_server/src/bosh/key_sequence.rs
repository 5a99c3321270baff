//! Key sequences (XEP-0124 §15).
//!
//! Each key is the SHA-1 hash of its successor, so an eavesdropper cannot predict the next key.

use protocol::xep::bosh::Request;
use sha1::{Digest, Sha1};

/// Key verification state for one session. All requests are accepted until the client starts a sequence.
#[derive(Debug, Default)]
pub(super) struct KeySequence {
    /// Hash of the next key.
    expected: Option<String>,
}

impl KeySequence {
    /// Verifies a request's key and advances the sequence if it is valid. Must be called in request order.
    pub(super) fn accept(&mut self, request: &Request) -> bool {
        let is_valid = match (&self.expected, &request.key) {
            (None, _) => true,
            (Some(expected), Some(key)) => hash(key).eq_ignore_ascii_case(expected),
            (Some(_), None) => false,
        };
        if is_valid && (self.expected.is_some() || request.new_key.is_some()) {
            self.expected = request.new_key.clone().or_else(|| request.key.clone());
        }
        is_valid
    }
}

fn hash(key: &str) -> String {
    Sha1::digest(key.as_bytes())
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::stream::Limits;

    use super::*;

    fn request(key: Option<&str>, new_key: Option<&str>) -> Request {
        let xml = b"<body xmlns='http://jabber.org/protocol/httpbind' rid='1'/>";
        Request {
            key: key.map(str::to_owned),
            new_key: new_key.map(str::to_owned),
            ..Request::parse(xml, Limits::client()).unwrap()
        }
    }

    #[test]
    fn keys_are_only_accepted_in_order() {
        let first = hash("seed");
        let second = hash(&first);
        let third = hash(&hash(&first));
        let other = hash("other seed");
        let mut keys = KeySequence::default();
        assert!(keys.accept(&request(None, None)), "sequence not started");
        assert!(keys.accept(&request(None, Some(&third))));
        assert!(!keys.accept(&request(None, None)), "missing key");
        assert!(!keys.accept(&request(Some(&first), None)), "skipped key");
        assert!(!keys.accept(&request(Some(&third), None)), "reused key");
        assert!(keys.accept(&request(Some(&second), None)));
        // The request that carries a sequence's last key also starts the next sequence.
        assert!(keys.accept(&request(Some(&first), Some(&hash(&other).to_uppercase()))));
        assert!(!keys.accept(&request(Some("seed"), None)), "key from previous sequence");
        assert!(keys.accept(&request(Some(&other), None)));
    }
}
