//! Test fixture with one host, the local account `romeo`, and login helpers.

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU32, Ordering},
    },
    time::Duration,
};

use auth::{
    AuthenticatedClient, Authenticator, ConnectionInfo, LoginKind, PepperFuture, Step, SystemRandom, TokenPepper,
    TokenRequest, TokenUse,
};
use auth_backends::{BackendConfig, BackendRegistry, SyncReport};
use base::settings::{Value, Values};
use cluster::secrets::{KeyFile, KeyPepper, SecretCipher};
use protocol::sasl::{hashed_token, scram};
use storage::{Account, Clock, HostId, Options, Storage, SystemClock};
use testkit::server::Server;

pub(crate) use testkit::server::{HOST, PASSWORD};

pub(crate) const NOT_AUTHORIZED: &str = "not-authorized";
pub(crate) const TEMPORARY_FAILURE: &str = "temporary-auth-failure";
pub(crate) const DISABLED: &str = "account-disabled";
pub(crate) const MALFORMED: &str = "malformed-request";

const PHONE: &str = "d4565fa7-4d72-4749-b3d3-740edbf87770";
const TOKEN_MECHANISM: &str = "HT-SHA-256-NONE";

/// A login result. Errors contain the SASL condition and its text.
pub(crate) type Outcome = Result<AuthenticatedClient, String>;

pub(crate) struct World {
    pub(crate) authenticator: Authenticator,
    pub(crate) backends: Arc<BackendRegistry>,
    pub(crate) storage: Storage,
    pub(crate) host: HostId,
    clock: Arc<ShiftedClock>,
}

/// The system clock plus a test-controlled offset in microseconds.
#[derive(Default)]
struct ShiftedClock(AtomicI64);

impl Clock for ShiftedClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(SystemClock.now().as_microsecond() + self.0.load(Ordering::Relaxed))
    }
}

impl World {
    pub(crate) async fn new() -> Self {
        let clock = Arc::new(ShiftedClock::default());
        let options = Options {
            clock: clock.clone(),
            cache_logins: true,
            ..Options::new("sqlite::memory:")
        };
        let storage = Storage::open(&options).await.unwrap();
        storage.hosts().add(HOST).await.unwrap();
        let settings = auth::Settings {
            iterations: 20,
            ..auth::Settings::default()
        };
        let pepper = Arc::new(LoginPepper(KeyPepper::new(cipher(&storage))));
        let authenticator = Authenticator::new(
            storage.clone(),
            settings,
            Some(pepper),
            clock.clone(),
            Arc::new(SystemRandom),
        );
        Self::from_parts(authenticator.await.unwrap(), storage, clock).await
    }

    /// Creates a fixture with a running server for clients to connect to. Its clock cannot be advanced.
    pub(crate) async fn with_server() -> (Self, Server) {
        let server = Server::start().await;
        let storage = server.router.storage().clone();
        let world = Self::from_parts(server.authenticator.clone(), storage, Arc::default()).await;
        world.backends.attach_router(&server.router);
        (world, server)
    }

    async fn from_parts(authenticator: Authenticator, storage: Storage, clock: Arc<ShiftedClock>) -> Self {
        let no_tls = Arc::new(|| Err("no trusted CAs".to_owned()));
        let backends = BackendRegistry::new(storage.clone(), cipher(&storage), no_tls, "node".to_owned());
        authenticator.set_backends(backends.clone());
        let world = Self {
            host: storage.hosts().find(HOST).await.unwrap().unwrap(),
            authenticator,
            backends,
            storage,
            clock,
        };
        world.add_account("romeo").await;
        world
    }

    /// Replaces all backends with fresh instances from `list`. Local accounts come last unless listed explicitly.
    pub(crate) fn configure(&self, list: &[BackendConfig]) {
        for backend in list {
            assert_eq!(self.backends.check(backend), Ok(()));
        }
        let list = Value::Text(serde_json::to_string(list).unwrap());
        self.backends.configure(&auth_backends::Settings::default());
        self.backends
            .configure(&Values([("auth_backends.list", list)].into()).read());
    }

