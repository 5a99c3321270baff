//! The key pair with which a process authenticates to its peers. The public key appears in the node's certificates, and
//! its hash is registered in the database so that peers can verify it.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};

use super::ca::IdentityError;

/// Hash of a public key: SHA-256 of its SubjectPublicKeyInfo (RFC 5280 §4.1).
pub type KeyHash = [u8; 32];

/// An ephemeral key pair. The private key exists only in this process's memory.
pub struct ProcessKey {
    pair: KeyPair,
}

impl ProcessKey {
    /// Generates a new ECDSA P-256 key pair.
    ///
    /// # Errors
    /// Fails if the random number generator fails.
    pub fn generate() -> Result<Self, IdentityError> {
        Ok(Self {
            pair: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?,
        })
    }

    /// Returns the hash of the public key.
    #[must_use]
    pub fn hash(&self) -> KeyHash {
        Sha256::digest(self.pair.subject_public_key_info()).into()
    }

    pub(crate) fn pair(&self) -> &KeyPair {
        &self.pair
    }

    pub(crate) fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.pair.serialize_der()))
    }
}

/// Returns the hash of a certificate's public key, or `None` if the certificate cannot be parsed.
pub(crate) fn certificate_key_hash(certificate: &CertificateDer<'_>) -> Option<KeyHash> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    Some(Sha256::digest(parsed.subject_public_key_info()).into())
}
