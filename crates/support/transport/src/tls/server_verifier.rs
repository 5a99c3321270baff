//! Server certificate verification for outgoing connections.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::KeyUsage;

use super::client::InvalidCertificatePolicy;
use super::client_certificate::{ClientCertificate, Verdict};
use super::trust::TrustAnchors;

/// Verifies server certificates against trust anchors that can be replaced at runtime.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    provider: Arc<CryptoProvider>,
    anchors: ArcSwap<TrustAnchors>,
    invalid_certificate: InvalidCertificatePolicy,
}

impl ServerVerifier {
    pub(super) fn new(
        provider: Arc<CryptoProvider>,
        anchors: TrustAnchors,
        invalid_certificate: InvalidCertificatePolicy,
    ) -> Self {
        Self {
            provider,
            anchors: ArcSwap::from_pointee(anchors),
            invalid_certificate,
        }
    }

    pub(super) fn set_trust_anchors(&self, anchors: TrustAnchors) {
        self.anchors.store(Arc::new(anchors));
    }

    /// Returns the verification error, if any, for a certificate that the `Report` policy let through.
    pub(super) fn reported_error(
        &self,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Option<String> {
        if self.invalid_certificate == InvalidCertificatePolicy::Reject {
            return None;
        }
        let checked = match chain.split_first() {
            Some((leaf, intermediates)) => self.check(leaf, intermediates, name, now),
            None => Err(rustls::Error::NoCertificatesPresented),
        };
        checked.err().map(|error| error.to_string())
    }

    /// Verifies the chain, validity period, revocation status and name. Only subjectAltName entries are considered.
    fn check(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let anchors = self.anchors.load();
        let Some(roots) = &anchors.roots else {
            return Err(CertificateError::UnknownIssuer.into());
        };
        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)?;
        let usage = KeyUsage::server_auth();
        anchors.revocations.check(roots, leaf, intermediates, usage, now)?;
        match verify_server_name(&parsed, name) {
            Err(_) if matches_xmpp_identity(leaf, name) => Ok(()),
            verified => verified,
        }
    }
}

/// Returns whether an SRVName or xmppAddr identifies the server. This supplements rustls, which only checks dNSName
/// entries.
fn matches_xmpp_identity(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    let mut certificate = ClientCertificate::without_names(leaf, Verdict::ServerOnly);
    certificate.read_names(leaf);
    certificate.identifies_server(&name.to_str())
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.invalid_certificate == InvalidCertificatePolicy::Reject {
            self.check(leaf, intermediates, name, now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
