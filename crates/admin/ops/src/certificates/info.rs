//! Certificate data types.
//!
//! These are sent between nodes, so only append fields and variants; never reorder them. Timestamps are encoded as Unix
//! time in microseconds.

use crate::accounts::Password;
use crate::operation::micros;
use clap::ValueEnum;
use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The certificate that a node presents for one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificate {
    /// Domain of the host.
    pub host: String,
    /// Origin of the certificate.
    pub source: CertificateSource,
    /// Certificate chain, leaf first. Empty if the node has no certificate for this host.
    pub chain: Vec<CertificateFacts>,
    /// Whether the certificate passes the identity check that clients and remote servers apply (RFC 6120 §13.7.2).
    pub covers_host: bool,
    /// Whether the chain leads to a trusted CA.
    pub trust: ChainTrust,
    /// Pending certificate signing request (CSR), if any.
    pub request: Option<PendingCsr>,
    /// The host's service domains that the certificate does not cover. Computed locally, not sent between nodes.
    #[serde(skip)]
    pub uncovered_services: Vec<String>,
}

/// Origin of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateSource {
    /// Automatically generated and self-signed.
    #[default]
    #[serde(rename = "made")]
    Generated,
    /// Imported by an administrator, or self-signed at their request.
    #[serde(rename = "put-in")]
    Imported,
    /// Loaded from a file named in the configuration, and only changeable there. Holds the location of that setting: a
    /// file and line, environment variable or flag.
    Configuration(String),
    /// Obtained automatically through ACME (RFC 8555). Nodes report these as [`CertificateSource::Imported`]; only the
    /// database distinguishes the two.
    Acme,
}

/// The result of checking a certificate chain against the trust store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChainTrust {
    /// This machine has no trust store.
    #[default]
    Unknown,
    /// The certificate is self-signed.
    SelfSigned,
    /// The chain leads to a CA that this machine trusts.
    Complete,
    /// The chain does not lead to a trusted CA. Holds the last certificate's issuer.
    Incomplete(String),
}

/// Details of an X.509 certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = CertificateInfo)]
pub struct CertificateFacts {
    /// Subject name.
    pub subject: String,
    /// Issuer name.
    pub issuer: String,
    /// Serial number, in hexadecimal.
    pub serial: String,
    /// Domain names in the certificate.
    pub names: Vec<String>,
    /// Start of the validity period.
    #[serde(with = "micros")]
    pub not_before: Timestamp,
    /// End of the validity period.
    #[serde(with = "micros")]
    pub not_after: Timestamp,
    /// Key type and size.
    pub key: String,
    /// Signature algorithm.
    pub signature: String,
    /// SHA-256 fingerprint.
    #[serde(rename = "fingerprint_sha256")]
    pub fingerprint: String,
    /// Whether the certificate is self-signed.
    pub is_self_signed: bool,
}

/// A pending certificate signing request (CSR).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCsr {
    /// PEM-encoded CSR (RFC 2986) to submit to the CA.
    pub pem: String,
    /// Creation time.
    #[serde(rename = "made_at", with = "micros")]
    pub created_at: Timestamp,
}

/// Summary of a certificate revocation list (CRL, RFC 5280 §5).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationListInfo {
    /// Name of the issuing CA.
    pub issuer: String,
    /// When the CRL was issued.
    #[serde(with = "micros")]
    pub issued_at: Timestamp,
    /// When the next CRL is due.
    #[serde(with = "micros::optional")]
    pub next_at: Option<Timestamp>,
    /// Number of revoked certificates.
    pub certificates: u64,
    /// The most recently revoked certificates.
    pub latest: Vec<RevokedCertificate>,
}

/// A CRL entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedCertificate {
    /// Serial number in hexadecimal.
    pub serial: String,
    /// When the certificate was revoked.
    #[serde(with = "micros")]
    pub at: Timestamp,
}

/// Parameters for a new CSR. Empty subject fields are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsrRequest {
    /// Host to request the certificate for.
    pub host: String,
    /// Additional DNS names, such as the machine's hostname.
    #[serde(default)]
    pub names: Vec<String>,
    /// Type of key to generate.
    #[serde(default)]
    pub key: KeyAlgorithm,
    /// Organization name.
    #[serde(default)]
    pub organization: String,
    /// Organizational unit.
    #[serde(default)]
    pub unit: String,
    /// City.
    #[serde(default)]
    pub city: String,
    /// State or province.
    #[serde(default)]
    pub state: String,
    /// Two-letter country code.
    #[serde(default)]
    pub country: String,
}

/// Key types that the server can generate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[schema(as = KeyName)]
#[serde(rename_all = "kebab-case")]
pub enum KeyAlgorithm {
    /// ECDSA with P-256.
    #[default]
    EcdsaP256,
    /// ECDSA with P-384.
    EcdsaP384,
    /// 3072-bit RSA.
    #[serde(rename = "rsa-3072")]
    #[value(name = "rsa-3072")]
    Rsa3072,
}

/// Certificate chain to import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRequest {
    /// Host to install the certificate for, or `None` for every host that it covers.
    pub host: Option<String>,
    /// PEM-encoded chain, leaf first, with each certificate followed by its issuer.
    pub chain: String,
    /// PEM-encoded private key. If `None`, the pending CSR's key or the current key is used.
    pub key: Option<Password>,
}

/// A certificate management request to a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CertificateAction {
    /// List the certificates.
    List,
    /// Import and install a certificate.
    Import(ImportRequest),
    /// Generate and install a self-signed certificate for this host.
    SelfSigned(String),
    /// Create a CSR.
    Request(CsrRequest),
    /// List revoked client and remote server certificates.
    Revocations,
}

/// Result of a [`CertificateAction`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CertificateResponse {
    /// Each host's certificate.
    Hosts(Vec<HostCertificate>),
    /// A certificate was installed.
    Installed {
        /// Hosts that now use the certificate.
        hosts: Vec<String>,
        /// SHA-256 fingerprint.
        fingerprint: String,
    },
    /// A PEM-encoded CSR.
    Request(String),
    /// The CAs' revocation lists.
    Revocations(Vec<RevocationListInfo>),
}

/// The error returned when a [`CertificateAction`] is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRejection {
    /// The invalid field: `host`, `names`, `country`, `chain` or `key`. Empty if the error is not field-specific.
    pub field: String,
    /// The problem and how to fix it, as a sentence fragment.
    #[serde(rename = "why")]
    pub reason: Text,
}

impl CertificateRejection {
    /// Creates an error for `field`.
    #[must_use]
    pub fn new(field: &str, reason: impl Into<Text>) -> Self {
        Self {
            field: field.to_owned(),
            reason: reason.into(),
        }
    }
}
