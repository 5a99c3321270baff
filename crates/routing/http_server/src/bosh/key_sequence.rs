//! Key sequences (XEP-0124 §15). Each key is the SHA-1 hash of the next one, so that a spy cannot know the next one.

use protocol::xep::bosh::Request;
use sha1::{Digest, Sha1};

/// Keys of one session; empty until the client begins a sequence.
#[derive(Debug, Default)]
pub(super) struct KeySequence {
    /// Hash of the next key.
    expected: Option<String>,
}

impl KeySequence {
    /// Checks the key of a request, and moves on to the next one. Requests must come in order.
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
    fn keys_are_accepted_in_their_order_only() {
        let first = hash("seed");
        let (second, third) = (hash(&first), hash(&hash(&first)));
        let other = hash("other seed");
        let mut keys = KeySequence::default();
        assert!(keys.accept(&request(None, None)), "no sequence has begun");
        assert!(keys.accept(&request(None, Some(&third))));
        assert!(!keys.accept(&request(None, None)), "a key is due");
        assert!(!keys.accept(&request(Some(&first), None)), "one is left out");
        assert!(!keys.accept(&request(Some(&third), None)), "it was used");
        assert!(keys.accept(&request(Some(&second), None)));
        // The last key of a sequence brings the first one of the next.
        assert!(keys.accept(&request(Some(&first), Some(&hash(&other).to_uppercase()))));
        assert!(!keys.accept(&request(Some("seed"), None)), "the old sequence is over");
        assert!(keys.accept(&request(Some(&other), None)));
    }
}
