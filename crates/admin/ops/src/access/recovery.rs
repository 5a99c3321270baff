//! Recovery codes: each one replaces a code of the second factor once.

use data_encoding::BASE32_NOPAD;
use sha2::{Digest, Sha256};

/// 80 bits: too many to find a code from its hash, so the hash needs no iterations.
const CODE_BYTES: usize = 10;
/// Number of codes in a set.
pub(crate) const CODES: usize = 10;

/// Creates a set of codes.
pub(crate) fn codes() -> Vec<String> {
    (0..CODES).map(|_| code()).collect()
}

/// Hash for the database. Case, spaces and dashes do not matter.
pub fn hash(code: &str) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"recovery");
    for byte in code.bytes().filter(u8::is_ascii_alphanumeric) {
        hash.update([byte.to_ascii_lowercase()]);
    }
    hash.finalize().into()
}

/// Creates a random code of 80 bits in groups of four letters and digits.
pub(crate) fn code() -> String {
    let text = BASE32_NOPAD.encode(&base::random::bytes::<CODE_BYTES>()).to_lowercase();
    let groups = text.as_bytes().chunks(4).map(String::from_utf8_lossy);
    groups.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_code_ignores_case_and_separators() {
        let codes = codes();
        assert_eq!(codes.len(), CODES);
        let code = &codes[0];
        assert_eq!(code.len(), 19, "{code}");
        assert_eq!(hash(code), hash(&code.to_uppercase().replace('-', " ")));
        assert_ne!(hash(code), hash(&codes[1]));
    }
}
