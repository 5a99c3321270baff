//! Entry point for logins: lists the mechanisms for a connection and starts each exchange.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use base::limits::{Batcher, Budget, UNLIMITED};
use parking_lot::RwLock;
use protocol::sasl::scram::Hash;
use protocol::sasl::{ChannelBinding, Failure, FailureCondition, Mechanism};
use storage::{AccountId, Clock, FailedLogin, Host, HostId, Storage, StorageError};
use tokio::sync::Notify;

use crate::admission::{self, AllowedNetworks, EntryPoint, on_behalf_of};
use crate::exchange::Exchange;
use crate::failure_report;
use crate::fake_credentials::FakeCredentials;
use crate::guess_limits::GuessSlots;
use crate::key_derivation::KeyDerivationPool;
use crate::lockout::{Attempt, Guess, LimitedSource, Lockout, LoginKind, LoginSource};
use crate::refusal_time::RefusalTime;
use crate::token::{TokenPepper, TokenUse};
use crate::{
    Authenticated, ConnectionInfo, PasswordRules, Random, Settings, SharedFailures, Sources, Step, Upgrade,
    certificate, random,
};

/// Authenticates logins. Clones share their state.
#[derive(Clone)]
pub struct Authenticator {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) storage: Storage,
    pub(crate) settings: ArcSwap<Settings>,
    /// `None`: every valid password is allowed.
    pub(crate) password_rules: ArcSwapOption<PasswordRules>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) fake_credentials: FakeCredentials,
    /// Notified when new keys get another iteration count.
    iterations_changed: Notify,
    /// The part of the tokens' key that is in the database.
    pub(crate) token_secret: Vec<u8>,
    /// The other part. `None`: there are no tokens.
    pub(crate) token_pepper: Option<Arc<dyn TokenPepper>>,
    pub(crate) key_derivation: KeyDerivationPool,
    pub(crate) lockout: Lockout,
    pub(crate) guess_slots: GuessSlots,
    /// Requests between arrival and admission.
    pub(crate) pending: Budget<(EntryPoint, IpAddr)>,
    pub(crate) allowed_networks: ArcSwap<AllowedNetworks>,
    disabled_hosts: RwLock<HashSet<String>>,
    pub(crate) failure_reports: Batcher<(AccountId, FailedLogin)>,
    pub(crate) sources: OnceLock<Arc<dyn Sources>>,
    pub(crate) screening: OnceLock<Arc<dyn crate::Screening>>,
    pub(crate) refusal_time: RefusalTime,
    /// Cache of host ids. The id of a host never changes; the cache is replaced when hosts are added or deleted.
    hosts: RwLock<HashMap<String, HostId>>,
}

