//! The encryption key and the ciphertext format for stored secrets.

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use sha2::{Digest, Sha256};

/// An AES-256-GCM key (NIST SP 800-38D). The key material is exposed only through [`SecretKey::reveal`].
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey([u8; 32]);

/// A key's non-secret identifier, taken from the start of its hash.
pub type KeyId = [u8; 4];

/// First byte of encrypted data, followed by the key ID, nonce, ciphertext and tag.
const FORMAT_VERSION: u8 = 1;
const ID_BYTES: usize = 4;
const HEADER_BYTES: usize = 1 + ID_BYTES + NONCE_LEN;
const TAG_BYTES: usize = 16;

/// Reasons why decryption can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DecryptError {
    /// The data was encrypted with a different key.
    OtherKey(KeyId),
    /// The data has been modified, belongs to another context or has an unknown format.
    Corrupt,
}

impl SecretKey {
    /// Creates a random key.
    #[must_use]
    pub fn generate() -> Self {
        Self(base::random::bytes())
    }

    /// Parses 64 hexadecimal digits, as printed by `openssl rand -hex 32`. Returns `None` for any other input.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).ok()?;
        bytes.try_into().ok().map(Self)
    }

    /// Returns the key material in hexadecimal.
    #[must_use]
    pub fn reveal(&self) -> String {
        HEXLOWER.encode(&self.0)
    }

    /// Returns the key's ID, which is safe to store and log.
    #[must_use]
    pub fn id(&self) -> KeyId {
        let hash = Sha256::digest([b"hearth secret key\0".as_slice(), &self.0].concat());
        [hash[0], hash[1], hash[2], hash[3]]
    }

    /// Derives an independent secret for `purpose` using HKDF (RFC 5869). The key cannot be recovered from it.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let mut derived = [0; 32];
        let key = Salt::new(HKDF_SHA256, b"hearth").extract(&self.0);
        let result = key
            .expand(&[purpose.as_bytes()], HKDF_SHA256)
            .and_then(|derivation| derivation.fill(&mut derived));
        result.expect("output length matches SHA-256");
        derived
    }

    fn aead(&self) -> RandomizedNonceKey {
        RandomizedNonceKey::new(&AES_256_GCM, &self.0).expect("AES-256 keys have 32 bytes")
    }

    /// Encrypts data, with `context` as the associated data.
    pub(super) fn seal(&self, context: &str, plaintext: &[u8]) -> Vec<u8> {
        let mut body = plaintext.to_vec();
        let nonce = self
            .aead()
            .seal_in_place_append_tag(Aad::from(context.as_bytes()), &mut body)
            .expect("secrets are within the AES-GCM size limit");
        let mut sealed = vec![FORMAT_VERSION];
        sealed.extend(self.id());
        sealed.extend(nonce.as_ref());
        sealed.extend(body);
        sealed
    }

    /// Decrypts data that was encrypted with the same `context`.
    pub(super) fn open(&self, context: &str, sealed: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let id = parse_key_id(sealed).ok_or(DecryptError::Corrupt)?;
        if id != self.id() {
            return Err(DecryptError::OtherKey(id));
        }
        let (head, body) = sealed.split_at(HEADER_BYTES);
        let nonce = Nonce::try_assume_unique_for_key(&head[1 + ID_BYTES..]).map_err(|_| DecryptError::Corrupt)?;
        let mut body = body.to_vec();
        let plaintext = self
            .aead()
            .open_in_place(nonce, Aad::from(context.as_bytes()), &mut body)
            .map_err(|_| DecryptError::Corrupt)?;
        Ok(plaintext.to_vec())
    }
}

/// Returns the ID of the key used to encrypt `sealed`, or `None` if it is not in the ciphertext format.
pub(super) fn parse_key_id(sealed: &[u8]) -> Option<KeyId> {
    let is_long_enough = sealed.len() >= HEADER_BYTES + TAG_BYTES;
    let id = sealed.get(1..=ID_BYTES)?.try_into().ok()?;
    (is_long_enough && sealed[0] == FORMAT_VERSION).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_data_opens_only_with_its_key_and_context() {
        let key = SecretKey::generate();
        let other = SecretKey::generate();
        for text in ["", "p", "open sesame", &"x".repeat(40_000)] {
            let sealed = key.seal("property ldap.password", text.as_bytes());
            assert_eq!(
                key.open("property ldap.password", &sealed).as_deref(),
                Ok(text.as_bytes())
            );
            assert_ne!(
                sealed,
                key.seal("property ldap.password", text.as_bytes()),
                "nonces should not be reused"
            );
            assert_eq!(key.open("property ldap.user", &sealed), Err(DecryptError::Corrupt));
            assert_eq!(
                other.open("property ldap.password", &sealed),
                Err(DecryptError::OtherKey(key.id()))
            );
            for index in [0, 1, 5, 17, sealed.len() - 1] {
                let mut tampered = sealed.clone();
                tampered[index] ^= 1;
                assert!(key.open("property ldap.password", &tampered).is_err(), "{index}");
            }
            assert!(key.open("property ldap.password", &sealed[..sealed.len() - 1]).is_err());
        }
        assert_eq!(key.open("", b""), Err(DecryptError::Corrupt));
        assert_eq!(
            parse_key_id(b"12345678901234567890"),
            None,
            "legacy plaintext has no key ID"
        );
    }

    #[test]
    fn derived_secret_depends_on_key_and_purpose() {
        let key = SecretKey([1; 32]);
        let other = SecretKey([2; 32]);
        assert_eq!(key.derive("login tokens"), key.derive("login tokens"));
        let different = [
            key.derive("login tokens"),
            key.derive("x"),
            other.derive("login tokens"),
            key.0,
        ];
        for (index, one) in different.iter().enumerate() {
            assert!(!different[..index].contains(one), "{index}");
        }
    }

    #[test]
    fn key_has_64_hexadecimal_digits() {
        let key = SecretKey::generate();
        let text = key.reveal();
        assert!(SecretKey::parse(&format!(" {text}\n")) == Some(key));
        for text in [
            "",
            "00",
            &text[1..],
            &format!("{text}0"),
            &format!("x{}", &text[1..]),
            &format!("+{}", &text[1..]),
            &"ä".repeat(32),
        ] {
            assert!(SecretKey::parse(text).is_none(), "{text}");
        }
    }
}
