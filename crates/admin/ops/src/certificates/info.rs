//! Data types for certificates. All of them are sent between nodes: append, never reorder. Times are microseconds since
//! 1970.

use crate::accounts::Password;
use crate::operation::micros;
use clap::ValueEnum;
use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Certificate that a server presents for one of its hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCertificate {
    /// The host.
    pub host: String,
    /// Origin of the certificate.
    pub source: CertificateSource,
    /// Certificate chain, the server's own certificate first; empty if the server has none for this host.
    pub chain: Vec<CertificateFacts>,
    /// Whether the certificate names the host, as clients and other servers check (RFC 6120 §13.7.2).
    pub covers_host: bool,
    /// Trust in the issuer of the chain.
    pub trust: ChainTrust,
    /// Signing request that has no certificate yet.
    pub request: Option<RequestInfo>,
    /// Domains of the host's services that the certificate does not name. Not sent between nodes: each one finds them.
    #[serde(skip)]
    pub uncovered_services: Vec<String>,
}

/// Origin of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CertificateSource {
    /// Self-signed by the server.
    #[default]
    Made,
    /// Imported by an operator, or self-signed at an operator's request.
    PutIn,
    /// File named in the configuration, and changed only there. The value is the file and line, variable or flag.
    Configuration(String),
    /// Ordered automatically from an authority (RFC 8555). Servers report [`CertificateSource::PutIn`] for these; only
    /// the database tells them apart.
    Acme,
}

/// Trust in the issuer of a certificate chain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChainTrust {
    /// Unknown: this machine has no list of trusted authorities.
    #[default]
    Unknown,
    /// The certificate is self-signed.
    SelfSigned,
    /// The chain leads to an authority that this machine trusts.
    Complete,
    /// The chain does not lead to a trusted authority. The value is the issuer of its last certificate.
    Incomplete(String),
}

/// Data of one certificate.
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
    /// Start of validity.
    #[serde(with = "micros")]
    pub not_before: Timestamp,
    /// End of validity.
    #[serde(with = "micros")]
    pub not_after: Timestamp,
    /// Type and size of the key.
    pub key: String,
    /// Signature algorithm.
    pub signature: String,
    /// SHA-256 of the certificate.
    #[serde(rename = "fingerprint_sha256")]
    pub fingerprint: String,
    /// Whether the certificate is self-signed.
    pub is_self_signed: bool,
}

/// A signing request that has no certificate yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestInfo {
    /// Request as PEM (RFC 2986), for the authority.
    pub pem: String,
    /// Creation time.
    #[serde(with = "micros")]
    pub made_at: Timestamp,
}

/// List of the certificates that an authority has revoked (RFC 5280 §5).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationListInfo {
    /// Name of the authority.
    pub issuer: String,
    /// Time of issue.
    #[serde(with = "micros")]
    pub issued_at: Timestamp,
    /// Time by which the authority issues the next list.
    #[serde(with = "micros::optional")]
    pub next_at: Option<Timestamp>,
    /// Number of revoked certificates.
    pub certificates: u64,
    /// The certificates that were revoked last.
    pub latest: Vec<RevokedCertificate>,
}

/// A certificate in a revocation list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedCertificate {
    /// Serial number in hexadecimal.
    pub serial: String,
    /// Time of the revocation.
    #[serde(with = "micros")]
    pub at: Timestamp,
}

/// Contents of a new signing request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CsrRequest {
    /// Host of the future certificate.
    pub host: String,
    /// Further names, such as the server's own name in DNS.
    #[serde(default)]
    pub names: Vec<String>,
    /// Type of the new key.
    #[serde(default)]
    pub key: KeyAlgorithm,
    /// Organization; like all empty fields, left out if empty.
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
    /// Country code of two letters.
    #[serde(default)]
    pub country: String,
}

/// Types of keys that the server can create.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[schema(as = KeyName)]
#[serde(rename_all = "kebab-case")]
pub enum KeyAlgorithm {
    /// ECDSA on P-256.
    #[default]
    EcdsaP256,
    /// ECDSA on P-384.
    EcdsaP384,
    /// RSA of 3072 bits.
    #[serde(rename = "rsa-3072")]
    #[value(name = "rsa-3072")]
    Rsa3072,
}

/// Certificate chain to import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRequest {
    /// Host of the certificate; none: all hosts that it names.
    pub host: Option<String>,
    /// Chain as PEM: the server's certificate first, each followed by its issuer.
    pub chain: String,
    /// Private key as PEM; none: the key of the open signing request, or the present key.
    pub key: Option<Password>,
}

/// Request to a server about its certificates.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CertificateAction {
    /// List the certificates.
    List,
    /// Import a certificate and use it.
    Import(ImportRequest),
    /// Create a self-signed certificate for this host and use it.
    SelfSigned(String),
    /// Create a signing request.
    Request(CsrRequest),
    /// List the revoked certificates of clients and other servers.
    Revocations,
}

/// Result of a [`CertificateAction`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CertificateAnswer {
    /// Certificate of each host.
    Hosts(Vec<HostCertificate>),
    /// A certificate was installed.
    Installed {
        /// Hosts that use the certificate now.
        hosts: Vec<String>,
        /// SHA-256 of the certificate.
        fingerprint: String,
    },
    /// Signing request, PEM.
    Request(String),
    /// Revocation lists of authorities.
    Revocations(Vec<RevocationListInfo>),
}

/// Reason why a [`CertificateAction`] was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRefusal {
    /// Field with the error: `host`, `names`, `country`, `chain` or `key`; empty if it is not about a field.
    pub field: String,
    /// Error and remedy, as a clause.
    pub why: Text,
}

impl CertificateRefusal {
    /// Error about a field.
    #[must_use]
    pub fn of(field: &str, why: impl Into<Text>) -> Self {
        Self {
            field: field.to_owned(),
            why: why.into(),
        }
    }
}