impl Authenticator {
    /// Creates an authenticator for the accounts in `storage`. Creates this deployment's secrets if they are missing.
    ///
    /// `token_pepper` is the secret that login tokens need besides the database. Without it, there are no tokens.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn new(
        storage: Storage,
        settings: Settings,
        token_pepper: Option<Arc<dyn TokenPepper>>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Result<Self, StorageError> {
        let make_secret = || random::bytes::<32>(&*random).to_vec();
        let secret = storage.secrets().get_or_create("auth.decoys", make_secret).await?;
        let token_secret = storage.secrets().get_or_create("auth.tokens", make_secret).await?;
        // Now, so that logins need no database for them later.
        let hosts = storage.hosts().list().await?;
        let inner = Inner {
            storage,
            settings: ArcSwap::from_pointee(settings),
            password_rules: ArcSwapOption::empty(),
            clock,
            random,
            lockout: Lockout::new(secret.clone()),
            failure_reports: Batcher::new(&failure_report::UNWRITTEN, failure_report::UNWRITTEN_MAX),
            sources: OnceLock::new(),
            screening: OnceLock::new(),
            refusal_time: RefusalTime::default(),
            fake_credentials: FakeCredentials::new(secret),
            iterations_changed: Notify::new(),
            token_secret,
            token_pepper,
            key_derivation: KeyDerivationPool::new(),
            guess_slots: GuessSlots::new(),
            pending: Budget::new(&admission::PENDING, UNLIMITED, admission::PENDING_MAX),
            allowed_networks: ArcSwap::default(),
            disabled_hosts: RwLock::new(disabled_domains(&hosts)),
            hosts: RwLock::new(host_ids(&hosts)),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.inner.settings.load_full()
    }

    /// Replaces the settings. Exchanges that start later use them.
    pub fn set_settings(&self, settings: Settings) {
        let iterations = settings.iterations;
        let before = self.inner.settings.swap(Arc::new(settings));
        if before.iterations != iterations {
            self.inner.iterations_changed.notify_one();
        }
    }

    /// Waits until new keys get another iteration count than at the last call. Then
    /// [`refresh_fake_credentials`](Self::refresh_fake_credentials) is due: the accounts with the count before may be
    /// newer than the last refresh. For one task only.
    pub async fn iterations_changed(&self) {
        self.inner.iterations_changed.notified().await;
    }

    /// Replaces the cache of host ids. A host that was deleted and added again has a new id and other accounts.
    pub fn replace_hosts(&self, hosts: &[Host]) {
        *self.inner.hosts.write() = host_ids(hosts);
        *self.inner.disabled_hosts.write() = disabled_domains(hosts);
    }

    /// Reads which iteration counts and salt lengths the accounts' keys have. Logins to accounts that do not exist
    /// imitate them. Call it before the first login, from time to time, and after
    /// [`iterations_changed`](Self::iterations_changed).
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn refresh_fake_credentials(&self) -> Result<(), StorageError> {
        let counts = self.inner.storage.accounts().count_key_shapes().await?;
        self.inner.fake_credentials.set_shapes_in_use(counts);
        Ok(())
    }

    /// Shares the counts of failed logins with other nodes that have the same accounts. Call it once, before the first
    /// login.
    pub fn share_failures(&self, shared: Arc<dyn SharedFailures>) {
        self.inner.lockout.share(shared);
    }

    /// Addresses that are blocked or delayed after failed logins, in their order.
    #[must_use]
    pub fn limited_sources(&self) -> Vec<LimitedSource> {
        let (now, settings) = (self.inner.clock.now(), self.inner.settings.load());
        self.inner.lockout.limited_sources(now, &settings)
    }

    /// An address (IPv6: the start of its /64) that has flooded this node with login attempts in the last 10 minutes.
    #[must_use]
    pub fn flooding_address(&self) -> Option<IpAddr> {
        self.inner.lockout.flooding_address(self.inner.clock.now())
    }

    /// Forgets the failed logins that this node has counted from an address (for IPv6: from its /64), or all. The shared
    /// counts stay.
    pub fn forget_failures(&self, address: Option<IpAddr>) {
        self.inner.lockout.forget(address);
    }

    /// Mechanisms for this connection, the preferred one first: for `<mechanisms/>` (RFC 6120 §6.4.1) and for
    /// `<authentication/>` (XEP-0388 §2.2). All others are refused.
    #[must_use]
    pub fn offered(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        self.inner.offered(connection)
    }

    /// Token mechanisms for this connection, for `<fast/>` inside SASL2 (XEP-0484 §3.1).
    #[must_use]
    pub fn offered_for_tokens(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        self.inner.offered_for_tokens(connection)
    }

    /// Channel binding types for `<sasl-channel-binding/>` (XEP-0440). If the list is empty, that element is left out.
    #[must_use]
    pub fn channel_binding_types(&self, connection: &ConnectionInfo) -> Vec<ChannelBinding> {
        connection.channel_binding_types()
    }

    /// Upgrade tasks for `<upgrade/>` inside SASL2 (XEP-0480 §2.1). None where a source has the passwords.
    #[must_use]
    pub fn offered_upgrades(&self, host: &str) -> &'static [Upgrade] {
        match self.inner.source_needs(host).filter(|needs| needs.sees_passwords) {
            Some(_) => &[],
            None => &Upgrade::ALL,
        }
    }

    /// Starts an exchange. `initial` is the initial response, decoded by [`protocol::sasl::payload::decode`].
    /// `None` means that there is none, which is not the same as an empty one.
    #[crate::boxed]
    pub async fn start(&self, connection: &ConnectionInfo, mechanism: &str, initial: Option<&[u8]>) -> Step {
        self.begin(connection, mechanism, initial, None).await
    }

    /// Checks a password from a web form. Uses the same keys and the same limits on guesses as an XMPP login, whichever
    /// mechanisms are offered to clients.
    ///
    /// # Errors
    /// If the password is wrong, or the account does not exist or is locked.
    #[crate::boxed]
    pub async fn check_password(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
    ) -> Result<Authenticated, Failure> {
        self.check_form(host, username, password, address, (LoginKind::Console, "console"))
            .await
    }

