//! Every connection that ends without a session is recorded, with its stage, reason and account.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use auth::{
    AuthBackends, BackendRequirements, ClientTransport, ConnectionStage, Decision, FailedConnection, LoginAttempt,
    LoginCredential, LoginKind, PolicyRejection, Screening,
};
use futures_util::future::join_all;
use http_server::HttpSettings;
use protocol::{
    Jid, ns,
    sasl::{Failure, payload},
};
use storage::{Credentials, Lock, Login, LoginFailure};
use testkit::{
    client::{Connect, UnboundClient, authenticate},
    databases::Kind,
    server::{HOST, PASSWORD, Server, Setup, tls},
    web_client,
    wire::{DEADLINE, Wire, header},
};
use tokio::time::{sleep, timeout};
use transport::{ConnectionLimits, Network};

use crate::{scram, web_clients::listen_with_limits};

const TRANSPORTS: [ClientTransport; 4] = [
    ClientTransport::Tcp,
    ClientTransport::DirectTls,
    ClientTransport::WebSocket,
    ClientTransport::Bosh,
];

/// A TLS 1.0 `ClientHello` that offers only `TLS_RSA_WITH_AES_128_CBC_SHA`, as Java 6 does.
const OLD_CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x00\x2d\x01\x00\x00\x29\x03\x01\
    0123456789abcdef0123456789abcdef\x00\x00\x02\x00\x2f\x01\x00";
/// A fatal `unknown_ca` alert.
const UNKNOWN_CA_ALERT: &[u8] = b"\x15\x03\x03\x00\x02\x02\x30";

/// A server with the account `juliet` and a listener for each transport.
struct Site {
    server: Server,
    http: SocketAddr,
    juliet: Jid,
}

impl Site {
    async fn start() -> Self {
        Self::start_with(Setup::default(), HttpSettings::default()).await
    }

    /// Uses SQLite, because the matrices start a server per case and would exhaust a database server's connections.
    async fn start_with(mut setup: Setup, settings: HttpSettings) -> Self {
        setup.database = Some(Kind::Sqlite);
        Self::start_on_any_database(setup, settings).await
    }

    async fn start_on_any_database(setup: Setup, settings: HttpSettings) -> Self {
        let limits = setup.connections.clone();
        let server = Server::start_with(setup).await;
        let (http, _) = listen_with_limits(&server, settings, None, limits);
        let juliet = server.account_named("juliet").await;
        Self { server, http, juliet }
    }

    /// Returns an encrypted connection that is ready for a stream header.
    async fn connect(&self, transport: ClientTransport) -> Wire {
        match transport {
            ClientTransport::Tcp => {
                let mut wire = self.start_tls().await;
                wire.encrypt(HOST).await.expect("the handshake should succeed");
                wire
            }
            ClientTransport::DirectTls => Wire::tls(self.server.direct_tls, HOST).await.expect("a handshake"),
            ClientTransport::WebSocket => web_client::websocket(self.http).await,
            ClientTransport::Bosh => web_client::bosh(&[self.http]),
            ClientTransport::Http => unreachable!("plain HTTP carries no stream"),
        }
    }

    /// Returns a connection that is about to begin the TLS handshake.
    async fn start_tls(&self) -> Wire {
        let (mut wire, _) = Connect::Plain(self.server.starttls).open(HOST).await;
        wire.send(format!("<starttls xmlns='{}'/>", ns::TLS)).await;
        assert!(wire.element().await.is("proceed", ns::TLS));
        wire
    }

    async fn open(&self, transport: ClientTransport) -> Wire {
        let mut wire = self.connect(transport).await;
        wire.open(HOST).await;
        wire
    }

    /// Opens a stream to `host`, on the first stream of the connection, without waiting for a response.
    async fn send_header(&self, transport: ClientTransport, host: &str) -> Wire {
        let mut wire = match transport {
            ClientTransport::Tcp => plain(self.server.starttls).await,
            _ => self.connect(transport).await,
        };
        let header = match transport {
            ClientTransport::Tcp | ClientTransport::DirectTls => header(host),
            _ => format!("<open xmlns='{}' to='{host}' version='1.0'/>", ns::FRAMING),
        };
        wire.send(header).await;
        wire
    }

