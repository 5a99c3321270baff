//! Entry point for logins: lists the mechanisms for a connection and starts each exchange.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use base::limits::{Batcher, Budget, UNLIMITED};
use parking_lot::{Mutex, RwLock};
use protocol::sasl::scram::Hash;
use protocol::sasl::{ChannelBinding, Failure, FailureCondition, Mechanism};
use storage::{AccountId, Clock, FailedLogin, Host, HostId, LoginFailure, Storage, StorageError};
use tokio::sync::Notify;

use crate::admission::{self, AllowedNetworks, EntryPoint, charge_to_ip};
use crate::exchange::Exchange;
use crate::failed_connections::{AttemptNotes, FailureTable};
use crate::failure_report;
use crate::fake_credentials::FakeCredentials;
use crate::guess_limits::GuessSlots;
use crate::key_derivation::KeyDerivationPool;
use crate::lockout::{Attempt, Guess, LimitedSource, Lockout, LoginKind, LoginSource};
use crate::login_name::strip_host;
use crate::rejection_delay::RejectionDelay;
use crate::token::{TokenPepper, TokenUse};
use crate::{
    AuthBackends, AuthenticatedClient, ConnectionInfo, PasswordRules, Random, Settings, SharedFailures, Step, Upgrade,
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
    /// If `None`, any valid password is allowed.
    pub(crate) password_rules: ArcSwapOption<PasswordRules>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) fake_credentials: FakeCredentials,
    /// Notified when the configured SCRAM iteration count changes.
    iterations_changed: Notify,
    /// The part of the key for FAST tokens (XEP-0484) that is stored in the database.
    pub(crate) token_secret: Vec<u8>,
    /// The part of the FAST token key that is kept outside the database. `None` disables tokens.
    pub(crate) token_pepper: Option<Arc<dyn TokenPepper>>,
    pub(crate) key_derivation: KeyDerivationPool,
    pub(crate) lockout: Lockout,
    pub(crate) guess_slots: GuessSlots,
    /// Number of requests whose admission is in progress, per entry point and IP address.
    pub(crate) pending_admissions: Budget<(EntryPoint, IpAddr)>,
    pub(crate) allowed_networks: ArcSwap<AllowedNetworks>,
    disabled_hosts: RwLock<HashSet<String>>,
    pub(crate) failure_reports: Batcher<(AccountId, FailedLogin)>,
    pub(crate) failed_connections: Mutex<FailureTable>,
    pub(crate) backends: OnceLock<Arc<dyn AuthBackends>>,
    /// Applies login rules and external policy hooks.
    pub(crate) screening: OnceLock<Arc<dyn crate::Screening>>,
    pub(crate) rejection_delay: RejectionDelay,
    /// Host IDs by domain. IDs never change, so the cache is only replaced when hosts are added or deleted.
    hosts: RwLock<HashMap<String, HostId>>,
}

impl Authenticator {
    /// Creates an authenticator for the accounts in `storage`, generating the deployment's secrets on first use.
    ///
    /// `token_pepper` supplies the part of the FAST token key that is not in the database. `None` disables tokens.
    ///
    /// # Errors
    /// Fails on a database error.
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
        // Preload the hosts so that logins do not have to query them.
        let hosts = storage.hosts().list().await?;
        let inner = Inner {
            storage,
            settings: ArcSwap::from_pointee(settings),
            password_rules: ArcSwapOption::empty(),
            clock,
            random,
            lockout: Lockout::new(secret.clone()),
            failure_reports: Batcher::new(&failure_report::QUEUED_FAILURES, failure_report::MAX_QUEUED_FAILURES),
            failed_connections: Mutex::new(FailureTable::new()),
            backends: OnceLock::new(),
            screening: OnceLock::new(),
            rejection_delay: RejectionDelay::default(),
            fake_credentials: FakeCredentials::new(secret),
            iterations_changed: Notify::new(),
            token_secret,
            token_pepper,
            key_derivation: KeyDerivationPool::new(),
            guess_slots: GuessSlots::new(),
            pending_admissions: Budget::new(&admission::PENDING_REQUESTS, UNLIMITED, admission::MAX_PENDING_REQUESTS),
            allowed_networks: ArcSwap::default(),
            disabled_hosts: RwLock::new(disabled_domains(&hosts)),
            hosts: RwLock::new(host_ids(&hosts)),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns a snapshot of the current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.inner.settings.load_full()
    }