    /// The same at the page for users. A failure counts like one of a chat client, so users cannot get their
    /// administrator's address blocked at the console.
    ///
    /// # Errors
    /// As [`Self::check_password`]. Device passwords and tokens of an issuer are refused: they are for chat only.
    #[crate::boxed]
    pub async fn check_user_password(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
    ) -> Result<Authenticated, Failure> {
        let login = self
            .check_form(host, username, password, address, (LoginKind::Xmpp, "page for users"))
            .await?;
        (!login.is_delegated())
            .then_some(login)
            .ok_or(Failure::not_authorized())
    }

    async fn check_form(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
        (kind, page): (LoginKind, &str),
    ) -> Result<Authenticated, Failure> {
        let connection = ConnectionInfo {
            host: host.to_owned(),
            encrypted: true,
            tls_version: None,
            tls_exporter: None,
            tls_server_end_point: None,
            client_certificate: None,
            kind,
            address,
            port: 0,
            software: Some(page.to_owned()),
        };
        let exchange = Exchange::new(Arc::clone(&self.inner), connection, Mechanism::Plain, Vec::new(), None);
        let message = format!("\0{username}\0{password}");
        on_behalf_of(address, exchange.plain(message.as_bytes())).await
    }

    /// Counts a wrong second-factor code after a correct password. It counts for the address like a wrong password, but
    /// a later correct password does not remove it from the count.
    pub fn count_wrong_code(&self, host: &str, username: &str, address: IpAddr) {
        self.count_guess(LoginKind::Console, address, host, &format!("{username}\0code"));
    }

    /// Counts a refused registration (XEP-0077) for the address like a wrong password: its answer may tell that a name
    /// is taken.
    pub(crate) fn count_refused_registration(&self, host: &str, username: &str, address: IpAddr) {
        self.count_guess(LoginKind::Xmpp, address, host, &format!("{username}\0registration"));
    }

    /// Returns `true` if a registration from this address that is over its quota is to be logged, and counts it as logged.
    pub(crate) fn mark_refusal_logged(&self, address: IpAddr) -> bool {
        let attempt = Attempt {
            source: LoginSource::new(LoginKind::Xmpp, address),
            target: self.inner.lockout.target("", "\0registration"),
        };
        self.inner.lockout.mark_logged(attempt, self.inner.clock.now())
    }

    /// Starts an exchange with a token: SASL2 with `<fast/>`.
    pub async fn start_with_token(
        &self,
        connection: &ConnectionInfo,
        mechanism: &str,
        initial: Option<&[u8]>,
        token: TokenUse<'_>,
    ) -> Step {
        self.begin(connection, mechanism, initial, Some(token)).await
    }

    async fn begin(
        &self,
        connection: &ConnectionInfo,
        mechanism: &str,
        initial: Option<&[u8]>,
        token: Option<TokenUse<'_>>,
    ) -> Step {
        let offered = match token {
            Some(_) => self.inner.offered_for_tokens(connection),
            None => self.inner.offered(connection),
        };
        // A mechanism name that was not offered can have any length and content, so it is not used as a metric label.
        let Some(mechanism) = mechanism.parse().ok().filter(|mechanism| offered.contains(mechanism)) else {
            count_failure(FailureCondition::InvalidMechanism);
            let report = self.inner.report_unoffered(connection, mechanism, initial);
            on_behalf_of(connection.address, Box::pin(report)).await;
            return Failure::new(FailureCondition::InvalidMechanism, "this mechanism was not offered").into();
        };
        let exchange = Exchange::new(Arc::clone(&self.inner), connection.clone(), mechanism, offered, token);
        match initial {
            Some(message) => Box::new(exchange).respond(message).await,
            // XEP-0175 §3: a guest has nothing to say.
            None if mechanism == Mechanism::Anonymous => Box::new(exchange).respond(&[]).await,
            // RFC 4422 §5: without an initial response, an empty challenge asks the client for its first message.
            None => Step::Challenge(Vec::new(), Box::new(exchange)),
        }
    }

    /// Returns `true` if logins of this kind from this address have failed for too many accounts.
    #[must_use]
    pub fn is_address_blocked(&self, kind: LoginKind, address: IpAddr) -> bool {
        let (now, settings) = (self.inner.clock.now(), self.inner.settings.load());
        self.inner
            .lockout
            .is_address_blocked(LoginSource::new(kind, address), now, &settings)
    }

