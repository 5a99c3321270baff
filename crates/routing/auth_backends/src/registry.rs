//! The backend chain for each host, and the precedence rules that decide which backend owns a name.

use std::{
    collections::BTreeMap,
    path::{self, PathBuf},
    sync::{Arc, OnceLock, Weak},
};

use arc_swap::ArcSwap;
use base::limits::KeyedRate;
use cluster::secrets::Sealing;
use i18n::{Text, text};
use protocol::Jid;
use router::Router;
use storage::{Account, AccountId, ForeignDatabase, HostId, Login, SourceLink, Storage};
use tokio::sync::{RwLock, Semaphore};
use transport::http_client::TlsSource;

use crate::{
    AccountSource, Kind, Settings, SourceConfig, SourceError, logins,
    source::{CommonSettings, Source},
};

/// The authentication backends configured for all hosts.
pub struct Sources {
    pub(crate) storage: Storage,
    pub(crate) sealing: Sealing,
    pub(crate) tls: TlsSource,
    /// This node's name, for the audit log.
    pub(crate) node: String,
    pub(crate) hosts: ArcSwap<BTreeMap<String, Arc<Order>>>,
    /// The rules for reserved and look-alike names.
    pub(crate) name_rules: ArcSwap<auth::Settings>,
    /// Rate limit on lookups for recipients without an account.
    pub(crate) lookup_rate: KeyedRate<String>,
    pub(crate) lookups: Semaphore,
    /// Read-locked from redeeming a refresh token until its replacement is stored. Refresh tokens are single-use, so
    /// canceling a sync in between would log the user out.
    pub(crate) refreshes: RwLock<()>,
    router: OnceLock<Weak<Router>>,
    sqlite_files: ArcSwap<Vec<PathBuf>>,
}

/// A host's backends, in order of precedence.
#[derive(Default)]
pub(crate) struct Order(pub(crate) Vec<Arc<Source>>);

/// The parts of an existing account that are relevant to backends.
#[derive(Clone)]
pub(crate) struct Existing {
    pub(crate) id: AccountId,
    pub(crate) link: SourceLink,
    has_keys: bool,
}

impl Sources {
    /// Creates an empty registry. `tls` supplies the CAs trusted for backend connections, and `node` is this node's
    /// name.
    #[must_use]
    pub fn new(storage: Storage, sealing: Sealing, tls: TlsSource, node: String) -> Arc<Self> {
        Arc::new(Self {
            storage,
            sealing,
            tls,
            node,
            hosts: ArcSwap::default(),
            name_rules: ArcSwap::default(),
            lookup_rate: KeyedRate::new(&logins::LOOKUPS),
            lookups: Semaphore::new(logins::LOOKUPS_AT_ONCE),
            refreshes: RwLock::default(),
            router: OnceLock::new(),
            sqlite_files: ArcSwap::default(),
        })
    }

    /// Attaches the router, so that account changes reach its sessions and it can look up unknown recipients.
    pub fn connect(self: &Arc<Self>, router: &Arc<Router>) {
        let _ = self.router.set(Arc::downgrade(router));
        router.accounts().use_sources(Arc::<Self>::clone(self));
    }

    /// Applies a new configuration. Unchanged backends keep their connections and cached keys.
    pub fn configure(&self, settings: &Settings) {
        let hosts = settings.by_host().into_iter();
        let hosts = hosts.map(|(host, configs)| (host, Arc::new(self.order_of(&configs))));
        self.hosts.store(Arc::new(hosts.collect()));
    }

    /// Applies these settings' rules for reserved and look-alike names to the accounts that backends create.
    pub fn set_name_rules(&self, settings: auth::Settings) {
        self.name_rules.store(Arc::new(settings));
    }