    /// Replaces the settings for subsequent exchanges.
    pub fn set_settings(&self, settings: Settings) {
        let iterations = settings.iterations;
        let before = self.inner.settings.swap(Arc::new(settings));
        if before.iterations != iterations {
            self.inner.iterations_changed.notify_one();
        }
    }

    /// Waits until the SCRAM iteration count has changed since the last call. Only one task may wait.
    ///
    /// The caller should then run [`refresh_fake_credentials`](Self::refresh_fake_credentials), because the last
    /// refresh may have missed accounts created with the previous count.
    pub async fn iterations_changed(&self) {
        self.inner.iterations_changed.notified().await;
    }

    /// Replaces the host ID cache. A host that is deleted and re-added gets a new ID and different accounts.
    pub fn replace_hosts(&self, hosts: &[Host]) {
        let ids = host_ids(hosts);
        let exists = |domain: &str| ids.contains_key(domain);
        self.inner.failed_connections.lock().retain_hosts(exists);
        *self.inner.hosts.write() = ids;
        *self.inner.disabled_hosts.write() = disabled_domains(hosts);
    }

    /// Returns whether `domain` is a virtual host that an administrator has disabled.
    #[must_use]
    pub fn is_host_disabled(&self, domain: &str) -> bool {
        self.inner.is_disabled(domain)
    }

    /// Reloads the distribution of SCRAM iteration counts and salt lengths among real accounts. Challenges for
    /// nonexistent accounts use fake credentials that imitate this distribution, to prevent account enumeration.
    ///
    /// Call this before the first login, periodically, and after [`iterations_changed`](Self::iterations_changed).
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn refresh_fake_credentials(&self) -> Result<(), StorageError> {
        let counts = self.inner.storage.accounts().count_key_shapes().await?;
        self.inner.fake_credentials.set_shapes_in_use(counts);
        Ok(())
    }

    /// Starts sharing failed login counts with peers. Call this once, before the first login.
    pub fn share_failures(&self, shared: Arc<dyn SharedFailures>) {
        self.inner.lockout.share(shared);
    }

    /// Returns the IP addresses that are blocked or throttled after failed logins, in sorted order.
    #[must_use]
    pub fn limited_sources(&self) -> Vec<LimitedSource> {
        let now = self.inner.clock.now();
        let settings = self.inner.settings.load();
        self.inner.lockout.limited_sources(now, &settings)
    }

    /// Returns the latest IP address (for IPv6, its /64) to flood this node with login attempts in the last 10 minutes.
    #[must_use]
    pub fn flooding_address(&self) -> Option<IpAddr> {
        self.inner.lockout.flooding_address(self.inner.clock.now())
    }

    /// Clears this node's failed login counts for `address` (for IPv6, its /64), or all of them if it is `None`.
    /// Cluster-wide counts are unaffected.
    pub fn clear_failures(&self, address: Option<IpAddr>) {
        self.inner.lockout.clear(address);
    }

    /// Returns the mechanisms to advertise in `<mechanisms/>` (RFC 6120 §6.4.1) and `<authentication/>` (XEP-0388
    /// §2.2), in order of preference. Any other mechanism is rejected.
    #[must_use]
    pub fn offered_mechanisms(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        self.inner.offered_mechanisms(connection)
    }

    /// Returns the token mechanisms to advertise in the SASL2 `<fast/>` element (XEP-0484 §3.1).
    #[must_use]
    pub fn offered_token_mechanisms(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        self.inner.offered_token_mechanisms(connection)
    }

    /// Returns the types to advertise in `<sasl-channel-binding/>` (XEP-0440). Omit the element if there are none.
    #[must_use]
    pub fn channel_binding_types(&self, connection: &ConnectionInfo) -> Vec<ChannelBinding> {
        connection.channel_binding_types()
    }