    pub(crate) fn advance_clock(&self, time: Duration) {
        self.clock
            .0
            .fetch_add(time.as_micros().try_into().unwrap(), Ordering::Relaxed);
    }

    /// Adds a local account with [`PASSWORD`].
    pub(crate) async fn add_account(&self, name: &str) {
        let keys = self.authenticator.derive_credentials(PASSWORD).await.unwrap();
        self.storage
            .accounts()
            .create(self.host, name, &keys)
            .await
            .unwrap()
            .unwrap();
    }

    pub(crate) async fn account(&self, name: &str) -> Account {
        self.storage
            .accounts()
            .find(self.host, name)
            .await
            .unwrap()
            .expect(name)
    }

    /// Returns the localparts of a backend's active accounts.
    pub(crate) async fn active_users(&self, backend: &str) -> Vec<String> {
        let all = self
            .storage
            .accounts()
            .list_for_sync(self.host, "", 1000)
            .await
            .unwrap();
        let accounts = all.into_iter().map(|it| it.account);
        let active =
            accounts.filter(|it| it.link.backend.as_deref() == Some(backend) && it.link.deprovisioned_at.is_none());
        active.map(|it| it.localpart).collect()
    }

    pub(crate) async fn groups_of(&self, name: &str) -> Vec<String> {
        let groups = self.storage.groups().memberships(self.account(name).await.id).await;
        groups.unwrap().into_iter().map(|it| it.group).collect()
    }

    pub(crate) async fn vcard(&self, name: &str) -> String {
        let card = self.storage.vcards().get(self.account(name).await.id).await;
        String::from_utf8(card.unwrap().unwrap()).unwrap()
    }

    /// Runs a sync and asserts that it reports no problems.
    pub(crate) async fn sync(&self, backend: &str) -> SyncReport {
        let report = self.backends.sync(HOST, backend).await;
        assert_eq!(problems(&report), "");
        report
    }

    /// Returns a backend's outage error, or an empty string if it is healthy.
    pub(crate) fn outage(&self, backend: &str) -> String {
        self.backends.outage(HOST, backend).unwrap_or_default().to_string()
    }

    pub(crate) async fn plain(&self, name: &str, password: &str) -> Outcome {
        self.plain_at(&connection(), name, password).await
    }

    pub(crate) async fn plain_at(&self, connection: &ConnectionInfo, name: &str, password: &str) -> Outcome {
        let message = format!("\0{name}\0{password}");
        outcome(
            self.authenticator
                .start(connection, "PLAIN", Some(message.as_bytes()))
                .await,
        )
    }

    /// Asserts that a PLAIN login yields the expected localpart or error substring.
    pub(crate) async fn check(&self, name: &str, password: &str, expected: Result<&str, &str>) {
        expect(
            &self.plain(name, password).await,
            expected,
            &format!("{name} with {password:.40}"),
        );
    }

    /// Logs in with OAUTHBEARER. Errors include the preceding error challenge.
    pub(crate) async fn bearer(&self, authzid: &str, token: &str) -> Outcome {
        let message = format!("n,a={authzid},\u{1}auth=Bearer {token}\u{1}\u{1}");
        match self
            .authenticator
            .start(&connection(), "OAUTHBEARER", Some(message.as_bytes()))
            .await
        {
            Step::Challenge(challenge, exchange) => outcome(exchange.respond(b"\x01").await)
                .map_err(|failure| format!("{failure} after {}", String::from_utf8_lossy(&challenge))),
            step => outcome(step),
        }
    }

    pub(crate) async fn scram(&self, mechanism: &str, name: &str, password: &str) -> Outcome {
        let hash = if mechanism.ends_with("256") {
            scram::Hash::Sha256
        } else {
            scram::Hash::Sha1
        };
        let client = scram::Client::new(hash, name, "fyko+d2lbbFgONRv9qkxdawL");
        let step = self
            .authenticator
            .start(&connection(), mechanism, Some(client.first_message().as_bytes()))
            .await;
        let Step::Challenge(challenge, exchange) = step else {
            return outcome(step);
        };
        let (last, signature) = client
            .respond(std::str::from_utf8(&challenge).unwrap(), password)
            .unwrap();
        let login = outcome(exchange.respond(last.as_bytes()).await)?;
        assert_eq!(login.additional_data, Some(signature.into_bytes()));
        Ok(login)
    }

