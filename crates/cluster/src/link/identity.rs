//! Identity of a node: a short-lived certificate with the key of its process, for TLS 1.3 in both directions. Also
//! decides whom the node recognises.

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

use super::authority::{Authority, COMMON_NAME, IdentityError, node_name, self_signed};
use super::key_verifier::KeyVerifier;
use super::process_key::{ProcessKey, hash_of_key_in};
use super::server_keys::ServerKeys;
use crate::NodeId;

/// Lifetime of a node's certificate. It is renewed after half of this time.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// Source of the system time for the dates in certificates.
pub type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;

/// A node's identity. It renews its certificate by itself; open connections keep the old one.
pub struct Identity {
    certifier: Certifier,
    clock: Clock,
    current: Mutex<Arc<TlsConfigs>>,
    /// Keys of the processes that are accepted. `None`: every node with a certificate of the authority is accepted.
    servers: Option<Arc<ServerKeys>>,
}

/// TLS configuration for both roles, with one certificate.
pub(crate) struct TlsConfigs {
    issued: SystemTime,
    certificate: CertificateDer<'static>,
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
}

impl Identity {
    /// Creates the identity of a node that accepts every node with a certificate of `authority`.
    ///
    /// # Errors
    /// No key or certificate can be generated.
    pub fn new(authority: Authority, node: NodeId) -> Result<Self, IdentityError> {
        Self::with_clock(authority, node, Arc::new(SystemTime::now))
    }

    /// Like [`Identity::new`], with another clock.
    ///
    /// # Errors
    /// No key or certificate can be generated.
    pub fn with_clock(authority: Authority, node: NodeId, clock: Clock) -> Result<Self, IdentityError> {
        let key = Arc::new(ProcessKey::generate()?);
        Self::create(Certifier::new(node, key, Some(authority))?, None, clock)
    }

    /// Creates the identity of a node that accepts only the processes in its database. If there is an authority, they
    /// also need a certificate of it.
    ///
    /// # Errors
    /// No certificate can be generated.
    pub fn registered(
        node: NodeId,
        key: Arc<ProcessKey>,
        servers: Arc<ServerKeys>,
        authority: Option<Authority>,
    ) -> Result<Self, IdentityError> {
        let certifier = Certifier::new(node, key, authority)?;
        Self::create(certifier, Some(servers), Arc::new(SystemTime::now))
    }

    fn create(certifier: Certifier, servers: Option<Arc<ServerKeys>>, clock: Clock) -> Result<Self, IdentityError> {
        let tls_configs = certifier.issue(clock())?;
        Ok(Self {
            certifier,
            clock,
            current: Mutex::new(Arc::new(tls_configs)),
            servers,
        })
    }

    /// Id of the node.
    pub fn node(&self) -> NodeId {
        self.certifier.node
    }

    /// Returns the certificate for the next connection.
    pub fn certificate(&self) -> CertificateDer<'static> {
        self.tls_configs().certificate.clone()
    }

    /// Returns the TLS configuration for a new connection, and renews it after half of its lifetime. If that fails, the
    /// old one is used as long as it is valid.
    pub(crate) fn tls_configs(&self) -> Arc<TlsConfigs> {
        let now = (self.clock)();
        let mut current = self.current.lock();
        let age = now.duration_since(current.issued).unwrap_or_default();
        if age >= CERTIFICATE_LIFETIME / 2 {
            match self.certifier.issue(now) {
                Ok(tls_configs) => *current = Arc::new(tls_configs),
                Err(error) => {
                    tracing::error!(target: "cluster", %error, "could not renew this node's cluster certificate");
                }
            }
        }
        Arc::clone(&current)
    }

    /// Keys of the registered servers, if only those are accepted.
    pub(crate) fn servers(&self) -> Option<&ServerKeys> {
        self.servers.as_deref()
    }

    /// Returns whether the other side of a connection is registered. The TLS handshake has proven that it has the key
    /// in its certificate, and has checked the authority.
    ///
    /// # Errors
    /// If its key is unknown and the database cannot be read.
    pub(crate) async fn recognises(&self, certificates: &[CertificateDer<'static>]) -> io::Result<bool> {
        let Some(servers) = &self.servers else {
            return Ok(true);
        };
        match certificates.first().and_then(hash_of_key_in) {
            Some(key) => servers.contains(key).await,
            None => Ok(false),
        }
    }
}

/// Returns `true` if the certificate of the other side belongs to `node`.
pub(crate) fn belongs_to(certificate: Option<&CertificateDer<'_>>, node: NodeId) -> bool {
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

/// Server name for TLS. The node id is checked after the handshake.
pub(crate) fn common_name() -> ServerName<'static> {
    ServerName::try_from(COMMON_NAME).expect("a constant name")
}

/// Everything that a node's TLS configurations are made from.
struct Certifier {
    node: NodeId,
    key: Arc<ProcessKey>,
    /// Signs the certificates of all nodes. `None`: each node signs its own.
    authority: Option<Authority>,
    provider: Arc<CryptoProvider>,
    server_verifier: Arc<dyn ServerCertVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Certifier {
    fn new(node: NodeId, key: Arc<ProcessKey>, authority: Option<Authority>) -> Result<Self, IdentityError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let roots = authority.as_ref().map(Authority::roots).transpose()?;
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
            authority,
            provider,
            server_verifier,
            client_verifier,
        })
    }

    /// Creates a certificate, and the TLS configurations with it.
    fn issue(&self, now: SystemTime) -> Result<TlsConfigs, IdentityError> {
        let certificate = match &self.authority {
            Some(authority) => authority.issue(&self.key, self.node, now, CERTIFICATE_LIFETIME)?,
            None => self_signed(&self.key, self.node, now, CERTIFICATE_LIFETIME)?,
        };
        let chain = vec![certificate.clone()];
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::clone(&self.server_verifier))
            .with_client_auth_cert(chain.clone(), self.key.private_key())?;
        // A resumed session would keep an old certificate. Links are few and last long, so resumption would save
        // nothing.
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(Arc::clone(&self.client_verifier))
            .with_single_cert(chain, self.key.private_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(TlsConfigs {
            issued: now,
            certificate,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}