    /// Returns the tasks to advertise in SASL2 `<upgrade/>` elements (XEP-0480 §2.1). The list is empty if a backend
    /// verifies the host's passwords.
    #[must_use]
    pub fn offered_upgrades(&self, host: &str) -> &'static [Upgrade] {
        match self
            .inner
            .backend_requirements(host)
            .filter(|requirements| requirements.needs_plaintext)
        {
            Some(_) => &[],
            None => &Upgrade::ALL,
        }
    }

    /// Starts a SASL exchange.
    ///
    /// `initial` is the initial response, as decoded by [`protocol::sasl::payload::decode`]. An absent response
    /// (`None`) is distinct from an empty one.
    #[crate::boxed]
    pub async fn start(&self, connection: &ConnectionInfo, mechanism: &str, initial: Option<&[u8]>) -> Step {
        self.begin(connection, mechanism, initial, None).await
    }

    /// Verifies a password submitted through a web form. This uses the same keys and brute-force limits as an XMPP
    /// login, regardless of which mechanisms are offered to clients.
    ///
    /// # Errors
    /// Fails if the password is wrong, or the account does not exist or is locked.
    #[crate::boxed]
    pub async fn check_password(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
    ) -> Result<AuthenticatedClient, Failure> {
        self.check_form_password(host, username, password, address, (LoginKind::Console, "console"))
            .await
    }

    /// Verifies a password submitted to the account portal. Failures are counted with XMPP logins rather than console
    /// logins, so that users who share an IP address with an administrator cannot get it blocked from the console.
    ///
    /// # Errors
    /// See [`Self::check_password`]. Device passwords and bearer tokens are also rejected, as they are only valid for
    /// chat.
    #[crate::boxed]
    pub async fn check_portal_password(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
    ) -> Result<AuthenticatedClient, Failure> {
        // This client name is stored and appears in the API, so it keeps its 0.1.0 wording.
        let login = self
            .check_form_password(host, username, password, address, (LoginKind::Xmpp, "page for users"))
            .await?;
        (!login.is_delegated())
            .then_some(login)
            .ok_or(Failure::not_authorized())
    }

    /// Verifies a password by running a PLAIN exchange internally. `client_name` is recorded as the client's software
    /// name.
    async fn check_form_password(
        &self,
        host: &str,
        username: &str,
        password: &str,
        address: IpAddr,
        (kind, client_name): (LoginKind, &str),
    ) -> Result<AuthenticatedClient, Failure> {
        // Forms split off the domain themselves and count wrong 2FA codes under `username`, so it must have no aliases.
        if strip_host(username, host).is_some() {
            return Err(Failure::not_authorized());
        }

        let connection = ConnectionInfo {
            host: host.to_owned(),
            encrypted: true,
            allows_plaintext: false,
            is_legacy_web_sasl: false,
            tls_version: None,
            tls_exporter: None,
            tls_server_end_point: None,
            client_certificate: None,
            kind,
            address,
            port: 0,
            software: Some(client_name.to_owned()),
            notes: AttemptNotes::default(),
        };
        let exchange = Exchange::new(Arc::clone(&self.inner), connection, Mechanism::Plain, Vec::new(), None);
        let message = format!("\0{username}\0{password}");
        charge_to_ip(address, exchange.authenticate_plain(message.as_bytes())).await
    }

    /// Records a wrong 2FA code. It counts against the IP address like a wrong password, except that a later correct
    /// password does not clear it.
    pub fn count_wrong_code(&self, host: &str, username: &str, address: IpAddr) {
        self.count_guess(LoginKind::Console, address, host, &format!("{username}\0code"));
    }

    /// Counts a rejected registration (XEP-0077) against the IP address like a wrong password, because the response may
    /// reveal that a name is taken.
    pub(crate) fn count_rejected_registration(&self, host: &str, username: &str, address: IpAddr) {
        self.count_guess(LoginKind::Xmpp, address, host, &format!("{username}\0registration"));
    }

    /// Rate-limits log lines about over-quota registrations from `address`. Returns `true` if this one should be
    /// logged.
    pub(crate) fn should_log_rejection(&self, address: IpAddr) -> bool {
        let attempt = Attempt {
            source: LoginSource::new(LoginKind::Xmpp, address),
            target: self.inner.lockout.target("", "\0registration"),
        };
        self.inner.lockout.should_log(attempt, self.inner.clock.now())
    }

    /// Starts a token-based exchange (SASL2 with `<fast/>`).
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
            Some(_) => self.inner.offered_token_mechanisms(connection),
            None => self.inner.offered_mechanisms(connection),
        };
        // An unoffered mechanism name is arbitrary client input, so it must not be used as a metric label.
        let Some(mechanism) = mechanism.parse().ok().filter(|mechanism| offered.contains(mechanism)) else {
            count_failure(FailureCondition::InvalidMechanism);
            connection
                .notes
                .fail_with(LoginFailure::UnsupportedMechanism, mechanism);
            let report = self.inner.report_unoffered_mechanism(connection, mechanism, initial);
            charge_to_ip(connection.address, Box::pin(report)).await;
            return Failure::new(FailureCondition::InvalidMechanism, "this mechanism was not offered").into();
        };
        let exchange = Exchange::new(Arc::clone(&self.inner), connection.clone(), mechanism, offered, token);
        match initial {
            Some(message) => Box::new(exchange).respond(message).await,
            // XEP-0175 §3: ANONYMOUS needs no data from the client.
            None if mechanism == Mechanism::Anonymous => Box::new(exchange).respond(&[]).await,
            // RFC 4422 §5: without an initial response, an empty challenge asks the client for its first message.
            None => Step::Challenge(Vec::new(), Box::new(exchange)),
        }
    }

    /// Returns `true` if `address` has failed logins of this kind against too many accounts.
    #[must_use]
    pub fn is_address_blocked(&self, kind: LoginKind, address: IpAddr) -> bool {
        let now = self.inner.clock.now();
        let settings = self.inner.settings.load();
        self.inner
            .lockout
            .is_address_blocked(LoginSource::new(kind, address), now, &settings)
    }

    /// Records a wrong secret other than an account password, such as an unknown token. Each distinct secret counts as
    /// a failed login to a nonexistent account.
    pub fn count_wrong_secret(&self, kind: LoginKind, address: IpAddr, secret: &str) {
        self.count_guess(kind, address, "", secret);
    }

    fn count_guess(&self, kind: LoginKind, address: IpAddr, host: &str, name: &str) {
        let inner = &self.inner;
        let attempt = Attempt {
            source: LoginSource::new(kind, address),
            target: inner.lockout.target(host, name),
        };
        let now = inner.clock.now();
        let settings = inner.settings.load();
        let crossed = inner
            .lockout
            .record_failure(attempt, None, Guess::Secret(name), now, &settings);
        if crossed.is_address_blocked {
            tracing::warn!(target: "auth", %address, ?kind, "too many invalid secrets; IP address blocked temporarily");
        }
    }
}