    /// Requests a FAST token (XEP-0484).
    pub(crate) async fn fast_token(&self, login: &AuthenticatedClient) -> Option<String> {
        let request = TokenRequest {
            client: Some(PHONE),
            mechanism: Some(TOKEN_MECHANISM),
            invalidate: false,
        };
        let issued = self.authenticator.update_tokens(login, request).await.unwrap();
        issued.map(|issued| issued.token)
    }

    pub(crate) async fn fast(&self, name: &str, token: &str) -> Outcome {
        let message = hashed_token::initiator_message(name, token, &[]);
        let client = TokenUse {
            client: Some(PHONE),
            counter: None,
        };
        outcome(
            self.authenticator
                .start_with_token(&connection(), TOKEN_MECHANISM, Some(&message), client)
                .await,
        )
    }

    pub(crate) fn mechanisms(&self) -> Vec<&'static str> {
        self.authenticator
            .offered_mechanisms(&connection())
            .into_iter()
            .map(protocol::sasl::Mechanism::as_str)
            .collect()
    }
}

fn cipher(storage: &Storage) -> SecretCipher {
    KeyFile::new(Some(&"17".repeat(32)), PathBuf::new()).cipher(storage)
}

/// Builds a configuration for a backend named after its kind. The timeout defaults to the maximum.
pub(crate) fn backend_config(kind: &str, settings: &[(&str, &str)]) -> BackendConfig {
    let settings = [("timeout_secs", "15")].iter().chain(settings);
    BackendConfig {
        host: HOST.to_owned(),
        name: kind.to_owned(),
        kind: kind.to_owned(),
        settings: settings
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
    }
}

/// Returns a TLS connection from a unique IP address, so that brute-force limits do not interfere.
pub(crate) fn connection() -> ConnectionInfo {
    static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(198, 18, 0, 1).to_bits());
    ConnectionInfo {
        host: HOST.to_owned(),
        encrypted: true,
        allows_plaintext: false,
        is_legacy_web_sasl: false,
        notes: auth::AttemptNotes::default(),
        tls_version: Some(0x0304),
        tls_exporter: None,
        tls_server_end_point: None,
        client_certificate: None,
        kind: LoginKind::Xmpp,
        address: Ipv4Addr::from_bits(NEXT.fetch_add(1, Ordering::Relaxed)).into(),
        port: 50_000,
        software: None,
    }
}

pub(crate) fn outcome(step: Step) -> Outcome {
    match step {
        Step::Success(login) => Ok(*login),
        Step::Failure(failure) => Err(format!(
            "{}: {}",
            failure.condition.as_str(),
            failure.text.unwrap_or_default()
        )),
        Step::Challenge(..) => panic!("the exchange should have ended"),
    }
}

/// Asserts that `outcome` has the expected localpart or error substring.
#[track_caller]
pub(crate) fn expect(outcome: &Outcome, expected: Result<&str, &str>, case: &str) {
    match (outcome, expected) {
        (Ok(login), Ok(name)) => assert_eq!(login.jid.local(), Some(name), "{case}"),
        (Err(error), Err(part)) if error.contains(part) => {}
        _ => panic!("{case}: expected {expected:?}, got {outcome:?}"),
    }
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

pub(crate) fn problems(report: &SyncReport) -> String {
    report
        .problems
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Returns the reason the report gives for skipping `name`.
pub(crate) fn skip_reason(report: &SyncReport, name: &str) -> String {
    let entry = report.skipped.iter().find(|entry| entry.name == name);
    entry
        .unwrap_or_else(|| panic!("{name} was not skipped: {report:?}"))
        .reason
        .to_string()
}

/// Supplies the authenticator with the pepper derived from the encryption key.
struct LoginPepper(KeyPepper);

impl TokenPepper for LoginPepper {
    fn is_available(&self) -> bool {
        self.0.is_available()
    }

    fn get(&self) -> PepperFuture<'_> {
        self.0.get()
    }
}