    async fn log_in(&self, transport: ClientTransport) -> UnboundClient {
        let unbound = authenticate(self.open(transport).await, &self.juliet, PASSWORD).await;
        unbound.expect("login should succeed")
    }

    /// Sends one SASL request, reads the response and leaves.
    async fn try_sasl(&self, transport: ClientTransport, mechanism: &str, message: &str) -> Wire {
        self.try_request(transport, &auth(mechanism, message)).await
    }

    async fn try_request(&self, transport: ClientTransport, request: &str) -> Wire {
        let mut wire = self.open(transport).await;
        wire.send(request).await;
        wire.element().await;
        leave(wire, transport).await
    }

    /// Requests a resource that the server rejects, and leaves.
    async fn try_bind(&self, transport: ClientTransport, resource: &str) -> Wire {
        let mut wire = self.log_in(transport).await.wire;
        let bind = format!("<bind xmlns='{}'><resource>{resource}</resource></bind>", ns::BIND);
        wire.send(format!("<iq type='set' id='1'>{bind}</iq>")).await;
        assert_eq!(wire.element().await.get("type"), Some("error"));
        leave(wire, transport).await
    }

    async fn juliet_id(&self) -> storage::AccountId {
        let router = &self.server.router;
        let host = router.hosts().id(HOST).expect("the host exists");
        let found = router.storage().accounts().find(host, "juliet").await;
        found.expect("the database works").expect("the account exists").id
    }

    /// Waits until a failure is recorded, and returns it. It must be the only one.
    async fn only_failure(&self) -> FailedConnection {
        let mut entries = eventually(async || {
            let entries = self.server.authenticator.failed_connections().entries;
            (!entries.is_empty()).then_some(entries)
        })
        .await;
        assert_eq!(entries.len(), 1, "{entries:?}");
        assert_eq!(entries[0].occurrences.count, 1, "{entries:?}");
        entries.remove(0).latest
    }

    /// Waits until Juliet's account has a failed login. Returns its reason and the number of failures.
    async fn stored_failure(&self) -> (LoginFailure, u64) {
        let account = self.juliet_id().await;
        let storage = self.server.router.storage();
        let last = async || storage.failed_logins().last(account, storage.now()).await.ok()?;
        let (failure, count) = eventually(last).await;
        (failure.reason, count)
    }
}

async fn eventually<T>(check: impl AsyncFn() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(value) = check().await {
                return value;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(DEADLINE, polling).await.expect("no failure was recorded")
}

async fn plain(address: SocketAddr) -> Wire {
    Wire::plain(address).await.expect("the server listens")
}

fn auth(mechanism: &str, message: &str) -> String {
    let message = payload::encode(message.as_bytes());
    format!("<auth xmlns='{}' mechanism='{mechanism}'>{message}</auth>", ns::SASL)
}

/// Ends the connection. The result must be kept, because a BOSH client sends its last request in the background.
async fn leave(mut wire: Wire, transport: ClientTransport) -> Wire {
    match transport {
        ClientTransport::Tcp | ClientTransport::DirectTls => wire.finish().await,
        _ => wire.send(format!("<close xmlns='{}'/>", ns::FRAMING)).await,
    }
    wire
}

/// Whether a failure is expected to name Juliet's account.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Account {
    Known,
    Unknown,
}

