//! Signed upload tokens. The token is embedded in the upload URL, so any node can verify it.

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// Length of the signature in bytes.
const SIGNATURE_BYTES: usize = 32;
/// Maximum accepted token length, in characters.
const MAX_TOKEN_CHARS: usize = 1024;

/// Permission to upload one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Permission {
    /// The uploader's account ID.
    pub(crate) account: i64,
    /// Expected file size.
    pub(crate) bytes: u64,
    /// Media type; empty if the client did not specify one.
    pub(crate) media_type: String,
    /// Deadline for starting the upload.
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    pub(crate) expires_at: Timestamp,
}

impl Permission {
    /// Encodes the permission as a signed token, bound to the given file ID and name.
    pub(crate) fn sign(&self, key: &[u8; 32], id: &str, name: &str) -> String {
        let content = postcard::to_vec(self).expect("integers and strings always serialize");
        let signature = hmac::sign(&signing_key(key), &signing_input(id, name, &content));
        URL_SAFE_NO_PAD.encode([signature.as_ref(), &content].concat())
    }

    /// Verifies and decodes a token. Returns `None` if it is invalid or was issued for a different file.
    pub(crate) fn verify(token: &str, key: &[u8; 32], id: &str, name: &str) -> Option<Self> {
        if token.len() > MAX_TOKEN_CHARS {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        let (signature, content) = bytes.split_at_checked(SIGNATURE_BYTES)?;
        hmac::verify(&signing_key(key), &signing_input(id, name, content), signature).ok()?;
        postcard::from_bytes(content).ok()
    }
}

fn signing_key(key: &[u8; 32]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key)
}

/// Builds the HMAC input. Length prefixes keep an attacker from shifting bytes between fields.
fn signing_input(id: &str, name: &str, content: &[u8]) -> Vec<u8> {
    let lengths = [id.len() as u64, name.len() as u64].map(u64::to_be_bytes);
    [lengths.concat().as_slice(), id.as_bytes(), name.as_bytes(), content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u8; 32] = [7; 32];

    #[test]
    fn token_is_bound_to_file_and_key() {
        let permission = Permission {
            account: 5,
            bytes: 23_456,
            media_type: "image/jpeg".to_owned(),
            expires_at: storage::time(1_000_000),
        };
        let token = permission.sign(&KEY, "id", "cat.jpg");
        assert_eq!(Permission::verify(&token, &KEY, "id", "cat.jpg"), Some(permission));
        for (token, key, id, name) in [
            (token.as_str(), [8; 32], "id", "cat.jpg"),
            (&token[..], KEY, "other", "cat.jpg"),
            (&token[..], KEY, "id", "dog.jpg"),
            (&token[1..], KEY, "id", "cat.jpg"),
            ("", KEY, "id", "cat.jpg"),
            ("AAAA", KEY, "id", "cat.jpg"),
            ("ä", KEY, "id", "cat.jpg"),
        ] {
            assert_eq!(Permission::verify(token, &key, id, name), None, "{token} {id} {name}");
        }
    }

    #[test]
    fn tampering_with_any_byte_invalidates_token() {
        let permission = Permission {
            account: 5,
            bytes: 1,
            media_type: String::new(),
            expires_at: storage::time(1),
        };
        let token = URL_SAFE_NO_PAD
            .decode(permission.sign(&KEY, "id", "a"))
            .expect("base64");
        for position in 0..token.len() {
            let mut changed = token.clone();
            changed[position] ^= 1;
            let changed = URL_SAFE_NO_PAD.encode(changed);
            assert_eq!(Permission::verify(&changed, &KEY, "id", "a"), None, "{position}");
        }
    }
}
