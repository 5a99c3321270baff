//! SCRAM (RFC 5802, RFC 7677) without channel binding: a single-password server for the relay and a client for the load
//! generator.

pub mod client;
mod hash;
mod message;
pub mod server;

pub use hash::Hash;

/// Keys derived from a password, a salt and an iteration count.
#[derive(Debug)]
pub struct Keys {
    hash: Hash,
    client_key: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl Keys {
    /// Derives the client, stored and server keys from `SaltedPassword` (RFC 5802 §3).
    #[must_use]
    pub fn derive(hash: Hash, password: &[u8], salt: &[u8], iterations: u32) -> Self {
        let salted = hash.salted_password(password, salt, iterations);
        let client_key = hash.hmac(&salted, b"Client Key");
        Self {
            stored_key: hash.digest(&client_key),
            server_key: hash.hmac(&salted, b"Server Key"),
            client_key,
            hash,
        }
    }

    /// XORs `key` with `ClientSignature`, which turns `ClientKey` into `ClientProof` and vice versa.
    fn mask(&self, key: &[u8], auth_message: &[u8]) -> Vec<u8> {
        let signature = self.hash.hmac(&self.stored_key, auth_message);
        key.iter().zip(signature).map(|(k, s)| k ^ s).collect()
    }

    /// Computes `ServerSignature`.
    fn server_signature(&self, auth_message: &[u8]) -> Vec<u8> {
        self.hash.hmac(&self.server_key, auth_message)
    }
}