/// Returns what is recorded for a reason that can occur on any transport, or `None` if other tests cover it.
fn expectation(reason: LoginFailure) -> Option<(ConnectionStage, Account)> {
    use ConnectionStage::{Authentication, Bind, Features, Session, Stream};
    use LoginFailure as Reason;
    Some(match reason {
        Reason::NetworkNotAllowed | Reason::UnknownHost => (Stream, Account::Unknown),
        Reason::NoLoginAttempt
        | Reason::NotAuthenticated
        | Reason::RegistrationRejected
        | Reason::RegistrationOnly
        | Reason::Timeout
        | Reason::TooManyLogins
        | Reason::Unavailable => (Features, Account::Unknown),
        Reason::NoAccount | Reason::SaslMalformed => (Authentication, Account::Unknown),
        Reason::UnsupportedMechanism
        | Reason::SaslAbandoned
        | Reason::InvalidAuthzid
        | Reason::WrongPassword
        | Reason::CredentialsRejected
        | Reason::HostDisabled
        | Reason::NoKey
        | Reason::NoPassword
        | Reason::BadToken
        | Reason::NotApproved
        | Reason::Blocked
        | Reason::NotInBackend
        | Reason::DisabledInBackend
        | Reason::BackendUnavailable
        | Reason::PolicyDenied
        | Reason::Locked => (Authentication, Account::Known),
        Reason::NotBound | Reason::ProtocolViolation | Reason::ResourceConflict | Reason::SessionLimit => {
            (Bind, Account::Known)
        }
        Reason::InvalidFrom => (Session, Account::Known),
        // These depend on the transport, and are tested below.
        Reason::ConnectionLimit
        | Reason::AddressLimit
        | Reason::NetworkBlocked
        | Reason::ProxyHeader
        | Reason::UntrustedProxy
        | Reason::OriginNotAllowed
        | Reason::BadHttpRequest
        | Reason::NoData
        | Reason::WrongProtocol
        | Reason::TlsIncompatible
        | Reason::TlsAborted
        | Reason::TlsRequired
        | Reason::StanzaLimit => return None,
        // No client can cause this.
        Reason::Unknown => return None,
    })
}

fn setup_for(reason: LoginFailure) -> Setup {
    let mut setup = Setup::default();
    match reason {
        LoginFailure::NetworkNotAllowed => setup.c2s.allowed_networks = vec!["192.0.2.0/24".parse().expect("valid")],
        LoginFailure::RegistrationOnly => setup.c2s.is_registration_open = true,
        LoginFailure::Timeout => setup.c2s.negotiation_secs = 5,
        LoginFailure::TooManyLogins => setup.c2s.max_pending_logins = 1,
        LoginFailure::ResourceConflict => setup.c2s.conflict_policy = router::ConflictPolicy::Reject,
        LoginFailure::SessionLimit => setup.router.sessions_per_account = 1,
        _ => {}
    }
    setup
}

