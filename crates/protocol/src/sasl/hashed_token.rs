//! The HT-SHA-256-… mechanisms (draft-schmaus-kitten-sasl-ht-09, required by XEP-0484), which prove possession of a
//! token in a single round trip.

use super::Failure;
use super::scram::{Hash, Output};

const HASH: Hash = Hash::Sha256;

/// The client's message: `authcid NUL initiator-hashed-token`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    /// Authentication identity (the username).
    pub authcid: &'a str,
    hashed_token: &'a [u8],
}

impl<'a> Message<'a> {
    /// Parses the client's initial response.
    ///
    /// # Errors
    /// Returns `malformed-request` unless the message is a username and a hash separated by NUL.
    pub fn parse(message: &'a [u8]) -> Result<Self, Failure> {
        const SYNTAX_ERROR: &str = "expected a username and a hashed token separated by NUL";
        let end = message
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(|| Failure::malformed(SYNTAX_ERROR))?;
        let authcid = &message[..end];
        let hashed_token = &message[end + 1..];
        let authcid = std::str::from_utf8(authcid).map_err(|_| Failure::malformed(SYNTAX_ERROR))?;
        if authcid.is_empty() || hashed_token.is_empty() {
            return Err(Failure::malformed(SYNTAX_ERROR));
        }
        Ok(Self { authcid, hashed_token })
    }

    /// Returns whether the message proves possession of `token`. The comparison is constant-time.
    #[must_use]
    pub fn proves(&self, token: &str, channel_data: &[u8]) -> bool {
        HASH.hmac(token.as_bytes(), &[b"Initiator", channel_data])
            .constant_time_eq(self.hashed_token)
    }
}

/// Computes the server's response, which proves that the server also knows the token.
#[must_use]
pub fn responder_message(token: &str, channel_data: &[u8]) -> Output {
    HASH.hmac(token.as_bytes(), &[b"Responder", channel_data])
}

/// Builds the client's message for `token`.
#[must_use]
pub fn initiator_message(authcid: &str, token: &str, channel_data: &[u8]) -> Vec<u8> {
    let hashed_token = HASH.hmac(token.as_bytes(), &[b"Initiator", channel_data]);
    [authcid.as_bytes(), b"\0", &hashed_token].concat()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use data_encoding::HEXLOWER;

    use super::*;

    #[test]
    fn proof_requires_matching_token_and_channel() {
        let sent = initiator_message("juliet", "secret-token:a", b"channel");
        let message = Message::parse(&sent).unwrap();
        assert_eq!(message.authcid, "juliet");
        assert!(message.proves("secret-token:a", b"channel"));
        assert!(!message.proves("secret-token:b", b"channel"));
        assert!(!message.proves("secret-token:a", b"another"));
        assert!(
            !Message::parse(&sent[..sent.len() - 1])
                .unwrap()
                .proves("secret-token:a", b"channel")
        );
        assert!(
            !responder_message("secret-token:a", b"channel").constant_time_eq(message.hashed_token),
            "server and client proofs should differ"
        );
    }

    #[test]
    fn proof_is_hmac_of_label_and_channel_data() {
        // Expected values from Python's hmac module.
        let request = initiator_message("j", "secret-token:a", b"");
        assert_eq!(
            HEXLOWER.encode(&request[2..]),
            "55156d9745f87547f960e5a0409e375c7742a8b23a66357daaa49efdf3a8f608"
        );
        let response = responder_message("secret-token:a", &[1, 2]);
        assert_eq!(
            HEXLOWER.encode(&response),
            "886f0cbbd9a9220b7156402004fb8238e60927fb37c15af8a93406727a68d3f2"
        );
    }

    #[test]
    fn messages_without_name_or_hash_are_malformed() {
        for message in [&b""[..], b"\0", b"juliet", b"juliet\0", b"\0abc", b"\xff\0abc"] {
            assert!(Message::parse(message).is_err(), "{message:?}");
        }
    }
}
