//! Test fixtures: certificates, servers and clients.

#[path = "../../../../dev/testkit/src/insecure_tls/verifier.rs"]
mod verifier;

use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList, CertificateRevocationListParams, CertifiedIssuer,
    IsCa, KeyIdMethod, KeyPair, PKCS_ECDSA_P256_SHA256, RevokedCertParams, date_time_ymd,
};
use rustls::ClientConfig;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use transport::{
    AcceptedConnection, CertificateAndKey, CertificateFiles, Certificates, ConnectionLimiter, ConnectionLimits, Io,
    Listener, ListenerSettings, TlsError, TlsInfo, TlsServer, TlsSettings, TrustAnchors,
};

use verifier::AcceptAnyCertificate;

/// A generous timeout for each test step.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work)
        .await
        .expect("timed out after 20 seconds")
}

pub(crate) async fn eventually(mut condition: impl FnMut() -> bool) {
    with_timeout(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// A CA with a temporary directory for the certificates it issues.
pub(crate) struct TestCa {
    pub(crate) dir: TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

pub(crate) fn test_ca() -> TestCa {
    let mut parameters = CertificateParams::new(Vec::<String>::new()).unwrap();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(
        rcgen::DnType::CommonName,
        format!("authority {:?}", std::time::Instant::now()),
    );
    // The channel binding tests expect signatures with SHA-256.
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let issuer = CertifiedIssuer::self_signed(parameters, key).unwrap();
    TestCa {
        dir: tempfile::tempdir().unwrap(),
        issuer,
    }
}

impl TestCa {
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn anchors(&self) -> TrustAnchors {
        let file = self.path().join("authority.pem");
        std::fs::write(&file, self.issuer.pem()).unwrap();
        TrustAnchors::read(&[file], false).unwrap()
    }

    /// Issues a certificate for `names` and writes it to `<stem>.crt` and `<stem>.key`.
    pub(crate) fn issue(&self, stem: &str, names: &[&str]) -> CertificateFiles {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        self.issue_with(
            stem,
            &CertificateParams::new(names).unwrap(),
            &KeyPair::generate().unwrap(),
        )
    }

    pub(crate) fn issue_with(&self, stem: &str, parameters: &CertificateParams, key: &KeyPair) -> CertificateFiles {
        let certificate = parameters.signed_by(key, &self.issuer).unwrap();
        let files = CertificateFiles::new(
            self.path().join(format!("{stem}.crt")),
            self.path().join(format!("{stem}.key")),
        );
        std::fs::write(&files.chain, certificate.pem()).unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        files
    }

    /// Returns a CRL that revokes `serials`, dated January 1 of `year`.
    pub(crate) fn revoke(&self, serials: &[u64], year: i32) -> CertificateRevocationList {
        let issued_at = date_time_ymd(year, 1, 1);
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: issued_at,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: issued_at,
            next_update: date_time_ymd(2100, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap()
    }

    pub(crate) fn pair(&self, names: &[&str]) -> CertificateAndKey {
        self.issue(names.first().unwrap_or(&"none"), names).read().unwrap()
    }
}

/// Creates a server for `localhost` with default settings.
pub(crate) fn server() -> TlsServer {
    server_with(&TlsSettings::default())
}

pub(crate) fn server_with(settings: &TlsSettings) -> TlsServer {
    let certificates = Certificates::new(vec![test_ca().pair(&["localhost"])]).unwrap();
    TlsServer::new(&certificates, TrustAnchors::default(), settings).unwrap()
}

pub(crate) fn default_limiter() -> Arc<ConnectionLimiter> {
    ConnectionLimiter::new(ConnectionLimits::default())
}

/// Starts a listener that passes connections to `handler`, until the returned guard is dropped.
pub(crate) fn listen(
    settings: ListenerSettings,
    limiter: &Arc<ConnectionLimiter>,
    handler: impl Fn(AcceptedConnection) + Send + Sync + 'static,
) -> (SocketAddr, tokio_util::sync::DropGuard) {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), settings, Arc::clone(limiter)).unwrap();
    let address = listener.local_addr();
    let stop = tokio_util::sync::CancellationToken::new();
    tokio::spawn(listener.serve(stop.clone(), handler));
    (address, stop.drop_guard())
}

/// Returns the client and server ends of a new TCP connection.
pub(crate) async fn socket_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    (client, server)
}

/// A tokio-rustls client and the server name it requests.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) config: ClientConfig,
    pub(crate) name: &'static str,
}

/// Creates a client that accepts any certificate, leaving tests to inspect it.
pub(crate) fn client() -> Client {
    client_with_versions(rustls::DEFAULT_VERSIONS)
}

pub(crate) fn client_with_versions(versions: &[&'static rustls::SupportedProtocolVersion]) -> Client {
    client_with_provider(aws_lc_rs::default_provider(), versions)
}

pub(crate) fn client_with_provider(
    provider: CryptoProvider,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> Client {
    Client {
        config: config_builder(provider, versions).with_no_client_auth(),
        name: "localhost",
    }
}

pub(crate) fn client_with_certificate(
    versions: &[&'static rustls::SupportedProtocolVersion],
    chain: Vec<CertificateDer<'static>>,
    key: &KeyPair,
) -> Client {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    Client {
        config: config_builder(aws_lc_rs::default_provider(), versions)
            .with_client_auth_cert(chain, key)
            .unwrap(),
        name: "localhost",
    }
}

fn config_builder(
    provider: CryptoProvider,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    let provider = Arc::new(provider);
    let verifier = AcceptAnyCertificate {
        provider: Arc::clone(&provider),
        checks_signatures: true,
    };
    ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
}

impl Client {
    pub(crate) async fn connect(&self, socket: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(self.name).unwrap();
        TlsConnector::from(Arc::new(self.config.clone()))
            .connect(name, socket)
            .await
    }

    /// Connects to `server` over a new socket and returns the handshake results from both ends.
    pub(crate) async fn try_connect_to(
        &self,
        server: &TlsServer,
    ) -> (std::io::Result<TlsStream<TcpStream>>, Result<(Io, TlsInfo), TlsError>) {
        let (client_socket, server_socket) = socket_pair().await;
        with_timeout(async { tokio::join!(self.connect(client_socket), server.accept(server_socket)) }).await
    }

    pub(crate) async fn connect_to(&self, server: &TlsServer) -> (TlsStream<TcpStream>, Io, TlsInfo) {
        let (client, server) = self.try_connect_to(server).await;
        let (io, info) = server.unwrap();
        (client.unwrap(), io, info)
    }
}
