//! Node certificates and the cluster's internal CA.
//!
//! The CA exists only if `cluster.secret` is set. It is generated once and stored in the database encrypted with that
//! secret, so write access to the database is not enough to join. Without a secret, certificates are self-signed and
//! nodes are identified by their keys alone.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use aws_lc_rs::rand;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::process_key::ProcessKey;
use crate::NodeId;

/// DNS name included in every node certificate, in addition to the node's own.
pub(crate) const CLUSTER_SERVER_NAME: &str = "node.hearth";
/// Certificates are backdated by this much to tolerate clock skew.
const NOT_BEFORE_MARGIN: Duration = Duration::from_secs(24 * 60 * 60);
/// The CA is meant to last as long as the database. A shorter lifetime would add no security, because anyone who knows
/// the secret could create a new CA.
const CA_LIFETIME: Duration = Duration::from_secs(50 * 365 * 24 * 60 * 60);
/// OWASP's recommendation for PBKDF2-HMAC-SHA-256. `cluster.secret` may be a low-entropy passphrase.
const PBKDF2_ITERATIONS: NonZeroU32 = NonZeroU32::new(600_000).expect("not zero");
const SALT_BYTES: usize = 16;
// Format tags, stored in the first byte of an encoded CA.
const PLAINTEXT_TAG: u8 = 0;
const ENCRYPTED_TAG: u8 = 1;

/// Errors from creating or loading the cluster CA or a node certificate.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key or a certificate could not be created.
    #[error("failed to generate cluster certificate: {0}")]
    Generation(#[from] rcgen::Error),
    /// rustls rejected the certificate.
    #[error("unusable cluster certificate: {0}")]
    Tls(#[from] rustls::Error),
    /// The stored CA is malformed.
    #[error("invalid cluster CA in the database")]
    InvalidCa,
    /// The stored CA is encrypted, but no secret is configured.
    #[error("the cluster's keys are encrypted; set `cluster.secret` to the same value as on the other nodes")]
    SecretMissing,
    /// The secret is wrong, or the stored CA has been tampered with.
    #[error("`cluster.secret` does not decrypt the cluster's keys; it must be the same on every node")]
    SecretWrong,
    /// Encryption or random number generation failed.
    #[error("failed to encrypt cluster keys")]
    Encryption,
}

/// The cluster CA: a root certificate that every node trusts, and the key that signs node certificates.
pub struct ClusterCa {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

#[derive(Serialize, Deserialize)]
struct StoredCa {
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl ClusterCa {
    /// Generates a new CA.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn generate() -> Result<Self, IdentityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let root = CertifiedIssuer::self_signed(ca_parameters()?, key)?;
        Ok(Self {
            certificate: root.der().clone(),
            issuer: Issuer::new(ca_parameters()?, KeyPair::try_from(root.key().serialize_der())?),
        })
    }

    /// Encodes the CA for storage, encrypting it if a secret is given. Key derivation makes encryption slow.
    ///
    /// # Errors
    /// Returns [`IdentityError::Encryption`] if encryption fails.
    pub fn to_bytes(&self, secret: Option<&str>) -> Result<Vec<u8>, IdentityError> {
        let stored = StoredCa {
            certificate: self.certificate.to_vec(),
            key: self.issuer.key().serialize_der(),
        };
        let plain = postcard::to_vec(&stored).map_err(|_| IdentityError::InvalidCa)?;
        match secret {
            Some(secret) => seal(secret, plain),
            None => Ok([&[PLAINTEXT_TAG], plain.as_slice()].concat()),
        }
    }

    /// Decodes the output of [`ClusterCa::to_bytes`]. If a secret is given, the CA must be encrypted, or else an
    /// attacker with write access to the database could substitute their own.
    ///
    /// # Errors
    /// Returns [`IdentityError::SecretMissing`] or [`IdentityError::SecretWrong`] if the CA cannot be decrypted, and
    /// [`IdentityError::InvalidCa`] if it is corrupt or unexpectedly unencrypted.
    pub fn from_bytes(bytes: &[u8], secret: Option<&str>) -> Result<Self, IdentityError> {
        let plain = match (bytes.split_first(), secret) {
            (Some((&PLAINTEXT_TAG, rest)), None) => rest.to_vec(),
            (Some((&ENCRYPTED_TAG, rest)), Some(secret)) => open(secret, rest)?,
            (Some((&ENCRYPTED_TAG, _)), None) => return Err(IdentityError::SecretMissing),
            _ => return Err(IdentityError::InvalidCa),
        };
        let stored: StoredCa = postcard::from_bytes(&plain).map_err(|_| IdentityError::InvalidCa)?;
        let key = KeyPair::try_from(stored.key).map_err(|_| IdentityError::InvalidCa)?;
        Ok(Self {
            certificate: CertificateDer::from(stored.certificate),
            issuer: Issuer::new(ca_parameters()?, key),
        })
    }

    /// Returns a root store that trusts only this CA.
    pub(crate) fn roots(&self) -> Result<Arc<RootCertStore>, IdentityError> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.clone())?;
        Ok(Arc::new(roots))
    }

    /// Issues a certificate for a node.
    pub(super) fn issue(
        &self,
        key: &ProcessKey,
        node: NodeId,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let certificate = node_parameters(node, now, lifetime)?.signed_by(key.pair(), &self.issuer)?;
        Ok(certificate.der().clone())
    }
}

