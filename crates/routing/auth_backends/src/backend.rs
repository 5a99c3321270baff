//! A configured authentication backend.
//!
//! `Backend` wraps an `AuthBackend` implementation, such as LDAP or SQL, and adds what they all need: mapping between
//! usernames and JIDs, timeouts, concurrency limits and outage tracking.

use std::{any::Any, net::IpAddr, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use async_trait::async_trait;
use base::{
    limits::{Bound, Budget, Limit, Permit, Unit},
    settings::{Check, DAY, Properties, SHORT},
};
use futures_util::FutureExt;
use i18n::{StaticText, Text, text};
use parking_lot::Mutex;
use protocol::{Jid, jid::escaping};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::time::{Instant, timeout};
use transport::http_client::TlsSource;

use crate::{
    AuthBackend, BackendConfig, BackendError, Kind, LookupResult,
    issuer::Issuer,
    kinds::{ConnectOptions, jwt::Jwt, oidc::Provider},
};

/// Maximum number of concurrent requests to one backend.
const MAX_REQUESTS: usize = 16;
/// Maximum concurrent password checks. The remaining slots are kept for syncs, which unauthenticated clients must not
/// be able to stall.
const MAX_PASSWORD_CHECKS: usize = 12;
/// Maximum concurrent password checks per client network.
const MAX_PASSWORD_CHECKS_PER_NETWORK: usize = 4;
/// Maximum concurrent requests of any kind per client network, including lookups of unknown names.
const MAX_REQUESTS_PER_NETWORK: usize = 12;

pub(crate) const REQUESTS: Limit = Limit {
    name: "source_requests",
    subject: "Concurrent requests to an authentication backend",
    unit: Unit::Count,
    bounds: &[
        ("backend", Bound::Fixed(MAX_REQUESTS)),
        ("backend and IP address", Bound::Fixed(MAX_REQUESTS_PER_NETWORK)),
    ],
    when_exceeded: "Further requests wait, and IP addresses are served round-robin. After the backend's timeout, the login \
         fails with a temporary error.",
};

pub(crate) const PASSWORD_CHECKS: Limit = Limit {
    name: "source_password_checks",
    subject: "Concurrent password checks against an authentication backend",
    unit: Unit::Count,
    bounds: &[
        ("backend", Bound::Fixed(MAX_PASSWORD_CHECKS)),
        ("backend and IP address", Bound::Fixed(MAX_PASSWORD_CHECKS_PER_NETWORK)),
    ],
    when_exceeded: "Further checks wait. After the backend's timeout, the login fails with a temporary error.",
};

/// Maximum time a login waits for a backend that does not manage its account.
const BEST_EFFORT_TIMEOUT: Duration = Duration::from_millis(200);
/// How long best-effort lookups skip a backend after it has timed out.
const SLOW_BACKOFF: Duration = Duration::from_secs(30);
/// How long the system's trusted CAs are cached.
const TLS_CACHE_TTL: Duration = Duration::from_secs(600);

/// Settings common to all backends.
#[derive(Properties)]
#[effects(none)]
pub(crate) struct CommonSettings {
    /// For example, with corp.example in this list, kim@corp.example gets the account kim. The host's own domain is
    /// always removed.
    #[property("strip_domains", "Domains to strip from names", list = DOMAINS)]
    #[effects(PersistentAccess, FullControl, Outbound)]
    strip_domains: Vec<String>,
    /// Allows this backend's users to have reserved and lookalike names, and links them to existing accounts even if
    /// the spelling or domain of the name differs. Leave this disabled if users can choose their own names.
    #[property("trust_names", "Administrators assign all names")]
    #[effects(PersistentAccess, FullControl)]
    pub(crate) trusts_names: bool,
    /// Each sync imports users, profiles and groups, and closes the sessions of users who have left.
    #[property("sync_interval_secs", "Sync interval", range = 10..=DAY)]
    #[default(Duration::from_mins(15))]
    pub(crate) sync_interval: Duration,
    /// Members of a new group from this backend appear in each other's rosters, unless the group has more than 1,000
    /// members. You can change this for each group on its page.
    #[property("share_groups", "Show new groups in rosters")]
    #[effects(none)]
    #[default(true)]
    pub(crate) shares_groups: bool,
    /// If the backend does not respond within this time, the login fails with a temporary error.
    #[property("timeout_secs", "Response timeout", range = 1..=15)]
    #[default(Duration::from_secs(8))]
    timeout: Duration,
    /// Required if the backend's certificate is issued by a private CA. If empty, the system's trusted CAs are used.
    /// For a database, specify the CA in its URL.
    #[property("trusted_cas", "Trusted CAs", text = CA_CERTIFICATES, lines)]
    #[effects(PersistentAccess, FullControl, Outbound)]
    trusted_cas: String,
}

const CA_CERTIFICATES: Check = Check {
    allowed: StaticText("one or more certificates in PEM format"),
    is_allowed: |text| text.is_empty() || (!text.contains("PRIVATE KEY") && tls_config_from_pem(text).is_some()),
};

const DOMAINS: Check = Check {
    allowed: StaticText("ASCII domain names of up to 200 characters"),
    ..SHORT
};

pub(crate) struct Backend {
    pub(crate) config: BackendConfig,
    pub(crate) common: CommonSettings,
    /// Whether the backend looks up users by name and verifies their passwords, as opposed to verifying tokens.
    pub(crate) checks_passwords: bool,
    pub(crate) inner: Box<dyn AuthBackend>,
    /// Limits concurrent requests, in total and per client network. The key is `None` for background work.
    request_slots: Budget<Option<IpAddr>>,
    password_check_slots: Budget<Option<IpAddr>>,
    /// The latest error and the number of consecutive failures, or `None` while the backend is healthy.
    outage: Mutex<Option<(Text, u64)>>,
    /// When `find_best_effort` may query this backend again after a timeout.
    slow_until: Mutex<Option<Instant>>,
}

/// Placeholder for local accounts, whose passwords are verified by the `auth` crate.
struct LocalBackend;

impl AuthBackend for LocalBackend {}

/// Placeholder for a backend with invalid settings. Every lookup fails, so that no other backend can take over its
/// accounts.
struct MisconfiguredBackend(Text);

#[async_trait]
impl AuthBackend for MisconfiguredBackend {
    async fn find(&self, _: &str, _: Option<&str>) -> Result<LookupResult, BackendError> {
        Err(self.0.clone().into())
    }
}

impl Backend {
    pub(crate) fn open(config: &BackendConfig, tls: &TlsSource) -> Result<Self, Text> {
        if config.is_local() {
            return Ok(Self::new(
                config,
                CommonSettings::default(),
                false,
                Box::new(LocalBackend),
            ));
        }
        let kind = Kind::from_name(&config.kind)?;
        let values = config.values(kind)?;
        let common: CommonSettings = values.read();
        let tls: TlsSource = match tls_config_from_pem(&common.trusted_cas) {
            Some(custom) => Arc::new(move || Ok(Arc::clone(&custom))),
            None => cache_tls_config(Arc::clone(tls)),
        };
        let inner = (kind.open)(
            &values,
            ConnectOptions {
                tls,
                timeout: common.timeout,
            },
        )?;
        Ok(Self::new(config, common, kind.checks_passwords, inner))
    }

    pub(crate) fn misconfigured(config: &BackendConfig, reason: Text) -> Self {
        let checks_passwords = Kind::from_name(&config.kind).map_or(true, |kind| kind.checks_passwords);
        Self::new(
            config,
            CommonSettings::default(),
            checks_passwords,
            Box::new(MisconfiguredBackend(reason)),
        )
    }

    pub(crate) fn new(
        config: &BackendConfig,
        common: CommonSettings,
        checks_passwords: bool,
        inner: Box<dyn AuthBackend>,
    ) -> Self {
        Self {
            config: config.clone(),
            common,
            checks_passwords,
            inner,
            request_slots: Budget::new(&REQUESTS, MAX_REQUESTS, MAX_REQUESTS_PER_NETWORK),
            password_check_slots: Budget::new(&PASSWORD_CHECKS, MAX_PASSWORD_CHECKS, MAX_PASSWORD_CHECKS_PER_NETWORK),
            outage: Mutex::default(),
            slow_until: Mutex::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.config.name
    }

    pub(crate) fn host(&self) -> &str {
        &self.config.host
    }

    /// Returns the OpenID provider, if this is an OpenID Connect backend.
    pub(crate) fn provider(&self) -> Option<&Provider> {
        (&*self.inner as &dyn Any).downcast_ref()
    }

    fn jwt(&self) -> Option<&Jwt> {
        (&*self.inner as &dyn Any).downcast_ref()
    }

    /// Returns the token issuer, if this is a JWT or OpenID Connect backend.
    pub(crate) fn issuer(&self) -> Option<&Issuer> {
        self.jwt()
            .map(|jwt| &jwt.issuer)
            .or(self.provider().map(|provider| &provider.issuer))
    }

    /// Returns the backend's issuer if bearer token login is enabled.
    pub(crate) fn bearer_token_issuer(&self) -> Option<&Issuer> {
        self.issuer().filter(|issuer| !issuer.audience.is_empty())
    }

    /// Returns whether clients have to send the password or token itself, which rules out SCRAM.
    pub(crate) fn needs_plaintext(&self) -> bool {
        self.checks_passwords || self.jwt().is_some_and(|jwt| jwt.hides_scram)
    }

    /// Maps a backend username to a JID, stripping configured domains and applying XEP-0106 escaping.
    pub(crate) fn jid_for(&self, name: &str) -> Result<Jid, Text> {
        let is_stripped = |domain: &str| {
            self.domains_to_strip()
                .any(|candidate| candidate.eq_ignore_ascii_case(domain))
        };
        let name = name
            .rsplit_once('@')
            .filter(|(_, domain)| is_stripped(domain))
            .map_or(name, |(name, _)| name);
        let jid = Jid::from_parts(Some(&escaping::escape(name)), self.host(), None).ok();
        // XEP-0106 §4.1 forbids leading and trailing spaces, which databases would ignore.
        match jid {
            Some(jid) if name.trim() == name => Ok(jid),
            _ => Err(text!("the name cannot be used in a chat address")),
        }
    }

    fn domains_to_strip(&self) -> impl Iterator<Item = &str> {
        self.common
            .strip_domains
            .iter()
            .map(String::as_str)
            .chain([self.host()])
    }

    /// Looks up the user for `jid` and verifies `password`, if given. `known_name` is their backend username, or empty
    /// if it is unknown.
    pub(crate) async fn find(
        &self,
        jid: &Jid,
        known_name: &str,
        password: Option<&str>,
    ) -> Result<LookupResult, BackendError> {
        // LDAP servers accept an empty password for any user as an unauthenticated bind (RFC 4513 §5.1.2).
        if password.is_some_and(|password| password.is_empty() || password.len() > protocol::sasl::PASSWORD_MAX_BYTES) {
            return Ok(LookupResult::WrongPassword);
        }

        let maps_to_jid = |name: &str| self.jid_for(name).is_ok_and(|mapped_jid| mapped_jid == *jid);
        let unescaped = escaping::unescape(jid.local().unwrap_or_default());
        // If the username is unknown, try each name that maps to the JID: the localpart alone, then with each domain.
        let mut names = vec![known_name.to_owned()];
        if !maps_to_jid(known_name) {
            names = [unescaped.clone()]
                .into_iter()
                .chain(self.domains_to_strip().map(|domain| format!("{unescaped}@{domain}")))
                .collect();
            names.retain(|name| maps_to_jid(name));
        }

        for name in names {
            match self.request(self.inner.find(&name, password)).await? {
                LookupResult::Unknown => {}
                LookupResult::Accepted(user) if !maps_to_jid(&user.name) => {}
                response => return Ok(response),
            }
        }
        Ok(LookupResult::Unknown)
    }

    /// Like [`Self::find`], but subject to the password check quota for the client at `client_ip`.
    pub(crate) async fn check_password(
        &self,
        jid: &Jid,
        known_name: &str,
        password: &str,
        client_ip: IpAddr,
    ) -> Result<LookupResult, BackendError> {
        let _slot = self
            .acquire_slot(&self.password_check_slots, Some(transport::client_network(client_ip)))
            .await?;
        self.find(jid, known_name, Some(password)).await
    }

    /// Returns whether this backend has a user for `jid`. No password is sent.
    pub(crate) async fn has_user(&self, jid: &Jid) -> Result<bool, BackendError> {
        match self.find(jid, "", None).await {
            // The entry is unusable, but the name is still taken.
            Err(BackendError::UserSpecific(_)) => Ok(true),
            response => Ok(response? != LookupResult::Unknown),
        }
    }

    /// Checks whether this backend also has a user for an account that another backend manages, in which case it may
    /// start managing the account.
    ///
    /// This runs during a login that does not depend on this backend, so it uses a short timeout and returns `None` on
    /// any failure. The next sync finds any users that were missed.
    pub(crate) async fn find_best_effort(&self, jid: &Jid) -> Option<LookupResult> {
        if self.slow_until.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let response = timeout(BEST_EFFORT_TIMEOUT, self.find(jid, "", None)).await;
        if response.is_err() {
            *self.slow_until.lock() = Some(Instant::now() + SLOW_BACKOFF);
        }
        response.ok()?.ok()
    }

    /// Runs a request under the concurrency limit and timeout, and updates the outage state.
    pub(crate) async fn request<T>(
        &self,
        work: impl Future<Output = Result<T, BackendError>>,
    ) -> Result<T, BackendError> {
        let _slot = self
            .acquire_slot(&self.request_slots, base::limits::current_client())
            .await?;
        let result = with_timeout_and_panic_guard(self.common.timeout, work).await;
        self.record_result(result.as_ref().err());
        result
    }

    /// Waits for a slot within the client's quota. A timeout here does not count as a backend outage.
    async fn acquire_slot(
        &self,
        queue: &Budget<Option<IpAddr>>,
        client: Option<IpAddr>,
    ) -> Result<Permit<Option<IpAddr>>, BackendError> {
        let slot = timeout(self.common.timeout, queue.acquire(client, 1)).await;
        slot.map_err(|_| BackendError::Failed(text!("too many logins are waiting for the backend")))
    }

    /// Updates the outage state. Logs the start and end of an outage, and its 10th failure, 100th failure and so on.
    pub(crate) fn record_result(&self, error: Option<&BackendError>) {
        let host = self.host();
        let name = self.name();
        let mut outage = self.outage.lock();
        let previous_failures = outage.take().map_or(0, |(_, failures)| failures);
        if let Some(BackendError::Failed(error)) = error {
            let failures = previous_failures + 1;
            *outage = Some((error.clone(), failures));
            if failures == 10_u64.pow(failures.ilog10()) {
                tracing::warn!(target: "sources", host, source = name, %error, failures, "authentication backend is not responding");
            }
        } else if previous_failures > 0 {
            tracing::info!(target: "sources", host, source = name, failures = previous_failures, "authentication backend has recovered");
        }
    }

    /// Returns the latest error if the backend is currently unavailable from this node.
    pub(crate) fn outage(&self) -> Option<Text> {
        self.outage.lock().as_ref().map(|(reason, _)| reason.clone())
    }
}

/// Runs a request with a timeout. Panics become errors, since client libraries panic on some responses.
pub(crate) async fn with_timeout_and_panic_guard<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, BackendError>>,
) -> Result<T, BackendError> {
    match timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(Err(BackendError::Failed(reason)))) if reason.to_string().contains("UnknownIssuer") => Err(text!(
            "{reason}; if the certificate is issued by a private CA, add that CA to the trusted CAs (setting: trusted_cas)"
        )
        .into()),
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(text!("failed to parse the response").into()),
        Err(_) => Err(timeout_error(limit).into()),
    }
}

pub(crate) fn timeout_error(limit: Duration) -> Text {
    text!("no response within {secs} s", secs = limit.as_secs())
}

/// Builds a TLS configuration that trusts only the CAs in `pem`. Returns `None` if there are none or one is invalid.
fn tls_config_from_pem(pem: &str) -> Option<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.ok()?).ok()?;
    }
    if roots.is_empty() {
        return None;
    }
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Some(Arc::new(config))
}

/// Caches a TLS configuration, because loading the system's CAs is too slow to do for every connection.
fn cache_tls_config(read: TlsSource) -> TlsSource {
    let last: Mutex<Option<(Instant, Arc<ClientConfig>)>> = Mutex::default();
    Arc::new(move || {
        let mut last = last.lock();
        match &*last {
            Some((read_at, tls)) if read_at.elapsed() < TLS_CACHE_TTL => Ok(Arc::clone(tls)),
            _ => Ok(Arc::clone(&last.insert((Instant::now(), read()?)).1)),
        }
    })
}
