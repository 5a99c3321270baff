//! Compares the certificate that a client sees with those of the servers. Another one means that somebody can read the
//! traffic, even if an authority has signed it.

use std::{future::ready, time::Duration};

use base::rpc::Handlers;
use certificates::CertificateManager;
use cluster::Targets;
use i18n::{Text, text};
use protocol::sasl::scram::Hash;
use serde::{Deserialize, Serialize};
use transport::{CertificateDetails, InvalidCertificate, Io, TlsClient, TlsConnected, TlsTarget, TrustAnchors};

use super::{STEP_TIMEOUT, SelfTester, StepResult, failed, skipped};

/// Timeout for the answers of the other members.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the hashes of the certificates that the node presents.
#[derive(Serialize, Deserialize)]
struct AskCertificates;

base::rpc::requests! {
    "hearth.certificate_hashes": AskCertificates => Vec<Vec<u8>>;
}

/// Answers the requests of other members.
pub fn register(handlers: &Handlers, certificates: CertificateManager) {
    handlers.register(move |_, AskCertificates| ready(Ok(hashes(&certificates))));
}

/// Makes TLS connections, and judges their certificates.
pub(super) struct Verifier<'a> {
    tester: &'a SelfTester,
    anchors: TrustAnchors,
    /// From before the connections. A certificate may be renewed at any moment, so those afterwards count, too.
    before: OwnCertificates,
}

/// The certificates of all members.
struct OwnCertificates {
    hashes: Vec<Vec<u8>>,
    /// Whether all members have answered. One of an earlier version does not.
    is_complete: bool,
}

impl<'a> Verifier<'a> {
    pub(super) async fn new(tester: &'a SelfTester) -> Self {
        Self {
            tester,
            // Other checks report files that cannot be read.
            anchors: TrustAnchors::read(&tester.certificates.authority_files(), true).unwrap_or_default(),
            before: OwnCertificates::ask(tester).await,
        }
    }

    /// Whether all members have answered, and so know the self-test.
    pub(super) fn knows_all_members(&self) -> bool {
        self.before.is_complete
    }

    /// Performs the handshake with any certificate. Nothing may be sent before one of the checks has passed.
    pub(super) async fn handshake(&self, io: Io, name: &str, alpn: Option<&str>) -> Result<TlsConnected, String> {
        let client = TlsClient::new(self.anchors.clone(), InvalidCertificate::Report, STEP_TIMEOUT / 2);
        let client = client.map_err(|error| error.to_string())?;
        let target = TlsTarget {
            domain: name.trim_matches(['[', ']']),
            alpn,
            certificate: None,
        };
        let connected = client.start_tls(io, &[], target).await;
        connected.map_err(|error| error.to_string())
    }

    /// Accepts a certificate of the servers. If a proxy is expected, it also accepts a trusted one.
    pub(super) fn check_for_chat<'b>(
        &'b self,
        domain: &'b str,
        port: u16,
        connected: &TlsConnected,
    ) -> impl Future<Output = StepResult<()>> + use<'a, 'b> {
        let seen = Seen::of(connected);
        async move {
            let is_own = self.is_own(&seen).await;
            let Seen {
                issuer,
                fingerprint,
                is_trusted,
                ..
            } = seen;
            match (is_own, self.tester.settings.load().expects_proxy) {
                (Some(true), _) => Ok(((), text!("port {port} presents this server's own certificate"))),
                (_, true) if is_trusted => Ok((
                    (),
                    text!("port {port} presents a trusted certificate, issued by {issuer}"),
                )),
                (None, _) => Err(skipped(not_all_members())),
                (Some(false), true) => Err(failed(
                    text!(
                        "{domain} presents a certificate on port {port} that clients do not trust: SHA-256 {fingerprint}"
                    ),
                    text!("renew the certificate of the proxy, or add its authority to tls.trust"),
                )),
                (Some(false), false) => Err(failed(
                    text!(
                        "{domain} presents a certificate on port {port} that is not this server's: issued by {issuer}, \
                         SHA-256 {fingerprint}"
                    ),
                    text!(
                        "somebody may be intercepting connections, or DNS points to another server. If your own proxy \
                         ends TLS, turn on self_test.expects_proxy"
                    ),
                )),
            }
        }
    }

    /// Whether a certificate is one of the servers'. `None` if that is not known.
    pub(super) async fn is_own(&self, seen: &Seen) -> Option<bool> {
        if self.before.hashes.contains(&seen.hash) {
            return Some(true);
        }
        let after = OwnCertificates::ask(self.tester).await;
        let is_own = after.hashes.contains(&seen.hash);
        (is_own || after.is_complete).then_some(is_own)
    }
}

/// The certificate of a connection.
pub(super) struct Seen {
    hash: Vec<u8>,
    issuer: String,
    fingerprint: String,
    /// Whether clients accept it for the name.
    pub(super) is_trusted: bool,
}

impl Seen {
    pub(super) fn of(connected: &TlsConnected) -> Self {
        let certificate = connected.certificate.as_ref();
        let details = certificate.and_then(|it| CertificateDetails::parse(it).ok());
        let (issuer, fingerprint) = details.map(|it| (it.issuer, it.fingerprint)).unwrap_or_default();
        Self {
            hash: certificate.map(|it| hash(it)).unwrap_or_default(),
            issuer: super::client::excerpt(&issuer),
            fingerprint,
            is_trusted: connected.certificate_error.is_none(),
        }
    }
}

impl OwnCertificates {
    async fn ask(tester: &SelfTester) -> Self {
        let answers = tester
            .cluster
            .call(Targets::Others, &AskCertificates, Some(ASK_TIMEOUT))
            .await;
        let is_complete = answers.iter().all(|(_, answer)| answer.is_ok());
        let mut hashes = hashes(&tester.certificates);
        hashes.extend(answers.into_iter().flat_map(|(_, answer)| answer.unwrap_or_default()));
        Self { hashes, is_complete }
    }
}

/// Reason for a step that cannot be judged.
pub(super) fn not_all_members() -> Text {
    text!("a server of the cluster does not answer, or has an earlier version")
}

fn hashes(certificates: &CertificateManager) -> Vec<Vec<u8>> {
    let pairs = certificates.served.iter().flat_map(|served| served.pairs());
    pairs.filter_map(|pair| Some(hash(pair.chain().first()?))).collect()
}

fn hash(certificate: &[u8]) -> Vec<u8> {
    Hash::Sha256.digest(certificate).to_vec()
}