    /// Counts a wrong secret that is no account's password, such as an unknown token. It counts like a failed login to
    /// an account that does not exist. The same secret counts once.
    pub fn count_wrong_secret(&self, kind: LoginKind, address: IpAddr, secret: &str) {
        self.count_guess(kind, address, "", secret);
    }

    fn count_guess(&self, kind: LoginKind, address: IpAddr, host: &str, name: &str) {
        let inner = &self.inner;
        let attempt = Attempt {
            source: LoginSource::new(kind, address),
            target: inner.lockout.target(host, name),
        };
        let (now, settings) = (inner.clock.now(), inner.settings.load());
        let alarm = inner
            .lockout
            .record_failure(attempt, None, Guess::Secret(name), now, &settings);
        if alarm.is_address_blocked {
            tracing::warn!(target: "auth", %address, ?kind, "many wrong secrets; address blocked temporarily");
        }
    }
}

impl Inner {
    fn offered(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        let settings = self.settings.load();
        let can_bind = !connection.channel_binding_types().is_empty();
        let sources = self.source_needs(&connection.host);
        let needs = sources.unwrap_or_default();
        let has_old_keys = settings.scram_sha_1_hosts.contains(&connection.host);
        let has_keys = |hash| match hash {
            Hash::Sha1 => settings.scram_sha_1 || has_old_keys,
            Hash::Sha256 => !has_old_keys,
        };
        let is_offered = |mechanism: &Mechanism| match *mechanism {
            // Only PLAIN sends the password, which a source may need. Clients would prefer SCRAM.
            Mechanism::Scram { hash, plus } => !needs.sees_passwords && has_keys(hash) && (!plus || can_bind),
            Mechanism::External => settings.external && !certificate::accounts(connection, &settings).is_empty(),
            Mechanism::Plain => (settings.plain || sources.is_some()) && connection.encrypted,
            Mechanism::OAuthBearer => needs.takes_tokens && connection.encrypted,
            Mechanism::Anonymous => settings.anonymous_hosts.contains(&connection.host),
            Mechanism::HashedToken(_) => false,
        };
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    fn offered_for_tokens(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        let has_pepper = self.token_pepper.as_ref().is_some_and(|pepper| pepper.is_available());
        if !has_pepper || !self.settings.load().fast || !connection.encrypted {
            return Vec::new();
        }
        let channel = connection.channel();
        let is_offered = |mechanism: &Mechanism| match *mechanism {
            Mechanism::HashedToken(Some(bound)) => channel.data(bound).is_some(),
            Mechanism::HashedToken(None) => true,
            _ => false,
        };
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    pub(crate) fn is_disabled(&self, domain: &str) -> bool {
        self.disabled_hosts.read().contains(domain)
    }

    /// The id of a host; `None` if this server does not serve the domain.
    pub(crate) async fn host(&self, domain: &str) -> Result<Option<HostId>, StorageError> {
        if let Some(host) = self.hosts.read().get(domain) {
            return Ok(Some(*host));
        }
        let found = self.storage.hosts().find(domain).await?;
        if let Some(host) = found {
            self.hosts.write().insert(domain.to_owned(), host);
        }
        Ok(found)
    }
}

fn host_ids(hosts: &[Host]) -> HashMap<String, HostId> {
    hosts.iter().map(|host| (host.domain.clone(), host.id)).collect()
}

fn disabled_domains(hosts: &[Host]) -> HashSet<String> {
    let disabled = hosts.iter().filter(|host| host.disabled_at.is_some());
    disabled.map(|host| host.domain.clone()).collect()
}

/// Failure for a client whose address is blocked.
pub(crate) fn address_blocked() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "too many failed logins from this address; try again in an hour",
    )
}

/// Failure for a client when the database does not answer. The cause goes to the log.
pub(crate) fn unavailable(error: &StorageError) -> Failure {
    tracing::error!(target: "auth", %error, "could not read or change accounts");
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the server cannot reach its accounts; try again later",
    )
}

pub(crate) fn count_failure(condition: FailureCondition) {
    base::metrics::AUTH_FAILURES.with(condition.as_str()).increment();
}

pub(crate) fn count_success(mechanism: &'static str) {
    base::metrics::AUTH_SUCCESSES.with(mechanism).increment();
}
