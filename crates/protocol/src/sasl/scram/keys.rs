//! Keys that a server stores instead of a password (RFC 5802 §3).

use std::fmt;

use super::{Hash, Output};

/// A borrowed view of an account's SCRAM keys for one hash function.
#[derive(Clone, Copy)]
pub struct Keys<'a> {
    /// PBKDF2 salt.
    pub salt: &'a [u8],
    /// PBKDF2 iteration count.
    pub iterations: u32,
    /// The `StoredKey`, used to verify the client's proof.
    pub stored_key: &'a [u8],
    /// The `ServerKey`, used to authenticate the server to the client.
    pub server_key: &'a [u8],
}

impl fmt::Debug for Keys<'_> {
    /// Omits the keys to keep them out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys")
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Keys derived from a password.
#[derive(Debug, Clone, Copy)]
pub struct DerivedKeys {
    /// `H(ClientKey)`.
    pub stored_key: Output,
    /// `HMAC(SaltedPassword, "Server Key")`.
    pub server_key: Output,
    pub(super) client_key: Output,
}

impl DerivedKeys {
    /// Derives keys from a password normalized by [`saslprep`](crate::sasl::saslprep). Deliberately slow: a call takes
    /// milliseconds.
    #[must_use]
    pub fn from_password(hash: Hash, password: &str, salt: &[u8], iterations: u32) -> Self {
        Self::from_salted(hash, &hash.stretch(password.as_bytes(), salt, iterations))
    }

    /// Derives keys from the `SaltedPassword`, the result of PBKDF2.
    #[must_use]
    pub fn from_salted(hash: Hash, salted_password: &[u8]) -> Self {
        let client_key = hash.hmac(salted_password, &[b"Client Key"]);
        Self {
            stored_key: hash.digest(&client_key),
            server_key: hash.hmac(salted_password, &[b"Server Key"]),
            client_key,
        }
    }
}
