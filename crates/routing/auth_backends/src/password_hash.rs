//! Verifies passwords against hashes stored by other applications.

use std::sync::Arc;

use argon2::PasswordVerifier;
use aws_lc_rs::pbkdf2;
use base::settings::Check;
use data_encoding::{BASE64_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use i18n::{StaticText, text};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;

use crate::BackendError;

pub(crate) const HASH_TYPE: Check = Check {
    allowed: StaticText("hash types, each of which is auto, plain, md5, sha1, sha256, sha512, nt or bcrypt"),
    is_allowed: |name| ["auto", "bcrypt"].contains(&name) || digest(name, "").is_some(),
};

// Stored hashes specify their own cost. These limits keep a single check within a few seconds.
const MAX_BCRYPT_COST: u32 = 15;
const MAX_ROUNDS: u32 = 5_000_000;
const MAX_ARGON2_KIB: u64 = 256 * 1024;
const MAX_ARGON2_PASSES: u64 = 16;
/// SHA-crypt's cost is quadratic in the password length.
const MAX_SHA_CRYPT_BYTES: usize = 256;
/// Minimum PBKDF2 output length. A shorter key could be matched by guessing.
const MIN_KEY_BYTES: usize = 16;

/// Verifies passwords for one backend, using at most half of the CPUs.
pub(crate) struct PasswordChecker {
    /// The configured hash types. Each is applied to the output of the previous one.
    types: Arc<[String]>,
    cpu_permits: Arc<Semaphore>,
}

impl PasswordChecker {
    pub(crate) fn new(types: Vec<String>) -> Self {
        let cpus = base::blocking::parallelism();
        Self {
            types: types.into(),
            cpu_permits: Arc::new(Semaphore::new(cpus.div_ceil(2))),
        }
    }

    /// Returns whether `stored` looks like one of the configured hash types, without the cost of verifying it.
    pub(crate) fn is_plausible(&self, stored: &str) -> bool {
        match self.types.last().map(|last| (last, digest(last, ""))) {
            _ if has_algorithm_prefix(stored) => true,
            Some((last, Some(example))) => last == "plain" || example.len() == stored.trim_end().len(),
            _ => false,
        }
    }

    /// Verifies `password` against `stored` on a blocking thread.
    pub(crate) async fn is_correct(&self, password: &str, stored: &str) -> Result<bool, BackendError> {
        let types = Arc::clone(&self.types);
        let password = password.to_owned();
        let stored = stored.to_owned();
        let permit = Arc::clone(&self.cpu_permits).acquire_owned().await;
        let result = base::blocking::spawn(move || {
            let _permit = permit;
            verify(&types, &password, &stored)
        });
        result
            .await
            .ok()
            .flatten()
            .ok_or_else(|| BackendError::UserSpecific(unknown_format_error()))
    }
}

pub(crate) fn unknown_format_error() -> i18n::Text {
    text!(
        "the stored password has an unknown format or is too expensive to verify; check that it is in the first \
         column and that password_type is correct"
    )
}

/// Returns a fingerprint for detecting password changes, truncated to 16 bits so that it does not help crack the
/// password.
pub(crate) fn fingerprint(stored: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(stored)[..2])
}

/// Returns whether `password` matches, or `None` if the stored hash is unusable.
fn verify(types: &[String], password: &str, stored: &str) -> Option<bool> {
    let (last, earlier) = types.split_last()?;
    let is_plain = last == "plain" && earlier.is_empty();
    // Unix and Django use these markers for accounts without a password.
    if ["", "*", "!"].contains(&stored) || (!is_plain && stored.starts_with('!')) {
        return Some(false);
    }
    let input = earlier
        .iter()
        .try_fold(password.to_owned(), |text, name| digest(name, &text))?;
    match digest(last, &input) {
        None => verify_hash(&input, stored.trim_end()),
        // The stored hash names a different algorithm than the configured one, as happens while an application migrates
        // to stronger hashes. Use that algorithm. In particular, the `plain` type must never accept the hash itself as
        // the password.
        Some(_) if has_algorithm_prefix(stored) => verify_hash(password, stored.trim_end()),
        Some(plain) if is_plain => Some(constant_time_eq(&plain, stored)),
        Some(hex) => Some(constant_time_eq(&hex, &stored.trim_end().to_lowercase())),
    }
}

