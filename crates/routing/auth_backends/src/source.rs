//! One source in use. It adds what all kinds need: names, limits, and the record of outages.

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
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::time::{Instant, timeout};
use transport::http_client::TlsSource;

use crate::{
    AccountSource, Answer, Kind, SourceConfig, SourceError,
    issuer::Issuer,
    kinds::{Network, jwt::Jwt, oidc::Provider},
};

const REQUESTS_MAX: usize = 16;
/// Requests with a password. The others are for comparisons, which strangers must not be able to hold up.
const PASSWORDS_MAX: usize = 12;
/// Requests with a password from one network.
const PASSWORDS_OF_NETWORK_MAX: usize = 4;
/// Requests of any kind from one network, including lookups of unknown names.
const REQUESTS_OF_NETWORK_MAX: usize = 12;

pub(crate) const REQUESTS: Limit = Limit {
    name: "source_requests",
    subject: "Requests to a source of accounts at the same time",
    unit: Unit::Count,
    bounds: &[
        ("source", Bound::Fixed(REQUESTS_MAX)),
        ("source and IP address", Bound::Fixed(REQUESTS_OF_NETWORK_MAX)),
    ],
    excess: "They wait, and addresses take turns. After the timeout of the source, the login gets a temporary error.",
};

pub(crate) const PASSWORDS: Limit = Limit {
    name: "source_password_checks",
    subject: "Concurrent password checks at a source of accounts",
    unit: Unit::Count,
    bounds: &[
        ("source", Bound::Fixed(PASSWORDS_MAX)),
        ("source and IP address", Bound::Fixed(PASSWORDS_OF_NETWORK_MAX)),
    ],
    excess: "They wait. After the timeout of the source, the login gets a temporary error.",
};

/// Time for which a login waits for a source that does not have its account.
const COURTESY_TIMEOUT: Duration = Duration::from_millis(200);
/// Time for which such logins pass over a source that was too slow.
const SLOW_FOR: Duration = Duration::from_secs(30);
/// Time after which the trusted authorities are read again.
const TLS_AGE_MAX: Duration = Duration::from_secs(600);

/// Settings of every source.
#[derive(Properties)]
#[effects(none)]
pub(crate) struct CommonSettings {
    /// For example, with corp.example in this list, kim@corp.example gets the account kim. The host's own domain is
    /// always removed.
    #[property("strip_domains", "Domains to remove from names", list = SHORT)]
    #[effects(LastingAccess, FullControl, Outbound)]
    cut_domains: Vec<String>,
    /// Allows reserved and look-alike names, and links existing accounts even if the spelling or domain differs. Leave
    /// this off if users can choose their own names.
    #[property("trust_names", "Administrators assign all names")]
    #[effects(LastingAccess, FullControl)]
    pub(crate) trusts_names: bool,
    /// Each comparison imports people, profiles and groups, and ends the sessions of people who have left.
    #[property("sync_interval_secs", "Time between two comparisons", range = 10..=DAY)]
    #[default(Duration::from_mins(15))]
    pub(crate) refresh_interval: Duration,
    /// Members of a new group from this source see each other in their rosters. Groups with more than 1,000 members are
    /// never shown. You can change this for each group on its page.
    #[property("share_groups", "Show new groups in rosters")]
    #[effects(none)]
    #[default(true)]
    pub(crate) shares_groups: bool,
    /// After this time, the login fails with a temporary error.
    #[property("timeout_secs", "Response timeout", range = 1..=15)]
    #[default(Duration::from_secs(8))]
    timeout: Duration,
    /// Needed if the source's certificate is from a private certificate authority. Empty: the authorities that this
    /// machine trusts. For a database, specify the authority in its address.
    #[property("trusted_cas", "Trusted certificate authorities", text = AUTHORITIES, lines)]
    #[effects(LastingAccess, FullControl, Outbound)]
    authorities: String,
}

const AUTHORITIES: Check = Check {
    allowed: StaticText("certificates in PEM format"),
    is_allowed: |text| text.is_empty() || (!text.contains("PRIVATE KEY") && trusting(text).is_some()),
};

pub(crate) struct Source {
    pub(crate) config: SourceConfig,
    pub(crate) common: CommonSettings,
    pub(crate) checks_passwords: bool,
    pub(crate) inner: Box<dyn AccountSource>,
    requests: Budget<Option<IpAddr>>,
    passwords: Budget<Option<IpAddr>>,
    /// The reason why the last request has failed, and the number of failures in a row.
    outage: Mutex<Option<(Text, u64)>>,
    slow_until: Mutex<Option<Instant>>,
}

/// Hearth's own accounts. The crate `auth` checks their passwords.
struct Local;