/// Makes one connection fail for `reason`. Returns the connections that must stay open until it is recorded.
async fn provoke(site: &Site, transport: ClientTransport, reason: LoginFailure) -> Vec<Wire> {
    let correct = format!("\0juliet\0{PASSWORD}");
    let storage = site.server.router.storage();
    let wire = match reason {
        LoginFailure::NetworkNotAllowed => site.send_header(transport, HOST).await,
        LoginFailure::UnknownHost => site.send_header(transport, "elsewhere.example").await,
        LoginFailure::NoLoginAttempt => leave(site.open(transport).await, transport).await,
        LoginFailure::NotAuthenticated => {
            let request = "<iq type='get' id='1'><query xmlns='jabber:iq:auth'/></iq>";
            site.try_request(transport, request).await
        }
        LoginFailure::RegistrationRejected | LoginFailure::RegistrationOnly => {
            let request = format!("<iq type='get' id='1'><query xmlns='{}'/></iq>", ns::REGISTER);
            site.try_request(transport, &request).await
        }
        LoginFailure::Timeout => site.open(transport).await,
        LoginFailure::TooManyLogins => {
            let evicted = site.open(transport).await;
            return vec![evicted, site.server.client(&site.juliet, "phone").await.wire];
        }
        LoginFailure::Unavailable => {
            let mut wire = site.open(transport).await;
            let client = async move { wire.element().await };
            tokio::join!(site.server.stop(), client);
            return Vec::new();
        }
        LoginFailure::NoAccount => site.try_sasl(transport, "PLAIN", "\0hunter2\0juliet").await,
        LoginFailure::SaslMalformed => site.try_sasl(transport, "PLAIN", "juliet").await,
        LoginFailure::UnsupportedMechanism => site.try_sasl(transport, "SCRAM-SHA-512", "n,,n=juliet,r=abc").await,
        LoginFailure::SaslAbandoned => site.try_sasl(transport, "SCRAM-SHA-1", "n,,n=juliet,r=abc").await,
        LoginFailure::InvalidAuthzid => {
            site.try_sasl(transport, "PLAIN", &format!("romeo@{HOST}{correct}"))
                .await
        }
        LoginFailure::WrongPassword => site.try_sasl(transport, "PLAIN", "\0juliet\0hunter2").await,
        LoginFailure::CredentialsRejected => {
            let response = payload::encode(format!("juliet\0{}", "x".repeat(32)).as_bytes());
            let request = format!(
                "<authenticate xmlns='{}' mechanism='HT-SHA-256-NONE'><initial-response>{response}</initial-response>\
                 <user-agent id='phone'/><fast xmlns='{}'/></authenticate>",
                ns::SASL2,
                ns::FAST
            );
            site.try_request(transport, &request).await
        }
        LoginFailure::HostDisabled => {
            let mut hosts = storage.hosts().list().await.expect("the database works");
            hosts[0].disabled_at = Some(storage.now());
            site.server.authenticator.replace_hosts(&hosts);
            site.try_sasl(transport, "PLAIN", &correct).await
        }
        LoginFailure::Locked => {
            let lock = Lock {
                reason: None,
                until: None,
            };
            let locked = storage.accounts().set_lock(site.juliet_id().await, Some(&lock)).await;
            locked.expect("the database works");
            site.try_sasl(transport, "PLAIN", &correct).await
        }
        LoginFailure::NoKey
        | LoginFailure::NoPassword
        | LoginFailure::BadToken
        | LoginFailure::NotApproved
        | LoginFailure::Blocked
        | LoginFailure::NotInBackend
        | LoginFailure::DisabledInBackend
        | LoginFailure::BackendUnavailable
        | LoginFailure::PolicyDenied => provoke_rejection(site, transport, reason).await,
        LoginFailure::NotBound => leave(site.log_in(transport).await.wire, transport).await,
        LoginFailure::ProtocolViolation => {
            let mut wire = site.log_in(transport).await.wire;
            wire.send("<presence/>").await;
            wire
        }
        LoginFailure::ResourceConflict | LoginFailure::SessionLimit => {
            let first = site.server.client(&site.juliet, "phone").await;
            let is_conflict = reason == LoginFailure::ResourceConflict;
            let resource = if is_conflict { "phone" } else { "laptop" };
            return vec![first.wire, site.try_bind(transport, resource).await];
        }
        LoginFailure::InvalidFrom => {
            let client = site.log_in(transport).await.bind("script").await;
            let mut wire = client.expect("bind should succeed").wire;
            wire.send(format!("<message from='root@localhost' to='{HOST}'/>")).await;
            wire
        }
        _ => unreachable!("{reason:?} has no expectation"),
    };
    vec![wire]
}

