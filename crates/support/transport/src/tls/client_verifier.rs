//! Client certificate verification. Certificates are optional, and an untrusted one does not abort the handshake.
//!
//! During the handshake, rustls only verifies possession of the private key. The chain is verified afterward, for use
//! in SASL EXTERNAL and s2s authentication.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};
use webpki::KeyUsage;

use super::client_certificate::{ClientCertificate, Verdict};
use super::trust::TrustAnchors;

/// Maximum number of intermediates in a chain.
const MAX_INTERMEDIATES: usize = 9;
/// Maximum size of a leaf certificate in bytes.
const MAX_LEAF_BYTES: usize = 16 << 10;

/// Verifies client certificates against trust anchors that can be replaced at runtime.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    provider: Arc<CryptoProvider>,
    anchors: ArcSwap<TrustAnchors>,
}

impl ClientVerifier {
    pub(super) fn new(provider: Arc<CryptoProvider>, anchors: TrustAnchors) -> Self {
        Self {
            provider,
            anchors: ArcSwap::from_pointee(anchors),
        }
    }

    pub(super) fn set_trust_anchors(&self, anchors: TrustAnchors) {
        self.anchors.store(Arc::new(anchors));
    }

    /// Verifies `chain` and extracts the leaf's names. Returns `None` if the client sent no certificate.
    pub(super) fn check(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Option<ClientCertificate> {
        let (leaf, intermediates) = chain.split_first()?;
        let mut certificate = ClientCertificate::without_names(leaf, self.check_chain(leaf, intermediates, now));
        if leaf.len() <= MAX_LEAF_BYTES {
            certificate.read_names(leaf);
        }
        Some(certificate)
    }

    fn check_chain(&self, leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>], now: UnixTime) -> Verdict {
        if leaf.len() > MAX_LEAF_BYTES || intermediates.len() > MAX_INTERMEDIATES {
            return Verdict::Untrusted("the chain is too large".to_owned());
        }
        let anchors = self.anchors.load();
        let Some(roots) = &anchors.roots else {
            return Verdict::Untrusted("no trust anchor is configured".to_owned());
        };

        let (verdict, usage) = match self.verify_as_client(roots, leaf, intermediates, now) {
            Ok(()) => (Verdict::Client, KeyUsage::client_auth()),
            Err(reason) => match self.verify_as_server(roots, leaf, intermediates, now) {
                Ok(()) => (Verdict::ServerOnly, KeyUsage::server_auth()),
                Err(_) => return Verdict::Untrusted(reason),
            },
        };
        match anchors.revocations.check(roots, leaf, intermediates, usage, now) {
            Ok(()) => verdict,
            Err(error) => Verdict::Untrusted(error.to_string()),
        }
    }

    fn verify_as_client(
        &self,
        roots: &Arc<RootCertStore>,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), String> {
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&self.provider)).build();
        let verifier = verifier.map_err(|error| error.to_string())?;
        verifier
            .verify_client_cert(leaf, intermediates, now)
            .map(|_| ())
            .map_err(|error| error.to_string())
    }

    fn verify_as_server(
        &self,
        roots: &RootCertStore,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, algorithms)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Returns no hints, since listing all system roots would make every handshake ten times larger.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Accepts any certificate, deferring the trust decision to [`ClientVerifier::check`].
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