/// Creates a self-signed node certificate.
pub(super) fn self_signed(
    key: &ProcessKey,
    node: NodeId,
    now: SystemTime,
    lifetime: Duration,
) -> Result<CertificateDer<'static>, IdentityError> {
    let certificate = node_parameters(node, now, lifetime)?.self_signed(key.pair())?;
    Ok(certificate.der().clone())
}

fn node_parameters(node: NodeId, now: SystemTime, lifetime: Duration) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(vec![CLUSTER_SERVER_NAME.to_owned(), node_name(node)])?;
    parameters.not_before = (now - NOT_BEFORE_MARGIN).into();
    parameters.not_after = (now + lifetime).into();
    parameters.distinguished_name.push(DnType::CommonName, node_name(node));
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(parameters)
}

/// Returns the DNS name that identifies `node` in its certificate.
pub(crate) fn node_name(node: NodeId) -> String {
    format!("n{node}.{CLUSTER_SERVER_NAME}")
}

fn ca_parameters() -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(Vec::<String>::new())?;
    let now = SystemTime::now();
    parameters.not_before = (now - NOT_BEFORE_MARGIN).into();
    parameters.not_after = (now + CA_LIFETIME).into();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters.distinguished_name = rcgen::DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, "hearth cluster");
    Ok(parameters)
}

fn derive_key(secret: &str, salt: &[u8]) -> Result<LessSafeKey, IdentityError> {
    let mut key = [0; 32];
    pbkdf2::derive(PBKDF2_HMAC_SHA256, PBKDF2_ITERATIONS, salt, secret.as_bytes(), &mut key);
    let key = UnboundKey::new(&AES_256_GCM, &key).map_err(|_| IdentityError::Encryption)?;
    Ok(LessSafeKey::new(key))
}

/// Encrypts `bytes`, producing `format tag || salt || nonce || ciphertext`. The fresh salt ensures that each key is
/// used only once.
fn seal(secret: &str, mut bytes: Vec<u8>) -> Result<Vec<u8>, IdentityError> {
    let mut head = [0; 1 + SALT_BYTES + NONCE_LEN];
    rand::fill(&mut head).map_err(|_| IdentityError::Encryption)?;
    head[0] = ENCRYPTED_TAG;
    let (salt, nonce) = head[1..].split_at(SALT_BYTES);
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| IdentityError::Encryption)?;
    derive_key(secret, salt)?
        .seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
        .map_err(|_| IdentityError::Encryption)?;
    Ok([head.as_slice(), bytes.as_slice()].concat())
}

fn open(secret: &str, bytes: &[u8]) -> Result<Vec<u8>, IdentityError> {
    if bytes.len() < SALT_BYTES + NONCE_LEN {
        return Err(IdentityError::InvalidCa);
    }
    let (salt, rest) = bytes.split_at(SALT_BYTES);
    let (nonce, sealed) = rest.split_at(NONCE_LEN);
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| IdentityError::InvalidCa)?;
    let mut sealed = sealed.to_vec();
    let plain = derive_key(secret, salt)?
        .open_in_place(nonce, Aad::empty(), &mut sealed)
        .map_err(|_| IdentityError::SecretWrong)?;
    Ok(plain.to_vec())
}