/// Makes the server reject a well-formed login to Juliet's account for `reason`.
async fn provoke_rejection(site: &Site, transport: ClientTransport, reason: LoginFailure) -> Wire {
    let authenticator = &site.server.authenticator;
    let accounts = site.server.router.storage().accounts();
    let juliet = site.juliet_id().await;
    match reason {
        LoginFailure::NoKey | LoginFailure::NoPassword => {
            let old = accounts.credentials(juliet).await.expect("the database works");
            let old = old.expect("the account exists");
            let mut new = Credentials::default();
            if reason == LoginFailure::NoKey {
                new.sha1.clone_from(&old.sha1);
            }
            let replaced = accounts.upgrade_credentials(juliet, &old, &new).await;
            assert!(replaced.expect("the database works"));
        }
        LoginFailure::NotApproved => {
            let locked = accounts.set_lock(juliet, Some(&Lock::pending_approval())).await;
            locked.expect("the database works");
        }
        LoginFailure::Blocked => {
            for guess in 0..2 * authenticator.settings().failures_per_address {
                authenticator.count_wrong_secret(LoginKind::Xmpp, Ipv4Addr::LOCALHOST.into(), &guess.to_string());
            }
        }
        LoginFailure::PolicyDenied => authenticator.set_screening(Arc::new(RejectLogins)),
        LoginFailure::BackendUnavailable => authenticator.set_backends(Arc::new(Backend(Decision::Unavailable))),
        _ => authenticator.set_backends(Arc::new(Backend(Decision::Rejected(reason)))),
    }

    match reason {
        LoginFailure::NoKey => {
            let mut wire = site.open(transport).await;
            let scram = scram::client("SCRAM-SHA-256", "juliet", &wire);
            wire.send(auth("SCRAM-SHA-256", &scram.first_message())).await;
            let responded = scram::respond(&mut wire, ns::SASL, &scram, PASSWORD).await;
            responded.expect("the server should send a challenge");
            wire.element().await;
            leave(wire, transport).await
        }
        LoginFailure::BadToken => site.try_sasl(transport, "PLAIN", "\0juliet\0e30.e30.hunter2").await,
        _ => {
            site.try_sasl(transport, "PLAIN", &format!("\0juliet\0{PASSWORD}"))
                .await
        }
    }
}

/// An authentication backend that makes the same decision for every login.
struct Backend(Decision);

#[async_trait]
impl AuthBackends for Backend {
    fn requirements(&self, _: &str) -> Option<BackendRequirements> {
        Some(BackendRequirements {
            needs_plaintext: false,
            accepts_tokens: true,
        })
    }

    fn has_backend(&self, _: &str, _: &str) -> bool {
        false
    }

    fn token_challenge(&self, _: &str) -> String {
        "{}".to_owned()
    }

    fn jid_from_token(&self, _: &str, _: &str) -> Result<Jid, Failure> {
        Err(Failure::not_authorized())
    }

    async fn decide(&self, _: &Jid, _: Option<&Login>, _: LoginCredential<'_>) -> Decision {
        self.0.clone()
    }

    async fn has_user(&self, _: &Jid) -> Option<bool> {
        Some(false)
    }
}

struct RejectLogins;

#[async_trait]
impl Screening for RejectLogins {
    async fn screen_login(&self, _: LoginAttempt<'_>) -> Result<(), PolicyRejection> {
        Err(PolicyRejection {
            text: "outside office hours".to_owned(),
            is_temporary: false,
        })
    }

    async fn screen_registration(&self, _: &Jid, _: IpAddr) -> Result<(), PolicyRejection> {
        Ok(())
    }
}

async fn check(transport: ClientTransport, reason: LoginFailure, (stage, account): (ConnectionStage, Account)) {
    let site = Site::start_with(setup_for(reason), HttpSettings::default()).await;
    let _connections = provoke(&site, transport, reason).await;

    let failure = site.only_failure().await;
    let expected_account = (account == Account::Known).then_some(&site.juliet);
    assert_eq!(
        (
            failure.transport,
            failure.reason,
            failure.stage,
            failure.account.as_ref()
        ),
        (transport, reason, stage, expected_account),
        "{failure:?}"
    );
    assert_eq!(failure.address.to_string(), "127.0.0.1");
    assert_eq!(failure.host.is_some(), reason != LoginFailure::UnknownHost);
    assert!(!format!("{failure:?}").contains("hunter2"), "{failure:?}");
    if account == Account::Known {
        assert_eq!(site.stored_failure().await, (reason, 1), "{transport:?}");
    }
}

#[tokio::test]
async fn each_reason_is_recorded_once_on_every_transport() {
    for reason in LoginFailure::ALL {
        if let Some(expected) = expectation(*reason) {
            join_all(TRANSPORTS.map(|transport| check(transport, *reason, expected))).await;
        }
    }
}