    /// Replaces the configuration with the given backends, followed by the host's local accounts. Intended for tests.
    pub fn configure_with(&self, host: &str, sources: Vec<(&str, Box<dyn AccountSource>)>) {
        let local = SourceConfig::local(host);
        let named = sources.into_iter().map(|(name, source)| {
            let config = SourceConfig {
                name: name.to_owned(),
                ..local.clone()
            };
            Arc::new(Source::new(&config, CommonSettings::default(), true, source))
        });
        let order = Order(named.chain(self.order_of(std::slice::from_ref(&local)).0).collect());
        self.hosts.store(Arc::new([(host.to_owned(), Arc::new(order))].into()));
    }

    /// Validates a backend's settings without connecting to it.
    ///
    /// # Errors
    /// Describes the first invalid or missing setting.
    pub fn check(&self, config: &SourceConfig) -> Result<(), Text> {
        Source::open(config, &self.tls).map(drop)
    }

    /// Sets the allowlist of SQLite files that backends may open, which is empty by default.
    pub fn allow_sqlite_files(&self, files: &[PathBuf]) {
        let files = files.iter().filter_map(|file| path::absolute(file).ok());
        self.sqlite_files.store(Arc::new(files.collect()));
    }

    /// Like [`Self::check`], but for a change to an existing backend. The backend may keep its current SQLite file,
    /// because 0.1.0 had no allowlist.
    ///
    /// # Errors
    /// Fails if a setting is invalid or missing, or names a new SQLite file that is not allowlisted.
    pub fn check_change(&self, before: &SourceConfig, after: &SourceConfig) -> Result<(), Text> {
        self.check(after)?;
        if before.settings.get("url") == after.settings.get("url") {
            return Ok(());
        }

        let values = after.values(Kind::named(&after.kind)?)?;
        let url = values.0.get("url").map(ToString::to_string).unwrap_or_default();
        if let Some(file) = ForeignDatabase::sqlite_file(&url)
            && !path::absolute(&file).is_ok_and(|file| self.sqlite_files.load().contains(&file))
        {
            return Err(text!(
                "add {file} to database.backend_files in hearth.toml, and restart the server",
                file = file.display()
            ));
        }
        Ok(())
    }

    /// Returns the latest error if the backend is currently unavailable from this node.
    #[must_use]
    pub fn outage(&self, host: &str, name: &str) -> Option<Text> {
        self.order(host).named(name)?.outage()
    }

    /// Returns whether `host` has a backend that supports lookups by name.
    #[must_use]
    pub fn can_look_up(&self, host: &str) -> bool {
        !self.order(host).with_passwords().is_empty()
    }

    /// Returns whether any of the host's password backends is currently unavailable from this node.
    #[must_use]
    pub fn has_outage(&self, host: &str) -> bool {
        self.order(host)
            .with_passwords()
            .iter()
            .any(|source| source.outage().is_some())
    }

    /// Builds a chain from `configs`, reusing open backends whose configuration is unchanged.
    pub(crate) fn order_of(&self, configs: &[SourceConfig]) -> Order {
        let open = |config: &SourceConfig| {
            let known = self
                .order(&config.host)
                .0
                .iter()
                .find(|known| known.config == *config)
                .cloned();
            known.unwrap_or_else(|| {
                Arc::new(Source::open(config, &self.tls).unwrap_or_else(|why| Source::unusable(config, why)))
            })
        };
        Order(configs.iter().map(open).collect())
    }

    pub(crate) fn order(&self, host: &str) -> Arc<Order> {
        self.hosts.load().get(host).cloned().unwrap_or_default()
    }

    /// Returns every non-local backend, paired with its host's chain.
    pub(crate) fn all(&self) -> Vec<(Arc<Order>, Arc<Source>)> {
        let hosts = self.hosts.load();
        let all = hosts
            .values()
            .flat_map(|order| order.0.iter().map(|source| (Arc::clone(order), Arc::clone(source))));
        all.filter(|(_, source)| !source.config.is_local()).collect()
    }

    /// Returns the router, or `None` if this process is not running a server.
    pub(crate) fn router(&self) -> Option<Arc<Router>> {
        self.router.get()?.upgrade()
    }

