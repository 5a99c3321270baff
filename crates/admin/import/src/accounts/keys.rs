//! SCRAM key derivation (RFC 5802 §3).

use protocol::sasl::{
    InvalidPassword, saslprep,
    scram::{DerivedKeys, Hash},
};
use storage::{Credentials, ScramKeys};

/// XEP-0438 §3.2: at least 16 bytes.
const SALT_BYTES: usize = 16;

/// Derives SCRAM-SHA-1 and SCRAM-SHA-256 keys from `password`.
///
/// Derivation deliberately costs milliseconds of CPU time, so this is meant for import tools rather than a running
/// server.
///
/// # Errors
/// Fails if the password is invalid.
pub fn password_keys(password: &str, iterations: u32) -> Result<Credentials, InvalidPassword> {
    let prepared = saslprep(password)?;
    let keys = |hash| {
        let salt = base::random::bytes::<SALT_BYTES>().to_vec();
        let derived = DerivedKeys::from_password(hash, &prepared, &salt, iterations);
        ScramKeys {
            salt,
            iterations,
            stored_key: derived.stored_key.to_vec(),
            server_key: derived.server_key.to_vec(),
        }
    };
    Ok(Credentials {
        sha1: Some(keys(Hash::Sha1)),
        sha256: Some(keys(Hash::Sha256)),
    })
}