fn constant_time_eq(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

/// Computes one of Openfire's digest types as hex. Returns `None` for any other type.
fn digest(name: &str, text: &str) -> Option<String> {
    Some(match name {
        "plain" => text.to_owned(),
        "md5" => HEXLOWER.encode(&md5::Md5::digest(text)),
        "sha1" => HEXLOWER.encode(&sha1::Sha1::digest(text)),
        "sha256" => HEXLOWER.encode(&Sha256::digest(text)),
        "sha512" => HEXLOWER.encode(&Sha512::digest(text)),
        "nt" => {
            let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            HEXLOWER.encode(&md4::Md4::digest(utf16))
        }
        _ => return None,
    })
}

fn has_algorithm_prefix(stored: &str) -> bool {
    let prefixes = [
        "$2a$", "$2b$", "$2y$", "$5$", "$6$", "$argon2", "argon2$", "$pbkdf2", "pbkdf2_", "pbkdf2:",
    ];
    prefixes.iter().any(|prefix| stored.starts_with(prefix))
}

/// Verifies a password against a hash that names its algorithm. Returns `None` if the hash is malformed, unsupported or
/// too expensive.
fn verify_hash(password: &str, stored: &str) -> Option<bool> {
    let base64 = |text: &str| {
        BASE64_NOPAD
            .decode(text.trim_end_matches('=').replace('.', "+").as_bytes())
            .ok()
    };
    let bytes = password.as_bytes();
    match stored.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2y", cost, _] if cost.parse::<u32>().ok()? <= MAX_BCRYPT_COST => {
            bcrypt::verify(password, stored).ok()
        }
        // Argon2, optionally with the extra prefix that Django adds.
        [
            django @ ("" | "argon2"),
            "argon2id" | "argon2i" | "argon2d",
            ..,
            costs,
            _,
            _,
        ] => {
            let cost = |name: &str| {
                costs
                    .split(',')
                    .find_map(|param| param.strip_prefix(name)?.parse::<u64>().ok())
            };
            let is_bounded = cost("m=")? <= MAX_ARGON2_KIB && cost("t=")? <= MAX_ARGON2_PASSES;
            is_bounded.then(|| {
                argon2::Argon2::default()
                    .verify_password(bytes, &stored[django.len()..])
                    .is_ok()
            })
        }
        // SHA-crypt. The shortest valid hash (SHA-256) has 43 characters.
        ["", "5" | "6", first, .., hash] if hash.len() >= 43 => {
            let rounds: u32 = first.strip_prefix("rounds=").unwrap_or("0").parse().ok()?;
            let is_correct = || {
                bytes.len() <= MAX_SHA_CRYPT_BYTES
                    && sha_crypt::ShaCrypt::default().verify_password(bytes, stored).is_ok()
            };
            (rounds <= MAX_ROUNDS).then(is_correct)
        }
        // PBKDF2 in the PHC string format or Passlib's format.
        ["", method, costs, salt, key] => {
            let rounds = costs.split(',').next()?.trim_start_matches("i=");
            verify_pbkdf2(method, rounds, &base64(salt)?, bytes, &base64(key)?)
        }
        // PBKDF2 in Django's format.
        [method, rounds, salt, key] => verify_pbkdf2(method, rounds, salt.as_bytes(), bytes, &base64(key)?),
        // PBKDF2 in Werkzeug's format.
        [method, salt, key] => {
            let (method, rounds) = method.rsplit_once(':')?;
            let key = HEXLOWER_PERMISSIVE.decode(key.as_bytes()).ok()?;
            verify_pbkdf2(method, rounds, salt.as_bytes(), bytes, &key)
        }
        _ => None,
    }
}

fn verify_pbkdf2(method: &str, rounds: &str, salt: &[u8], password: &[u8], key: &[u8]) -> Option<bool> {
    let algorithm = match method.strip_prefix("pbkdf2")?.trim_start_matches(['-', '_', ':']) {
        "" | "sha1" => pbkdf2::PBKDF2_HMAC_SHA1,
        "sha256" => pbkdf2::PBKDF2_HMAC_SHA256,
        "sha512" => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return None,
    };
    let rounds: std::num::NonZeroU32 = rounds.parse().ok()?;
    let is_usable = rounds.get() <= MAX_ROUNDS && (MIN_KEY_BYTES..=64).contains(&key.len());
    is_usable.then(|| pbkdf2::verify(algorithm, rounds, salt, password, key).is_ok())
}

#[cfg(test)]
mod tests {
    fn verify(types: &str, password: &str, stored: &str) -> Option<bool> {
        super::verify(
            &types.split(',').map(str::to_owned).collect::<Vec<_>>(),
            password,
            stored,
        )
    }

    /// The hashes were generated by libxcrypt, Passlib, argon2-cffi, Werkzeug and Python's hashlib.
    #[test]
    fn third_party_hashes_accept_only_correct_password() {
        for line in include_str!("../tests/hashes.txt").lines() {
            let (types, stored) = line.split_once(' ').expect("each line has a type and a hash");
            assert_eq!(verify(types, "grüne Wiese", stored), Some(true), "{line}");
            for wrong in ["grüne wiese", "grüne Wiese ", stored] {
                assert_eq!(verify(types, wrong, stored), Some(false), "{line}");
            }
        }
    }

    #[test]
    fn malformed_and_expensive_hashes_never_match() {
        let tail = "a".repeat(43);
        for (types, stored, expected) in [
            ("plain", "secret", Some(true)),
            ("plain", "Secret", Some(false)),
            ("plain", "", Some(false)),
            ("auto", "!locked", Some(false)),
            ("auto", "secret", None),
            ("auto", "$6$salt$", None),
            ("auto", "pbkdf2_sha256$1$salt$", None),
            ("auto", &format!("$2b$31${tail}aaaaaaaaaa"), None),
            ("auto", &format!("$5$rounds=999999999$salt${tail}"), None),
            (
                "auto",
                &format!("$argon2id$v=19$m=4000000,t=1,p=1$c2FsdHNhbHQ${tail}"),
                None,
            ),
            ("auto", &format!("pbkdf2:sha256:4000000000$salt${tail}a"), None),
        ] {
            assert_eq!(verify(types, "secret", stored), expected, "{stored}");
        }
    }
}
