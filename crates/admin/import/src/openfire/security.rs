//! Decrypts Openfire's passwords and properties using the keys in `conf/security.xml`.

use std::path::{Path, PathBuf};

use aes::Aes128;
use aes_gcm::{
    AesGcm, KeyInit as _,
    aead::{Aead as _, consts::U16},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use blowfish::Blowfish;
use cbc::cipher::{BlockModeDecrypt as _, InnerIvInit as _, KeyIvInit as _, block_padding::Pkcs7};
use data_encoding::HEXLOWER_PERMISSIVE;
use i18n::{Text, text};
use protocol::Element;
use sha1::{Digest as _, Sha1};

use crate::openfire::location::read_xml;

/// The hard-coded key and IV that every Openfire installation uses to encrypt its master key.
const FIXED_KEY: [u8; 16] = 0xf246_5d2a_d173_0b18_cb86_95a3_b1e5_8927_u128.to_be_bytes();
const FIXED_IV: [u8; 16] = 0xcd91_a7c5_278b_39e0_fa72_d029_8365_9d74_u128.to_be_bytes();
/// PBKDF2 iteration count used since Openfire 5.1.
const PBKDF2_ITERATIONS: u32 = 100_000;

/// The contents of `security.xml`, or Openfire's defaults if the file is unavailable.
#[derive(Default)]
pub(crate) struct SecurityConfig {
    path: Option<PathBuf>,
    master_key: Option<String>,
    salt: Option<Vec<u8>>,
    /// Names of encrypted properties, as recorded before `ofProperty` gained its `encrypted` column.
    pub(crate) encrypted_properties: Vec<String>,
    /// Ciphers for properties, cached because key derivation is slow.
    ciphers: std::sync::OnceLock<Ciphers>,
}

/// One Blowfish cipher for each of the two ways in which Openfire derives a key from a passphrase (PBKDF2 and SHA-1). A
/// single table can contain values encrypted with either key.
pub(crate) struct Ciphers(Vec<Blowfish>);

impl SecurityConfig {
    pub(crate) fn read(path: Option<&Path>) -> Result<Self, Text> {
        let Some(path) = path else { return Ok(Self::default()) };
        let root = read_xml(path)?;
        let Some(encrypt) = root
            .find("encrypt", "")
            .or(Some(&root).filter(|root| root.name == "security"))
        else {
            return Err(text!("{file} is not Openfire's security.xml", file = path.display()));
        };

        let value = |outer, inner| {
            let text = encrypt.find(outer, "")?.find(inner, "")?.own_text();
            Some(text).filter(|text| !text.trim().is_empty())
        };
        let corrupt = || {
            text!(
                "{file} is corrupt: its key cannot be read. Copy it again",
                file = path.display()
            )
        };
        let master_key =
            value("key", "current").map(|key| decrypt_aes_cbc(&FIXED_KEY, &FIXED_IV, &decode_base64(&key)?));
        let names = encrypt
            .elements()
            .filter(|element| element.name == "property")
            .flat_map(Element::elements);
        Ok(Self {
            path: Some(path.to_owned()),
            master_key: master_key.map(|key| key.ok_or_else(corrupt)).transpose()?,
            salt: value("blowfish", "salt").and_then(|salt| decode_base64(&salt)),
            encrypted_properties: names.map(|name| name.own_text().trim().to_owned()).collect(),
            ciphers: std::sync::OnceLock::new(),
        })
    }

    pub(crate) fn has_file(&self) -> bool {
        self.path.is_some()
    }

    /// Returns the error for data that the available key cannot decrypt. `what` describes that data.
    #[expect(clippy::needless_pass_by_value, reason = "every caller passes a temporary")]
    pub(crate) fn wrong_key_error(&self, what: Text) -> Text {
        match &self.path {
            Some(path) => text!(
                "failed to decrypt {what} with the key in {file}: specify the matching security.xml with \
                 --security, or continue with --without-key",
                file = path.display()
            ),
            None => text!(
                "{what} cannot be decrypted without Openfire's key: specify its conf/security.xml with --security, \
                 or continue with --without-key"
            ),
        }
    }

    /// Derives the Blowfish ciphers from a passphrase.
    pub(crate) fn derive_ciphers(&self, key: &str) -> Ciphers {
        let salted = self.salt.iter().map(|salt| {
            pbkdf2::pbkdf2_hmac_array::<sha2::Sha512, 32>(key.as_bytes(), salt, PBKDF2_ITERATIONS).to_vec()
        });
        let keys = salted.chain([Sha1::digest(key).to_vec()]);
        Ciphers(keys.filter_map(|key| Blowfish::new_from_slice(&key).ok()).collect())
    }

    /// Decrypts a property. Every algorithm is tried, because the configured one may have changed since the value was
    /// written.
    pub(crate) fn decrypt(&self, value: &str, iv: Option<&str>) -> Option<String> {
        let master = self.master_key.as_deref();
        let ciphers = || {
            self.ciphers
                .get_or_init(|| self.derive_ciphers(master.unwrap_or("Blowfish-CBC")))
        };
        // Openfire encodes Blowfish ciphertext as hex, and AES ciphertext as base64.
        if HEXLOWER_PERMISSIVE.decode(value.trim().as_bytes()).is_ok() {
            return ciphers().decrypt(value).next();
        }

        // The AES key is the master key, truncated to 16 bytes or padded with the rest of the fixed key.
        let mut key = FIXED_KEY;
        key.iter_mut()
            .zip(master.unwrap_or_default().bytes())
            .for_each(|(fixed, byte)| *fixed = byte);
        let bytes = decode_base64(value)?;
        let iv = iv.and_then(|iv| <[u8; 16]>::try_from(decode_base64(iv)?).ok());
        let gcm = |iv: [u8; 16]| {
            AesGcm::<Aes128, U16>::new(&key.into())
                .decrypt(&iv.into(), &bytes[..])
                .ok()
        };
        match iv.and_then(gcm) {
            Some(plaintext) => String::from_utf8(plaintext).ok(),
            None => decrypt_aes_cbc(&key, &iv.unwrap_or(FIXED_IV), &bytes),
        }
    }
}

impl Ciphers {
    /// Decrypts `hex` with each cipher, and yields the results that have valid padding and are valid UTF-16. Openfire
    /// itself checks neither.
    pub(crate) fn decrypt(&self, hex: &str) -> impl Iterator<Item = String> {
        let bytes = HEXLOWER_PERMISSIVE.decode(hex.trim().as_bytes()).unwrap_or_default();
        self.0.iter().filter_map(move |cipher| {
            let (iv, blocks) = bytes.split_first_chunk::<8>()?;
            let cipher = cbc::Decryptor::inner_iv_init(cipher.clone(), &(*iv).into());
            let plaintext = cipher.decrypt_padded_vec::<Pkcs7>(blocks).ok()?;
            let text = encoding_rs::UTF_16BE.decode_without_bom_handling_and_without_replacement(&plaintext);
            text.map(Into::into)
        })
    }
}

fn decrypt_aes_cbc(key: &[u8; 16], iv: &[u8; 16], bytes: &[u8]) -> Option<String> {
    let cipher = cbc::Decryptor::<Aes128>::new(key.into(), iv.into());
    String::from_utf8(cipher.decrypt_padded_vec::<Pkcs7>(bytes).ok()?).ok()
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text.replace(char::is_whitespace, "")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test vectors were generated by Openfire.
    #[test]
    fn decrypts_passwords_with_both_key_derivations() {
        let security = SecurityConfig {
            salt: decode_base64("oH89I/fCydszIi1ONCjkNQEsagfSI7PtlcTxgRqlYvk="),
            ..SecurityConfig::default()
        };
        let ciphers = security.derive_ciphers("YJ1nKWyrMeGvTKu");
        for (value, expected) in [
            (
                "d8835ca5c85385d31b06e30d0479559f241d3c6c9bfe37b5a2ee228a258a73b8",
                &["password"][..],
            ),
            ("a4b916edf0c7c48ea1a0af48c3975ea40f7a0eaad9e6a93d", &["pä😀"]),
            ("724463e15e89c058b4c17f53dbcb6983", &[""]),
            (
                "1d42d6feb0e8a1fa1c3fa7d6773fcc3730659f7535b3a4b4a6bfb95e8572c2df",
                &["later-pass"],
            ),
            ("1b88f7a214c9571ea54030f7700853b6", &[]),
            ("no hex", &[]),
        ] {
            assert_eq!(ciphers.decrypt(value).collect::<Vec<_>>(), expected, "{value}");
        }
    }

    #[test]
    fn decrypts_properties_with_every_algorithm() {
        let master =
            decode_base64("0r3JN+4IBa16Tly0W2agmQ==").and_then(|key| decrypt_aes_cbc(&FIXED_KEY, &FIXED_IV, &key));
        assert_eq!(master.as_deref(), Some("my master key"));
        let iv = Some("AAECAwQFBgcICQoLDA0ODw==");
        for (has_master, iv, value, expected) in [
            (
                false,
                None,
                "10d847caed2654fbb1fe6cefac0f381893323ae6b5eea27d31503d5880091fca",
                Some("openfire"),
            ),
            (
                true,
                iv,
                "7d4cf9963b3627e0a67e01d4ee0949b87599e30158975f7012eaf7ce754a2a65",
                Some("s3cret ü"),
            ),
            (false, None, "LWHgXitlF0vfFzLLNpaDkQ==", Some("s3cret ü")),
            (true, None, "vQXtTAE78LF2ZaJj7+V0mg==", Some("s3cret ü")),
            (true, iv, "cLbL/dRNT9nT+vuxwoev4w==", Some("s3cret ü")),
            (true, iv, "XQV42ABA3n+Yz7eL48XnihEA0irALHOKtg==", Some("s3cret ü")),
            (false, iv, "XQV42ABA3n+Yz7eL48XnihEA0irALHOKtg==", None),
        ] {
            let security = SecurityConfig {
                master_key: if has_master { master.clone() } else { None },
                ..SecurityConfig::default()
            };
            assert_eq!(security.decrypt(value, iv).as_deref(), expected, "{value}");
        }
    }
}