impl Inner {
    fn offered_mechanisms(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        let settings = self.settings.load();
        let can_bind = !connection.channel_binding_types().is_empty();
        let backends = self.backend_requirements(&connection.host);
        let requirements = backends.unwrap_or_default();
        let may_send_password = connection.encrypted || connection.allows_plaintext;
        let is_sha_1_only = settings.scram_sha_1_hosts.contains(&connection.host);
        let has_keys = |hash| match hash {
            Hash::Sha1 => settings.scram_sha_1 || is_sha_1_only,
            Hash::Sha256 => !is_sha_1_only,
        };
        let is_offered = |mechanism: &Mechanism| match *mechanism {
            // A backend may need the plaintext password, which only PLAIN sends, and clients prefer SCRAM if offered.
            Mechanism::Scram { hash, plus } => !requirements.needs_plaintext && has_keys(hash) && (!plus || can_bind),
            Mechanism::External => settings.external && !certificate::accounts(connection, &settings).is_empty(),
            Mechanism::Plain => (settings.plain || backends.is_some()) && may_send_password,
            Mechanism::OAuthBearer => requirements.accepts_tokens && connection.encrypted,
            Mechanism::Anonymous => settings.anonymous_hosts.contains(&connection.host),
            Mechanism::HashedToken(_) => false,
        };
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    fn offered_token_mechanisms(&self, connection: &ConnectionInfo) -> Vec<Mechanism> {
        let has_pepper = self.token_pepper.as_ref().is_some_and(|pepper| pepper.is_available());
        if !has_pepper || !self.settings.load().fast || !connection.encrypted {
            return Vec::new();
        }
        let channel = connection.channel();
        let is_offered = |mechanism: &Mechanism| match *mechanism {
            Mechanism::HashedToken(Some(binding)) => channel.data(binding).is_some(),
            Mechanism::HashedToken(None) => true,
            _ => false,
        };
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    }

    pub(crate) fn is_disabled(&self, domain: &str) -> bool {
        self.disabled_hosts.read().contains(domain)
    }

    /// Returns the host ID for `domain`, or `None` if it is not a local host.
    pub(crate) async fn host_id(&self, domain: &str) -> Result<Option<HostId>, StorageError> {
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

/// Returns the SASL failure for a blocked IP address.
pub(crate) fn address_blocked() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "too many failed logins from this IP address; try again in an hour",
    )
}

/// Logs a database error and returns a temporary SASL failure for the client.
pub(crate) fn database_unavailable(error: &StorageError) -> Failure {
    tracing::error!(target: "auth", %error, "failed to read or update accounts");
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the account database is unavailable; try again later",
    )
}

pub(crate) fn count_failure(condition: FailureCondition) {
    base::metrics::AUTH_FAILURES.with(condition.as_str()).increment();
}

pub(crate) fn count_success(mechanism: &'static str) {
    base::metrics::AUTH_SUCCESSES.with(mechanism).increment();
}
