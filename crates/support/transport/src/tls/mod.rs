//! TLS certificates ([`Certificates`]), handshakes ([`TlsServer`], [`TlsClient`]) and negotiated parameters
//! ([`TlsInfo`]).

mod certificate_info;
mod certificates;
mod certified_key;
mod chain;
mod client;
mod client_certificate;
mod client_stream;
mod client_verifier;
mod config;
mod details;
mod directory;
mod encrypt;
mod exporter;
mod exporter_key_log;
mod generate;
mod handshake;
mod revocation;
mod revocation_details;
mod server;
mod server_verifier;
mod stream;
mod tickets;
mod tls_info;
mod trust;

pub use certificate_info::CertificateInfo;
pub use certificates::Certificates;
pub use certified_key::{CertificateAndKey, CertificateError, CertificateFiles};
pub use chain::{ChainError, TrustStatus, check_chain, trust_status};
pub use client::{InvalidCertificatePolicy, TlsClient, TlsClientConnection, TlsTarget};
pub use client_certificate::{ClientCertificate, Verdict};
pub use client_stream::TlsClientStream;
pub use config::{tls_client_config, tls_server_config};
pub use details::CertificateDetails;
pub use directory::{
    CertificateDirectory, SUBMITTED_KEY, SigningRequest, extract_certificates, extract_key, parse_pair, read_chain,
};
pub use generate::{CertificateSubject, KeyKind};
pub use revocation::RevocationLists;
pub use revocation_details::RevocationListDetails;
pub use server::{HandshakeFailure, TlsError, TlsServer};
pub use stream::TlsStream;
pub use tls_info::{ChannelBindings, TlsInfo};
pub use trust::TrustAnchors;
