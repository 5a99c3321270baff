//! A node's identity for mutual TLS 1.3 between nodes: a short-lived certificate, and the rules for which peers to
//! trust.
//!
//! The certificate is issued for the *process key*, a key pair that each process generates at startup and whose public
//! key hash it registers in the database.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName};

use super::ca::{CLUSTER_SERVER_NAME, ClusterCa, IdentityError, node_name, self_signed};
use super::key_verifier::KeyVerifier;
use super::process_key::{ProcessKey, certificate_key_hash};
use super::server_keys::ServerKeys;
use crate::NodeId;

/// Lifetime of a node certificate, which is renewed halfway through.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// Time source for certificate validity periods.
pub type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// A node's TLS identity. The certificate is renewed automatically, without affecting open connections.
pub struct Identity {
    issuer: CertificateIssuer,
    clock: Clock,
    current: Mutex<Arc<TlsConfigs>>,
    /// The accepted process keys, or `None` to accept any certificate issued by the cluster CA.
    registered_keys: Option<Arc<ServerKeys>>,
}

/// Client and server TLS configurations that share one certificate.
pub(crate) struct TlsConfigs {
    issued_at: SystemTime,
    certificate: CertificateDer<'static>,
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
}

impl Identity {
    /// Creates an identity that trusts any peer with a certificate from the given CA.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn new(ca: ClusterCa, node: NodeId) -> Result<Self, IdentityError> {
        Self::with_clock(ca, node, Arc::new(SystemTime::now))
    }

    /// Like [`Identity::new`], but with a custom clock.
    ///
    /// # Errors
    /// Fails if the key or certificate cannot be generated.
    pub fn with_clock(ca: ClusterCa, node: NodeId, clock: Clock) -> Result<Self, IdentityError> {
        let key = Arc::new(ProcessKey::generate()?);
        Self::create(CertificateIssuer::new(node, key, Some(ca))?, None, clock)
    }

    /// Creates an identity that trusts only peers registered in the database. If a CA is given, it must also have
    /// issued their certificates.
    ///
    /// # Errors
    /// Fails if the certificate cannot be generated.
    pub fn with_registered_keys(
        node: NodeId,
        key: Arc<ProcessKey>,
        registered_keys: Arc<ServerKeys>,
        ca: Option<ClusterCa>,
    ) -> Result<Self, IdentityError> {
        let issuer = CertificateIssuer::new(node, key, ca)?;
        Self::create(issuer, Some(registered_keys), Arc::new(SystemTime::now))
    }

    fn create(
        issuer: CertificateIssuer,
        registered_keys: Option<Arc<ServerKeys>>,
        clock: Clock,
    ) -> Result<Self, IdentityError> {
        let tls_configs = issuer.issue(clock())?;
        Ok(Self {
            issuer,
            clock,
            current: Mutex::new(Arc::new(tls_configs)),
            registered_keys,
        })
    }

    /// Returns the node ID named in the certificate.
    pub fn node(&self) -> NodeId {
        self.issuer.node
    }

    /// Returns the certificate for the next connection.
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.tls_configs().certificate.clone()
    }

    /// Returns the TLS configurations for a new connection, renewing the certificate if it is due. If renewal fails,
    /// the old certificate stays in use.
    pub(crate) fn tls_configs(&self) -> Arc<TlsConfigs> {
        let now = (self.clock)();
        let mut current = self.current.lock();
        let age = now.duration_since(current.issued_at).unwrap_or_default();
        if age >= CERTIFICATE_LIFETIME / 2 {
            match self.issuer.issue(now) {
                Ok(tls_configs) => *current = Arc::new(tls_configs),
                Err(error) => {
                    tracing::error!(target: "cluster", %error, "failed to renew this node's cluster certificate");
                }
            }
        }
        Arc::clone(&current)
    }

    /// Returns the registered keys, if peers are restricted to them.
    pub(crate) fn registered_keys(&self) -> Option<&ServerKeys> {
        self.registered_keys.as_deref()
    }

    /// Returns whether the peer's key is registered. The TLS handshake has already verified possession of that key and,
    /// if applicable, the issuing CA.
    ///
    /// # Errors
    /// Fails if the key is not cached and the database cannot be read.
    pub(crate) async fn trusts(&self, certificates: &[CertificateDer<'static>]) -> io::Result<bool> {
        let Some(keys) = &self.registered_keys else {
            return Ok(true);
        };
        match certificates.first().and_then(certificate_key_hash) {
            Some(key) => keys.contains(key).await,
            None => Ok(false),
        }
    }
}

/// Returns `true` if `certificate` was issued for `node`.
pub(crate) fn is_issued_for(certificate: Option<&CertificateDer<'_>>, node: NodeId) -> bool {
    let Some(certificate) = certificate else {
        return false;
    };
    let (Ok(parsed), Ok(name)) = (
        ParsedCertificate::try_from(certificate),
        ServerName::try_from(node_name(node)),
    ) else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// Returns the TLS server name shared by all nodes. The node ID is verified after the TLS handshake.
pub(crate) fn cluster_server_name() -> ServerName<'static> {
    ServerName::try_from(CLUSTER_SERVER_NAME).expect("CLUSTER_SERVER_NAME is a valid DNS name")
}

/// Issues a node's certificates and builds TLS configurations from them.
struct CertificateIssuer {
    node: NodeId,
    key: Arc<ProcessKey>,
    /// The cluster CA, or `None` if certificates are self-signed.
    ca: Option<ClusterCa>,
    provider: Arc<CryptoProvider>,
    server_verifier: Arc<dyn ServerCertVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl CertificateIssuer {
    fn new(node: NodeId, key: Arc<ProcessKey>, ca: Option<ClusterCa>) -> Result<Self, IdentityError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let roots = ca.as_ref().map(ClusterCa::roots).transpose()?;
        let algorithms = provider.signature_verification_algorithms;
        let unusable = |error: VerifierBuilderError| rustls::Error::General(error.to_string());
        let server_verifier: Arc<dyn ServerCertVerifier> = match &roots {
            Some(roots) => {
                let builder = WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&provider));
                builder.build().map_err(unusable)?
            }
            None => Arc::new(KeyVerifier(algorithms)),
        };
        let client_verifier: Arc<dyn ClientCertVerifier> = match &roots {
            Some(roots) => {
                let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(&provider));
                builder.build().map_err(unusable)?
            }
            None => Arc::new(KeyVerifier(algorithms)),
        };
        Ok(Self {
            node,
            key,
            ca,
            provider,
            server_verifier,
            client_verifier,
        })
    }

    /// Issues a certificate and builds the TLS configurations that use it.
    fn issue(&self, now: SystemTime) -> Result<TlsConfigs, IdentityError> {
        let certificate = match &self.ca {
            Some(ca) => ca.issue(&self.key, self.node, now, CERTIFICATE_LIFETIME)?,
            None => self_signed(&self.key, self.node, now, CERTIFICATE_LIFETIME)?,
        };
        let chain = vec![certificate.clone()];
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&self.server_verifier))
            .with_client_auth_cert(chain.clone(), self.key.private_key())?;
        // A resumed session would reuse an old certificate, and links are too few and long-lived to benefit.
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&self.client_verifier))
            .with_single_cert(chain, self.key.private_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(TlsConfigs {
            issued_at: now,
            certificate,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}
