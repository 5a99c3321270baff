//! Server side of SCRAM, for the relay. All users share one password, whose keys are derived up front.

use super::message::{decode, encode, field};
use super::{Hash, Keys};

/// PBKDF2 iteration count. At login, only the client pays this cost.
const ITERATIONS: u32 = 4096;
const SALT: &[u8] = b"no secret at all";

/// Precomputed SHA-1 and SHA-256 credentials for the shared password.
#[derive(Debug)]
pub struct Password {
    sha1: Keys,
    sha256: Keys,
    salt: String,
}

impl Password {
    /// Derives the keys for both mechanisms, using a fixed salt.
    #[must_use]
    pub fn new(password: &str) -> Self {
        let keys = |hash| Keys::derive(hash, password.as_bytes(), SALT, ITERATIONS);
        Self {
            sha1: keys(Hash::Sha1),
            sha256: keys(Hash::Sha256),
            salt: encode(SALT),
        }
    }

    /// Renders the credentials as JSON object members (without braces) for `hearth account import`.
    #[must_use]
    pub fn to_json(&self) -> String {
        let member = |name: &str, keys: &Keys| {
            format!(
                "\"{name}\":{{\"salt\":\"{}\",\"iterations\":{ITERATIONS},\
                 \"stored_key\":\"{}\",\"server_key\":\"{}\"}}",
                self.salt,
                encode(&keys.stored_key),
                encode(&keys.server_key)
            )
        };
        format!(
            "{},{}",
            member("scram-sha-1", &self.sha1),
            member("scram-sha-256", &self.sha256)
        )
    }

    /// Returns the SCRAM-SHA-256 credentials, for provisioning a real server.
    pub(crate) fn sha256_keys(&self) -> StoredKeys {
        StoredKeys {
            salt: SALT,
            iterations: ITERATIONS,
            stored_key: self.sha256.stored_key.clone(),
            server_key: self.sha256.server_key.clone(),
        }
    }

    fn keys(&self, hash: Hash) -> &Keys {
        match hash {
            Hash::Sha1 => &self.sha1,
            Hash::Sha256 => &self.sha256,
        }
    }
}

/// What a server stores for SCRAM-SHA-256 (RFC 5802 §3).
#[derive(Debug)]
pub(crate) struct StoredKeys {
    pub(crate) salt: &'static [u8],
    pub(crate) iterations: u32,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
}

impl StoredKeys {
    /// Renders the keys as ejabberd writes them in the `password` attribute of an XEP-0227 export.
    pub(crate) fn to_ejabberd(&self) -> String {
        // ejabberd stores the keys in Base64, and encodes them again when it exports them.
        let twice = |bytes: &[u8]| encode(encode(bytes).as_bytes());
        format!(
            "scram:sha256,{},{},{},{}",
            twice(&self.stored_key),
            twice(&self.server_key),
            twice(self.salt),
            self.iterations
        )
    }
}

/// A SCRAM exchange in progress.
#[derive(Debug)]
pub struct Exchange {
    hash: Hash,
    user: String,
    /// `client-first-message-bare` "," `server-first-message`.
    transcript: String,
    /// Offset of `server-first-message` in `transcript`.
    challenge_offset: usize,
}

impl Exchange {
    /// Parses the `client-first-message`. `nonce` is the server's part of the nonce.
    #[must_use]
    pub fn new(hash: Hash, client_first: &str, nonce: &str, password: &Password) -> Option<Self> {
        let bare = client_first.splitn(3, ',').nth(2)?;
        let user = field(bare, 'n')?.to_owned();
        let client_nonce = field(bare, 'r')?;
        let salt = &password.salt;
        let transcript = format!("{bare},r={client_nonce}{nonce},s={salt},i={ITERATIONS}");
        Some(Self {
            hash,
            user,
            challenge_offset: bare.len() + 1,
            transcript,
        })
    }

    /// Returns the `server-first-message`.
    #[must_use]
    pub fn challenge(&self) -> &str {
        &self.transcript[self.challenge_offset..]
    }

    /// Verifies the `client-final-message`. Returns the username and the `server-final-message`, or `None` if the proof
    /// is invalid.
    #[must_use]
    pub fn finish(self, client_final: &str, password: &Password) -> Option<(String, String)> {
        let keys = password.keys(self.hash);
        let without_proof = &client_final[..client_final.rfind(",p=")?];
        let auth_message = format!("{},{without_proof}", self.transcript);
        let proof = decode(field(client_final, 'p')?)?;
        let client_key = keys.mask(&proof, auth_message.as_bytes());
        if keys.hash.digest(&client_key) != keys.stored_key {
            return None;
        }
        let verifier = encode(&keys.server_signature(auth_message.as_bytes()));
        Some((self.user, format!("v={verifier}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::client;

    fn log_in(hash: Hash, client_password: &str) -> Option<(String, bool)> {
        let password = Password::new("pencil");
        let client = client::Exchange::new(hash, "juliet", "abc");
        let server = Exchange::new(hash, &client.client_first(), "xyz", &password)?;
        let mut cache = client::KeyCache::default();
        let response = client.respond(server.challenge(), client_password, &mut cache)?;
        let (user, server_final) = server.finish(&response.message, &password)?;
        Some((user, server_final == response.expected_server_final))
    }

    #[test]
    fn client_and_server_agree() {
        for hash in Hash::ALL {
            assert_eq!(log_in(hash, "pencil"), Some(("juliet".to_owned(), true)));
            assert_eq!(log_in(hash, "pencils"), None);
        }
    }
}