impl AccountSource for Local {}

/// A source whose settings cannot be used. Its people get no answer: no other source may take their names.
struct Unusable(Text);

#[async_trait]
impl AccountSource for Unusable {
    async fn find(&self, _: &str, _: Option<&str>) -> Result<Answer, SourceError> {
        Err(self.0.clone().into())
    }
}

impl Source {
    pub(crate) fn open(config: &SourceConfig, tls: &TlsSource) -> Result<Self, Text> {
        if config.is_local() {
            return Ok(Self::new(config, CommonSettings::default(), false, Box::new(Local)));
        }
        let kind = Kind::named(&config.kind)?;
        let values = config.values(kind)?;
        let common: CommonSettings = values.read();
        let tls: TlsSource = match trusting(&common.authorities) {
            Some(own) => Arc::new(move || Ok(Arc::clone(&own))),
            None => cached(Arc::clone(tls)),
        };
        let inner = (kind.open)(
            &values,
            Network {
                tls,
                timeout: common.timeout,
            },
        )?;
        Ok(Self::new(config, common, kind.checks_passwords, inner))
    }

    pub(crate) fn unusable(config: &SourceConfig, why: Text) -> Self {
        let checks_passwords = Kind::named(&config.kind).map_or(true, |kind| kind.checks_passwords);
        Self::new(
            config,
            CommonSettings::default(),
            checks_passwords,
            Box::new(Unusable(why)),
        )
    }

