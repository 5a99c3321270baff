//! Test fixture with two hosts, a few accounts, a manual clock and deterministic randomness.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use auth::{
    AuthenticatedClient, Authenticator, ClientIdentity, ConnectionInfo, LoginKind, PepperFuture, Random, Settings,
    Step, TokenPepper,
};
use protocol::sasl::scram::{Client, Hash};
use protocol::sasl::{ChannelBinding, Failure, FailureCondition};
use storage::{AccountId, Clock, HostId, Options, Storage};

pub(crate) const HOST: &str = "example.org";
pub(crate) const OTHER_HOST: &str = "example.net";
pub(crate) const EXPORTER: [u8; 32] = [7; 32];
pub(crate) const END_POINT: [u8; 32] = [9; 32];
pub(crate) const PASSWORD: &str = "r0m30 myr0m30";
/// An hour in microseconds, the unit of the test clock.
pub(crate) const HOUR: i64 = 3_600 * 1_000_000;

pub(crate) type Outcome = Result<AuthenticatedClient, Failure>;

pub(crate) struct World {
    pub(crate) authenticator: Authenticator,
    pub(crate) storage: Storage,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) host: HostId,
    pub(crate) juliet: AccountId,
}

/// A clock that moves only when a test advances it.
pub(crate) struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::Relaxed))
    }
}

impl ManualClock {
    pub(crate) fn advance(&self, micros: i64) {
        self.0.fetch_add(micros, Ordering::Relaxed);
    }
}

/// Random bytes derived from a counter.
struct CountingRandom(AtomicU64);

impl Random for CountingRandom {
    fn fill(&self, buffer: &mut [u8]) {
        let count = self.0.fetch_add(1, Ordering::Relaxed);
        let hash = Hash::Sha256.digest(&count.to_be_bytes());
        buffer
            .iter_mut()
            .zip(hash.iter().cycle())
            .for_each(|(byte, random)| *byte = *random);
    }
}

/// A fixed FAST token pepper whose availability the test controls.
pub(crate) struct TestPepper {
    pub(crate) is_available: bool,
    pub(crate) pepper: Option<[u8; 32]>,
}

impl TokenPepper for TestPepper {
    fn is_available(&self) -> bool {
        self.is_available
    }

    fn get(&self) -> PepperFuture<'_> {
        Box::pin(std::future::ready(self.pepper))
    }
}

/// A low iteration count, to keep the tests fast.
pub(crate) const ITERATIONS: u32 = 20;

/// Returns the default settings with a low iteration count.
pub(crate) fn fast_settings() -> Settings {
    Settings {
        iterations: ITERATIONS,
        ..Settings::default()
    }
}

impl World {
    pub(crate) async fn new() -> Self {
        Self::with(fast_settings()).await
    }

    /// Creates `juliet` and `romeo` on the first host, and a different `juliet` on the second.
    pub(crate) async fn with(settings: Settings) -> Self {
        let clock = Arc::new(ManualClock(AtomicI64::new(1_700_000_000_000_000)));
        let options = Options {
            clock: clock.clone(),
            cache_logins: true,
            ..Options::new("sqlite::memory:")
        };
        let storage = Storage::open(&options).await.unwrap();
        let authenticator = authenticator(&storage, settings, b"", clock.clone()).await;
        let host = storage.hosts().add(HOST).await.unwrap();
        let other = storage.hosts().add(OTHER_HOST).await.unwrap();
        let mut world = Self {
            authenticator,
            storage,
            clock,
            host,
            juliet: AccountId::new(0),
        };
        world.juliet = world.account(host, "juliet", PASSWORD).await;
        world.account(host, "romeo", "wherefore art thou").await;
        world.account(other, "juliet", "another juliet").await;
        world
    }

    pub(crate) async fn account(&self, host: HostId, name: &str, password: &str) -> AccountId {
        let credentials = self.authenticator.derive_credentials(password).await.unwrap();
        self.storage
            .accounts()
            .create(host, name, &credentials)
            .await
            .unwrap()
            .unwrap()
    }

    pub(crate) async fn scram(
        &self,
        connection: &ConnectionInfo,
        mechanism: &str,
        user: &str,
        password: &str,
    ) -> Outcome {
        self.scram_as(connection, mechanism, None, user, password).await
    }