    pub(crate) async fn host_id(&self, host: &str) -> Result<HostId, SourceError> {
        let found = self.storage.hosts().find(host).await?;
        Ok(found.ok_or_else(|| text!("the host {host} does not exist"))?)
    }

    pub(crate) async fn account(&self, jid: &Jid) -> Result<Option<Account>, SourceError> {
        let host = self.host_id(jid.domain()).await?;
        Ok(self
            .storage
            .accounts()
            .find(host, jid.local().unwrap_or_default())
            .await?)
    }

    /// Fails with [`SourceError::Entry`] if a backend earlier in the chain owns `jid`.
    pub(crate) async fn require_claim(
        &self,
        order: &Order,
        source: &Source,
        jid: &Jid,
        account: Option<&Existing>,
    ) -> Result<(), SourceError> {
        let taken = |other: &Source| {
            SourceError::Entry(text!(
                "the name belongs to the backend {source}, which takes precedence",
                source = other.name()
            ))
        };
        match account.zip(order.holder(account)) {
            Some((_, holder)) if holder.name() == source.name() => return Ok(()),
            Some((_, holder)) if order.before(source).any(|it| it.name() == holder.name()) => {
                return Err(taken(holder));
            }
            _ => {}
        }
        for earlier in order.before(source).filter(|earlier| earlier.checks_passwords) {
            let answer = earlier.knows(jid).await;
            if answer.map_err(|_| {
                text!(
                    "new users cannot be added until the backend {source} responds",
                    source = earlier.name()
                )
            })? {
                return Err(taken(earlier));
            }
        }
        Ok(())
    }

    /// Returns whether an account has an administrator role, which protects it from adoption by a backend.
    ///
    /// Otherwise an attacker could gain the role by registering the same name in, say, a web shop's sign-up form.
    /// Administrators must also be able to log in to repair an unavailable backend.
    pub(crate) async fn is_protected(&self, account: Option<&Existing>) -> Result<bool, SourceError> {
        let Some(account) = account else {
            return Ok(false);
        };
        Ok(self.storage.administrators().role(account.id).await?.is_some())
    }
}

impl Order {
    pub(crate) fn named(&self, name: &str) -> Option<&Source> {
        self.0.iter().find(|source| source.name() == name).map(Arc::as_ref)
    }

    /// Returns the backend that manages an account. Any backend may claim an account that has neither a backend nor a
    /// password.
    pub(crate) fn holder(&self, account: Option<&Existing>) -> Option<&Source> {
        let account = account?;
        let linked = account.link.source.as_deref().and_then(|name| self.named(name));
        if linked.is_none() && account.has_keys {
        return self.named(SourceConfig::LOCAL);
        }
        linked
    }

    /// Returns whether an issuer may authenticate accounts from this account's backend (`linked_backends`).
    pub(crate) fn is_shared_with(&self, source: &Source, account: &Existing) -> bool {
        let both = source.issuer().zip(self.holder(Some(account)));
        both.is_some_and(|(issuer, holder)| issuer.settings.accounts_of.contains(&holder.config.name))
    }

    pub(crate) fn before(&self, source: &Source) -> std::slice::Iter<'_, Arc<Source>> {
        let position = self.0.iter().position(|other| other.name() == source.name());
        self.0[..position.unwrap_or_default()].iter()
    }

    /// Returns the backends that look up users by name and verify passwords.
    pub(crate) fn with_passwords(&self) -> Vec<&Source> {
        self.0
            .iter()
            .map(Arc::as_ref)
            .filter(|source| source.checks_passwords)
            .collect()
    }
}

impl Existing {
    pub(crate) fn belongs_to(&self, source: &Source) -> bool {
        self.link.source.as_deref() == Some(source.name())
    }
}

impl From<&Login> for Existing {
    fn from(login: &Login) -> Self {
        Self {
            id: login.account,
            link: login.link.clone(),
            has_keys: !login.credentials.is_empty(),
        }
    }
}

impl From<Account> for Existing {
    fn from(account: Account) -> Self {
        Self {
            id: account.id,
            link: account.link,
            has_keys: account.has_keys,
        }
    }
}