#[tokio::test]
async fn failure_is_stored_with_its_account() {
    let site = Site::start_on_any_database(Setup::default(), HttpSettings::default()).await;
    let _connections = provoke(&site, ClientTransport::Tcp, LoginFailure::SaslAbandoned).await;
    assert_eq!(site.stored_failure().await, (LoginFailure::SaslAbandoned, 1));
}

#[tokio::test]
async fn disabled_host_is_not_recorded_as_unknown() {
    for transport in TRANSPORTS {
        let site = Site::start().await;
        let hosts = site.server.router.storage().hosts().list().await;
        let mut hosts = hosts.expect("the database works");
        hosts[0].disabled_at = Some(site.server.router.storage().now());
        site.server.authenticator.replace_hosts(&hosts);
        site.server.router.replace_hosts(hosts);

        let _wire = site.send_header(transport, HOST).await;
        let failure = site.only_failure().await;
        assert_eq!(failure.reason, LoginFailure::HostDisabled, "{failure:?}");
        assert_eq!(failure.host, Some(site.juliet.to_domain()));
    }
}

#[tokio::test]
async fn client_that_logs_in_after_a_rejection_is_not_recorded() {
    let site = Site::start().await;
    for transport in TRANSPORTS {
        let mut wire = site.open(transport).await;
        wire.send(auth("DIGEST-MD5", "")).await;
        assert!(wire.element().await.is("failure", ns::SASL));
        let unbound = authenticate(wire, &site.juliet, PASSWORD).await;
        let client = unbound.expect("login should succeed").bind("phone").await;
        let mut wire = leave(client.expect("bind should succeed").wire, transport).await;
        wire.next().await;
    }
    let host_meta = format!("GET /.well-known/host-meta HTTP/1.1\r\nHost: {HOST}");
    web_client::http(site.http, &host_meta, "").await.expect("a response");

    site.server.stop().await;
    let entries = site.server.authenticator.failed_connections().entries;
    assert!(entries.is_empty(), "{entries:?}");
}

#[tokio::test]
async fn account_of_an_earlier_exchange_is_not_blamed_for_a_later_one() {
    let site = Site::start().await;
    let mut wire = site.open(ClientTransport::DirectTls).await;
    for message in ["\0juliet\0wrong", "not a PLAIN message"] {
        wire.send(auth("PLAIN", message)).await;
        wire.element().await;
    }
    drop(wire);
    let failure = site.only_failure().await;
    assert_eq!((failure.reason, failure.account), (LoginFailure::SaslMalformed, None));
}

#[tokio::test]
async fn client_without_tls_is_recorded_however_it_gives_up() {
    let requests = [
        (String::new(), Account::Unknown),
        (auth("PLAIN", "\0juliet\0secret"), Account::Known),
        (format!("<authenticate xmlns='{}'/>", ns::SASL2), Account::Unknown),
        (
            "<iq type='get' id='1'><query xmlns='jabber:iq:auth'/></iq>".to_owned(),
            Account::Unknown,
        ),
    ];
    for (request, account) in requests {
        let site = Site::start().await;
        let (mut wire, _) = Connect::Plain(site.server.starttls).open(HOST).await;
        wire.send(&request).await;
        wire.finish().await;
        let failure = site.only_failure().await;
        assert_eq!(failure.reason, LoginFailure::TlsRequired, "{request}");
        assert_eq!(failure.account.is_some(), account == Account::Known, "{request}");
    }

    let site = Site::start().await;
    let response = web_client::plaintext_bosh_request(site.http, &bosh_creation()).await;
    response.expect("a response");
    let failure = site.only_failure().await;
    assert_eq!(
        (failure.transport, failure.reason),
        (ClientTransport::Bosh, LoginFailure::TlsRequired)
    );
}

fn bosh_creation() -> String {
    format!(
        "<body xmlns='{}' rid='1' to='{HOST}' ver='1.11' wait='60' hold='1'/>",
        ns::BOSH
    )
}