    pub(crate) fn new(
        config: &SourceConfig,
        common: CommonSettings,
        checks_passwords: bool,
        inner: Box<dyn AccountSource>,
    ) -> Self {
        Self {
            config: config.clone(),
            common,
            checks_passwords,
            inner,
            requests: Budget::new(&REQUESTS, REQUESTS_MAX, REQUESTS_OF_NETWORK_MAX),
            passwords: Budget::new(&PASSWORDS, PASSWORDS_MAX, PASSWORDS_OF_NETWORK_MAX),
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

    pub(crate) fn provider(&self) -> Option<&Provider> {
        (&*self.inner as &dyn Any).downcast_ref()
    }

    fn jwt(&self) -> Option<&Jwt> {
        (&*self.inner as &dyn Any).downcast_ref()
    }

    pub(crate) fn issuer(&self) -> Option<&Issuer> {
        self.jwt().map(|it| &it.issuer).or(self.provider().map(|it| &it.issuer))
    }

    /// Its issuer, if clients may log in with tokens.
    pub(crate) fn token_issuer(&self) -> Option<&Issuer> {
        self.issuer().filter(|issuer| !issuer.audience.is_empty())
    }

    pub(crate) fn sees_passwords(&self) -> bool {
        self.checks_passwords || self.jwt().is_some_and(|jwt| jwt.hides_scram)
    }

    /// The address for a name of this source (XEP-0106).
    pub(crate) fn address_of(&self, name: &str) -> Result<Jid, Text> {
        let is_cut = |domain: &str| self.domains().any(|own| own.eq_ignore_ascii_case(domain));
        let name = name
            .rsplit_once('@')
            .filter(|(_, domain)| is_cut(domain))
            .map_or(name, |(name, _)| name);
        let jid = Jid::from_parts(Some(&escaping::escape(name)), self.host(), None).ok();
        // XEP-0106 §4.1: no space at either end. Databases would ignore it.
        jid.filter(|_| name.trim() == name)
            .ok_or_else(|| text!("the name cannot be used in a chat address"))
    }

    fn domains(&self) -> impl Iterator<Item = &str> {
        self.common.cut_domains.iter().map(String::as_str).chain([self.host()])
    }

    /// Asks about an address. `known_name` is the name of its person in this source; empty if that is not known.
    pub(crate) async fn find(
        &self,
        jid: &Jid,
        known_name: &str,
        password: Option<&str>,
    ) -> Result<Answer, SourceError> {
        // An LDAP server accepts an empty password for everybody (RFC 4513 §5.1.2).
        if password.is_some_and(|password| password.is_empty() || password.len() > protocol::sasl::PASSWORD_MAX_BYTES) {
            return Ok(Answer::Wrong);
        }
        let is_meant = |name: &str| self.address_of(name).is_ok_and(|address| address == *jid);
        let plain = escaping::unescape(jid.local().unwrap_or_default());
        let mut names = vec![known_name.to_owned()];
        if !is_meant(known_name) {
            names = [plain.clone()]
                .into_iter()
                .chain(self.domains().map(|domain| format!("{plain}@{domain}")))
                .collect();
            names.retain(|name| is_meant(name));
        }
        for name in names {
            match self.request(self.inner.find(&name, password)).await? {
                Answer::Unknown => {}
                Answer::Accepted(person) if !is_meant(&person.name) => {}
                answer => return Ok(answer),
            }
        }
        Ok(Answer::Unknown)
    }

    /// [`Self::find`] for a client at `from`.
    pub(crate) async fn check_password(
        &self,
        jid: &Jid,
        known_name: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Answer, SourceError> {
        let _turn = self
            .turn(&self.passwords, Some(transport::client_network(from)))
            .await?;
        self.find(jid, known_name, Some(password)).await
    }

    /// Whether this source has an address. It is not given a password.
    pub(crate) async fn knows(&self, jid: &Jid) -> Result<bool, SourceError> {
        match self.find(jid, "", None).await {
            Err(SourceError::Entry(_)) => Ok(true),
            answer => Ok(answer? != Answer::Unknown),
        }
    }

    /// Looks up the address of another source's account, whose login must not wait. The comparison finds what this misses.
    pub(crate) async fn find_at_once(&self, jid: &Jid) -> Option<Answer> {
        if self.slow_until.lock().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let answer = timeout(COURTESY_TIMEOUT, self.find(jid, "", None)).await;
        if answer.is_err() {
            *self.slow_until.lock() = Some(Instant::now() + SLOW_FOR);
        }
        answer.ok()?.ok()
    }

    /// Runs a request within the limits, and notes whether the source answers.
    pub(crate) async fn request<T>(
        &self,
        work: impl Future<Output = Result<T, SourceError>>,
    ) -> Result<T, SourceError> {
        let _turn = self.turn(&self.requests, base::limits::current_client()).await?;
        let result = guarded(self.common.timeout, work).await;
        self.note(result.as_ref().err());
        result
    }

    /// Waits for a slot within the client's share. A timeout here is not recorded as an outage of the source.
    async fn turn(
        &self,
        queue: &Budget<Option<IpAddr>>,
        client: Option<IpAddr>,
    ) -> Result<Permit<Option<IpAddr>>, SourceError> {
        let turn = timeout(self.common.timeout, queue.take(client, 1)).await;
        turn.map_err(|_| SourceError::Failed(text!("too many logins are waiting for the source")))
    }

    /// Logs the start and the end of an outage, and the 10th, 100th and so on of its failures.
    pub(crate) fn note(&self, error: Option<&SourceError>) {
        let (host, source, mut outage) = (self.host(), self.name(), self.outage.lock());
        let before = outage.take().map_or(0, |(_, failures)| failures);
        if let Some(SourceError::Failed(error)) = error {
            let failures = before + 1;
            *outage = Some((error.clone(), failures));
            if failures == 10_u64.pow(failures.ilog10()) {
                tracing::warn!(target: "sources", host, source, %error, failures, "a source of accounts does not answer");
            }
        } else if before > 0 {
            tracing::info!(target: "sources", host, source, failures = before, "a source of accounts answers again");
        }
    }

    /// The reason why the source does not answer this server now.
    pub(crate) fn outage(&self) -> Option<Text> {
        self.outage.lock().as_ref().map(|(why, _)| why.clone())
    }
}

/// Limits the time of a request. Libraries panic at some answers; that is an error, too.
pub(crate) async fn guarded<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, SourceError>>,
) -> Result<T, SourceError> {
    match timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(Err(SourceError::Failed(why)))) if why.to_string().contains("UnknownIssuer") => {
            Err(text!("{why}; if the certificate is from a private authority, add it to the trusted certificate authorities (setting: authorities)").into())
        }
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(text!("the response cannot be read").into()),
        Err(_) => Err(too_slow(limit).into()),
    }
}

pub(crate) fn too_slow(limit: Duration) -> Text {
    text!("no response within {secs} s", secs = limit.as_secs())
}

/// TLS settings that trust only these authorities. `None` if there are none.
fn trusting(pem: &str) -> Option<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.ok()?).ok()?;
    }
    (!roots.is_empty()).then(|| {
        Arc::new(
            ClientConfig::builder()
                .with_root_certificates(roots)
                .with_no_client_auth(),
        )
    })
}

/// Reading the authorities of this machine takes too long for each connection.
fn cached(read: TlsSource) -> TlsSource {
    let last: Mutex<Option<(Instant, Arc<ClientConfig>)>> = Mutex::default();
    Arc::new(move || {
        let mut last = last.lock();
        match &*last {
            Some((read_at, tls)) if read_at.elapsed() < TLS_AGE_MAX => Ok(Arc::clone(tls)),
            _ => Ok(Arc::clone(&last.insert((Instant::now(), read()?)).1)),
        }
    })
}
