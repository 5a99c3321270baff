//! Single-use recovery codes for two-factor authentication.

use data_encoding::BASE32_NOPAD;
use sha2::{Digest, Sha256};

/// 80 bits are too many to brute-force, so the stored hash needs no key stretching.
const CODE_BYTES: usize = 10;
/// Number of codes in a set.
pub(crate) const CODE_COUNT: usize = 10;

/// Generates a full set of codes.
pub(crate) fn generate_codes() -> Vec<String> {
    (0..CODE_COUNT).map(|_| generate_code()).collect()
}

/// Hashes a code for storage, ignoring case, spaces and dashes.
pub fn hash(code: &str) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"recovery");
    for byte in code.bytes().filter(u8::is_ascii_alphanumeric) {
        hash.update([byte.to_ascii_lowercase()]);
    }
    hash.finalize().into()
}

/// Generates a random 80-bit code, formatted as base32 in groups of four characters.
pub(crate) fn generate_code() -> String {
    let text = BASE32_NOPAD.encode(&base::random::bytes::<CODE_BYTES>()).to_lowercase();
    let groups = text.as_bytes().chunks(4).map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_code_ignores_case_and_separators() {
        let codes = generate_codes();
        assert_eq!(codes.len(), CODE_COUNT);
        let code = &codes[0];
        assert_eq!(code.len(), 19, "{code}");
        assert_eq!(hash(code), hash(&code.to_uppercase().replace('-', " ")));
        assert_ne!(hash(code), hash(&codes[1]));
    }
}