#[derive(Debug, Clone, Copy)]
enum Port {
    StartTls,
    /// The STARTTLS port, after `<proceed/>`.
    AfterStartTls,
    DirectTls,
    Http,
    Https,
}

#[tokio::test]
async fn failures_before_the_stream_are_recorded_on_every_port() {
    use LoginFailure::{NoData, TlsAborted, TlsIncompatible, WrongProtocol};
    let header = header(HOST);
    let header = header.as_bytes();
    let cases: [(Port, &[u8], LoginFailure); 18] = [
        (Port::StartTls, b"", NoData),
        (Port::StartTls, OLD_CLIENT_HELLO, WrongProtocol),
        (Port::StartTls, b"GET / HTTP/1.1\r\n\r\n", WrongProtocol),
        (Port::StartTls, b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n", WrongProtocol),
        (Port::AfterStartTls, b"", TlsAborted),
        (Port::AfterStartTls, UNKNOWN_CA_ALERT, TlsAborted),
        (Port::AfterStartTls, OLD_CLIENT_HELLO, TlsIncompatible),
        (Port::DirectTls, b"", NoData),
        (Port::DirectTls, header, WrongProtocol),
        (Port::DirectTls, UNKNOWN_CA_ALERT, TlsAborted),
        (Port::DirectTls, OLD_CLIENT_HELLO, TlsIncompatible),
        (Port::Http, b"", NoData),
        (Port::Http, header, WrongProtocol),
        (Port::Http, OLD_CLIENT_HELLO, WrongProtocol),
        (Port::Https, b"", NoData),
        (Port::Https, b"GET / HTTP/1.1\r\n\r\n", WrongProtocol),
        (Port::Https, UNKNOWN_CA_ALERT, TlsAborted),
        (Port::Https, OLD_CLIENT_HELLO, TlsIncompatible),
    ];
    for (port, bytes, reason) in cases {
        let site = Site::start().await;
        let files = tempfile::tempdir().expect("a temporary directory");
        let (mut wire, transport) = match port {
            Port::StartTls => (plain(site.server.starttls).await, ClientTransport::Tcp),
            Port::AfterStartTls => (site.start_tls().await, ClientTransport::Tcp),
            Port::DirectTls => (plain(site.server.direct_tls).await, ClientTransport::DirectTls),
            Port::Http => (plain(site.http).await, ClientTransport::Http),
            Port::Https => {
                let tls = Some(tls(&files, &[HOST.to_owned()]));
                let limits = ConnectionLimits::default();
                let (https, _) = listen_with_limits(&site.server, HttpSettings::default(), tls, limits);
                (plain(https).await, ClientTransport::Http)
            }
        };
        wire.send(bytes).await;
        wire.finish().await;
        let failure = site.only_failure().await;
        let case = format!("{port:?} {}: {failure:?}", bytes.escape_ascii());
        assert_eq!((failure.transport, failure.reason), (transport, reason), "{case}");
    }
}

#[tokio::test]
async fn connection_limits_are_recorded_on_every_port() {
    let limited = ConnectionLimits {
        unlimited: Vec::new(),
        ..ConnectionLimits::default()
    };
    let limits_for = |reason| match reason {
        LoginFailure::ConnectionLimit => ConnectionLimits {
            connections: 1,
            ..limited.clone()
        },
        LoginFailure::AddressLimit => ConnectionLimits {
            connections_per_address: 1,
            ..limited.clone()
        },
        _ => ConnectionLimits {
            blocked: Network::loopback(),
            ..limited.clone()
        },
    };
    let reasons = [
        LoginFailure::ConnectionLimit,
        LoginFailure::AddressLimit,
        LoginFailure::NetworkBlocked,
    ];
    let transports = [
        ClientTransport::Tcp,
        ClientTransport::DirectTls,
        ClientTransport::Http,
        ClientTransport::Bosh,
    ];
    for (reason, transport) in reasons.into_iter().flat_map(|reason| transports.map(|it| (reason, it))) {
        let setup = Setup {
            connections: limits_for(reason),
            ..Setup::default()
        };
        let site = Site::start_with(setup, HttpSettings::default()).await;
        let address = match transport {
            ClientTransport::Tcp => site.server.starttls,
            ClientTransport::DirectTls => site.server.direct_tls,
            _ => site.http,
        };
        let _connections = match (reason, transport) {
            // The listener rejects these before any request.
            (LoginFailure::NetworkBlocked, ClientTransport::Bosh) => continue,
            (LoginFailure::NetworkBlocked, _) => vec![plain(address).await],
            // A BOSH session counts in addition to its HTTP connection.
            (_, ClientTransport::Bosh) => vec![site.send_header(transport, HOST).await],
            _ => vec![plain(address).await, plain(address).await],
        };
        let failure = site.only_failure().await;
        assert_eq!((failure.transport, failure.reason), (transport, reason));
    }
}

#[tokio::test]
async fn missing_proxy_header_is_recorded() {
    let site = Site::start().await;
    let settings = transport::ListenerSettings {
        balancers: Network::loopback(),
        ..transport::ListenerSettings::default()
    };
    let limiter = transport::ConnectionLimiter::new(ConnectionLimits::default());
    let listener = transport::Listener::bind(([127, 0, 0, 1], 0).into(), settings, limiter).expect("a free port");
    let mut wire = plain(listener.local_addr()).await;
    let clients = site.server.clients.clone();
    tokio::spawn(async move { clients.serve(listener, c2s::TlsMode::StartTls).await });

    wire.send(header(HOST)).await;
    assert_eq!(site.only_failure().await.reason, LoginFailure::ProxyHeader);
}

#[tokio::test]
async fn rejected_http_requests_are_recorded() {
    use ClientTransport::{Bosh, Http, WebSocket};
    use LoginFailure::{BadHttpRequest, OriginNotAllowed, UntrustedProxy};
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    let origin = "Origin: https://evil.example";
    let foreign_upgrade = format!("{upgrade}\r\n{origin}");
    for (request, headers, transport, reason) in [
        ("GET /ws", "Accept: */*", WebSocket, BadHttpRequest),
        ("GET /ws", upgrade, WebSocket, BadHttpRequest),
        ("GET /ws", &foreign_upgrade, WebSocket, OriginNotAllowed),
        ("GET /websocket", upgrade, Http, BadHttpRequest),
        ("POST /http-bind", "Accept: */*", Bosh, BadHttpRequest),
        ("POST /http-bind", origin, Bosh, OriginNotAllowed),
        ("OPTIONS /http-bind", origin, Bosh, OriginNotAllowed),
        ("POST /xmpp-httpbind", "Accept: */*", Http, BadHttpRequest),
        ("POST /http-bind", "X-Forwarded-For: 192.0.2.1", Http, UntrustedProxy),
    ] {
        let settings = HttpSettings {
            origins: vec!["https://chat.example".parse().expect("a valid origin")],
            ..HttpSettings::default()
        };
        let site = Site::start_with(Setup::default(), settings).await;
        let mut wire = plain(site.http).await;
        let head = format!("{request} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\nContent-Length: 0\r\n\r\n");
        wire.send(&head).await;
        let failure = site.only_failure().await;
        assert_eq!((failure.transport, failure.reason), (transport, reason), "{head}");
    }
}

#[tokio::test]
async fn session_that_exceeds_a_stanza_limit_is_recorded() {
    let mut setup = Setup::default();
    setup.c2s.stanza_timeout_secs = 1;
    let site = Site::start_with(setup, HttpSettings::default()).await;
    let mut client = site.server.client(&site.juliet, "script").await;
    client.send("<message><body>").await;

    let failure = site.only_failure().await;
    assert_eq!(
        (failure.stage, failure.reason, failure.account.as_ref()),
        (ConnectionStage::Session, LoginFailure::StanzaLimit, Some(&site.juliet))
    );
}