    /// Performs a SCRAM login with a custom GS2 header.
    pub(crate) async fn scram_as(
        &self,
        connection: &ConnectionInfo,
        mechanism: &str,
        header: Option<&str>,
        user: &str,
        password: &str,
    ) -> Outcome {
        let client = client(mechanism, header, user);
        let step = self
            .authenticator
            .start(connection, mechanism, Some(client.first_message().as_bytes()))
            .await;
        let Step::Challenge(challenge, exchange) = step else {
            return outcome(step);
        };
        let (last, expected) = client
            .respond(std::str::from_utf8(&challenge).unwrap(), password)
            .unwrap();
        let outcome = outcome(exchange.respond(last.as_bytes()).await);
        if let Ok(authenticated) = &outcome {
            let server_final = authenticated.additional_data.as_deref().unwrap();
            assert_eq!(server_final, expected.as_bytes(), "wrong server signature");
        }
        outcome
    }

    pub(crate) async fn plain(
        &self,
        connection: &ConnectionInfo,
        authzid: &str,
        user: &str,
        password: &str,
    ) -> Outcome {
        self.one_message(connection, "PLAIN", format!("{authzid}\0{user}\0{password}").as_bytes())
            .await
    }

    pub(crate) async fn one_message(&self, connection: &ConnectionInfo, mechanism: &str, message: &[u8]) -> Outcome {
        outcome(self.authenticator.start(connection, mechanism, Some(message)).await)
    }
}

pub(crate) async fn authenticator(
    storage: &Storage,
    settings: Settings,
    pepper: &[u8],
    clock: Arc<ManualClock>,
) -> Authenticator {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(&Hash::Sha256.digest(pepper));
    let pepper = TestPepper {
        is_available: true,
        pepper: Some(bytes),
    };
    authenticator_with(storage, settings, pepper, clock).await
}

pub(crate) async fn authenticator_with(
    storage: &Storage,
    settings: Settings,
    pepper: TestPepper,
    clock: Arc<ManualClock>,
) -> Authenticator {
    let random = Arc::new(CountingRandom(AtomicU64::new(0)));
    Authenticator::new(storage.clone(), settings, Some(Arc::new(pepper)), clock, random)
        .await
        .unwrap()
}

/// Creates a SCRAM client, using `tls-exporter` channel binding for `-PLUS` mechanisms.
fn client(mechanism: &str, header: Option<&str>, user: &str) -> Client {
    let hash = if mechanism.contains("256") {
        Hash::Sha256
    } else {
        Hash::Sha1
    };
    let client = Client::new(hash, user, "fyko+d2lbbFgONRv9qkxdawL");
    let client = if mechanism.ends_with("-PLUS") {
        client.with_channel_binding(ChannelBinding::TlsExporter, &EXPORTER)
    } else {
        client
    };
    header.into_iter().fold(client, Client::with_header)
}

pub(crate) fn outcome(step: Step) -> Outcome {
    match step {
        Step::Success(authenticated) => Ok(*authenticated),
        Step::Failure(failure) => Err(failure),
        Step::Challenge(..) => panic!("the exchange should have ended"),
    }
}

/// Reduces an outcome to its JID or failure condition, for use in assertions.
pub(crate) fn summary(outcome: &Outcome) -> Result<&str, FailureCondition> {
    match outcome {
        Ok(authenticated) => Ok(authenticated.jid.as_str()),
        Err(failure) => Err(failure.condition),
    }
}

pub(crate) fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns a TLS connection from an IP address in the documentation range.
pub(crate) fn tls() -> ConnectionInfo {
    ConnectionInfo {
        host: HOST.to_owned(),
        encrypted: true,
        allows_plaintext: false,
        is_legacy_web_sasl: false,
        notes: auth::AttemptNotes::default(),
        tls_version: Some(0x0304),
        tls_exporter: Some(EXPORTER),
        tls_server_end_point: Some(END_POINT.to_vec()),
        client_certificate: None,
        kind: LoginKind::Xmpp,
        address: address("192.0.2.1"),
        port: 50_000,
        software: None,
    }
}

/// Returns a connection without TLS.
pub(crate) fn cleartext() -> ConnectionInfo {
    ConnectionInfo {
        encrypted: false,
        tls_version: None,
        tls_exporter: None,
        tls_server_end_point: None,
        ..tls()
    }
}

/// Returns a TLS connection with a verified client certificate for the given JIDs.
pub(crate) fn with_certificate(addresses: &[&str]) -> ConnectionInfo {
    let xmpp_addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
    let certificate = ClientIdentity {
        xmpp_addresses,
        fingerprint: [3; 32],
    };
    ConnectionInfo {
        client_certificate: Some(certificate),
        ..tls()
    }
}
