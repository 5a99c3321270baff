//! Client side of SCRAM, for the load generator.

use super::message::{decode, encode, field};
use super::{Hash, Keys};
use std::collections::HashMap;
use std::rc::Rc;

/// Caches derived keys by hash, password, salt and iteration count, since one derivation costs more than the server
/// spends on an entire login.
#[derive(Debug, Default)]
pub struct KeyCache(HashMap<(Hash, String, Vec<u8>, u32), Rc<Keys>>);

impl KeyCache {
    fn keys(&mut self, hash: Hash, password: &str, salt: Vec<u8>, iterations: u32) -> Rc<Keys> {
        self.0
            .entry((hash, password.to_owned(), salt, iterations))
            .or_insert_with_key(|(hash, password, salt, iterations)| {
                Rc::new(Keys::derive(*hash, password.as_bytes(), salt, *iterations))
            })
            .clone()
    }
}

/// A SCRAM exchange in progress.
#[derive(Debug)]
pub struct Exchange {
    hash: Hash,
    first_bare: String,
}

/// The client's response to a challenge.
#[derive(Debug)]
pub struct ChallengeResponse {
    /// The `client-final-message` to send.
    pub message: String,
    /// The `server-final-message` that proves the server knows the password.
    pub expected_server_final: String,
}

impl Exchange {
    /// Starts an exchange for `user`. The nonce must not be reused.
    #[must_use]
    pub fn new(hash: Hash, user: &str, nonce: &str) -> Self {
        Self {
            hash,
            first_bare: format!("n={user},r={nonce}"),
        }
    }

    /// Returns the `client-first-message`, without channel binding.
    #[must_use]
    pub fn client_first(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Computes the response to a `server-first-message`, or returns `None` if it is malformed.
    pub fn respond(&self, challenge: &str, password: &str, cache: &mut KeyCache) -> Option<ChallengeResponse> {
        let nonce = field(challenge, 'r')?;
        let salt = decode(field(challenge, 's')?)?;
        let iterations = field(challenge, 'i')?.parse().ok()?;
        let keys = cache.keys(self.hash, password, salt, iterations);
        let without_proof = format!("c=biws,r={nonce}");
        let auth_message = format!("{},{challenge},{without_proof}", self.first_bare);
        let proof = keys.mask(&keys.client_key, auth_message.as_bytes());
        Some(ChallengeResponse {
            message: format!("{without_proof},p={}", encode(&proof)),
            expected_server_final: format!("v={}", encode(&keys.server_signature(auth_message.as_bytes()))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(hash: Hash, nonce: &str, challenge: &str, client_final: &str, verifier: &str) {
        let exchange = Exchange::new(hash, "user", nonce);
        assert_eq!(exchange.client_first(), format!("n,,n=user,r={nonce}"));
        let response = exchange
            .respond(challenge, "pencil", &mut KeyCache::default())
            .expect("challenge should be valid");
        assert_eq!(response.message, client_final);
        assert_eq!(response.expected_server_final, verifier);
    }

    #[test]
    fn matches_rfc_5802_test_vector() {
        check(
            Hash::Sha1,
            "fyko+d2lbbFgONRv9qkxdawL",
            "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096",
            "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,\
             p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
            "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=",
        );
    }

    #[test]
    fn matches_rfc_7677_test_vector() {
        check(
            Hash::Sha256,
            "rOprNGfwEbeRWgbNEkqO",
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        );
    }

    #[test]
    fn rejects_malformed_challenges() {
        let exchange = Exchange::new(Hash::Sha1, "user", "a");
        for challenge in ["", "r=ab", "r=ab,s=QQ==", "r=ab,s=?,i=1", "r=ab,s=QQ==,i=x"] {
            let response = exchange.respond(challenge, "pencil", &mut KeyCache::default());
            assert!(response.is_none(), "{challenge}");
        }
    }
}
