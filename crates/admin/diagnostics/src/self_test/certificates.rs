//! Detects TLS interception by comparing the certificate that a client sees with the nodes' own certificates.
//!
//! Any other certificate means that a third party can read the traffic, even if a trusted CA issued it.

use std::{future::ready, time::Duration};

use base::rpc::Handlers;
use certificates::CertificateManager;
use cluster::Targets;
use i18n::{Text, text};
use protocol::sasl::scram::Hash;
use serde::{Deserialize, Serialize};
use transport::{
    CertificateDetails, InvalidCertificatePolicy, Io, TlsClient, TlsClientConnection, TlsTarget, TrustAnchors,
};

use super::{STEP_TIMEOUT, SelfTester, StepResult, failed, skipped};

/// Timeout for responses from peers.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests the hashes of the certificates that a node presents.
#[derive(Serialize, Deserialize)]
struct GetCertificateHashes;

base::rpc::requests! {
    "hearth.certificate_hashes": GetCertificateHashes => Vec<Vec<u8>>;
}

/// Registers the RPC handler that reports this node's certificate hashes to its peers.
pub fn register(handlers: &Handlers, certificates: CertificateManager) {
    handlers.register(move |_, GetCertificateHashes| ready(Ok(hashes(&certificates))));
}

/// Performs TLS handshakes and verifies the presented certificates.
pub(super) struct Verifier<'a> {
    tester: &'a SelfTester,
    anchors: TrustAnchors,
    /// The certificates that the nodes were serving when the test began. A certificate can be renewed during the test,
    /// so the list is fetched again before a mismatch is reported.
    initial_certificates: ClusterCertificates,
}

/// The certificates served by any node.
struct ClusterCertificates {
    hashes: Vec<Vec<u8>>,
    /// Whether every peer responded. Peers that run an older version do not.
    is_complete: bool,
}

impl<'a> Verifier<'a> {
    pub(super) async fn new(tester: &'a SelfTester) -> Self {
        Self {
            tester,
            // Other checks report files that cannot be read.
            anchors: TrustAnchors::read(&tester.certificates.ca_files(), true).unwrap_or_default(),
            initial_certificates: ClusterCertificates::fetch(tester).await,
        }
    }

    /// Returns whether every peer responded, which implies that all of them support the self-test.
    pub(super) fn all_peers_responded(&self) -> bool {
        self.initial_certificates.is_complete
    }

    /// Performs the TLS handshake, accepting any certificate. The caller must verify the certificate before sending
    /// anything.
    pub(super) async fn handshake(
        &self,
        io: Io,
        name: &str,
        alpn: Option<&str>,
    ) -> Result<TlsClientConnection, String> {
        let client = TlsClient::new(self.anchors.clone(), InvalidCertificatePolicy::Report, STEP_TIMEOUT / 2);
        let client = client.map_err(|error| error.to_string())?;
        let target = TlsTarget {
            domain: name.trim_matches(['[', ']']),
            alpn,
            certificate: None,
        };
        let connected = client.start_tls(io, &[], target).await;
        connected.map_err(|error| error.to_string())
    }

    /// Verifies a c2s connection's certificate. It must belong to one of the nodes or, if a proxy is expected, be
    /// issued by a trusted CA.
    pub(super) fn verify_c2s<'b>(
        &'b self,
        domain: &'b str,
        port: u16,
        connected: &TlsClientConnection,
    ) -> impl Future<Output = StepResult<()>> + use<'a, 'b> {
        let presented = PresentedCertificate::from_connection(connected);
        async move {
            let is_own = self.is_own(&presented).await;
            let PresentedCertificate {
                issuer,
                fingerprint,
                is_trusted,
                ..
            } = presented;
            match (is_own, self.tester.settings.load().expects_proxy) {
                (Some(true), _) => Ok(((), text!("port {port} presents this server's own certificate"))),
                (_, true) if is_trusted => Ok((
                    (),
                    text!("port {port} presents a trusted certificate, issued by {issuer}"),
                )),
                (None, _) => Err(skipped(peer_unavailable())),
                (Some(false), true) => Err(failed(
                    text!(
                        "{domain} presents a certificate on port {port} that clients do not trust: SHA-256 {fingerprint}"
                    ),
                    text!("renew the proxy's certificate, or add its CA to tls.trust"),
                )),
                (Some(false), false) => Err(failed(
                    text!(
                        "{domain} presents a certificate on port {port} that is not this server's: issued by {issuer}, \
                         SHA-256 {fingerprint}"
                    ),
                    text!(
                        "connections may be intercepted, or DNS may point to another server. If your own proxy \
                         terminates TLS, enable self_test.expects_proxy"
                    ),
                )),
            }
        }
    }

    /// Returns whether any node serves this certificate.
    ///
    /// Returns `None` if no match was found but some peer did not respond, since the certificate could belong to that
    /// peer.
    pub(super) async fn is_own(&self, presented: &PresentedCertificate) -> Option<bool> {
        if self.initial_certificates.hashes.contains(&presented.hash) {
            return Some(true);
        }
        let current = ClusterCertificates::fetch(self.tester).await;
        let is_own = current.hashes.contains(&presented.hash);
        (is_own || current.is_complete).then_some(is_own)
    }
}

/// The certificate presented in a TLS handshake.
pub(super) struct PresentedCertificate {
    hash: Vec<u8>,
    issuer: String,
    fingerprint: String,
    /// Whether clients would accept the certificate for the requested name.
    pub(super) is_trusted: bool,
}

impl PresentedCertificate {
    pub(super) fn from_connection(connected: &TlsClientConnection) -> Self {
        let certificate = connected.certificate.as_ref();
        let details = certificate.and_then(|cert| CertificateDetails::parse(cert).ok());
        let (issuer, fingerprint) = details.map_or_default(|cert| (cert.issuer, cert.fingerprint));
        Self {
            hash: certificate.map_or_default(|cert| hash(cert)),
            issuer: super::client::excerpt(&issuer),
            fingerprint,
            is_trusted: connected.certificate_error.is_none(),
        }
    }
}

impl ClusterCertificates {
    async fn fetch(tester: &SelfTester) -> Self {
        let responses = tester
            .cluster
            .call(Targets::Others, &GetCertificateHashes, Some(RPC_TIMEOUT))
            .await;
        let is_complete = responses.iter().all(|(_, response)| response.is_ok());
        let mut hashes = hashes(&tester.certificates);
        hashes.extend(
            responses
                .into_iter()
                .flat_map(|(_, response)| response.unwrap_or_default()),
        );
        Self { hashes, is_complete }
    }
}

/// Returns the reason for skipping a step that is inconclusive without a response from every peer.
pub(super) fn peer_unavailable() -> Text {
    text!("a cluster node is not responding or runs an older version")
}

fn hashes(certificates: &CertificateManager) -> Vec<Vec<u8>> {
    let pairs = certificates.served.iter().flat_map(|served| served.pairs());
    pairs.filter_map(|pair| Some(hash(pair.chain().first()?))).collect()
}

fn hash(certificate: &[u8]) -> Vec<u8> {
    Hash::Sha256.digest(certificate).to_vec()
}
