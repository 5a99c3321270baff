//! The registry of authentication backends.
//!
//! Each host has a *chain*: its backends in order of precedence, including a placeholder for local accounts. If several
//! backends have a user with the same name, the earliest one manages the account.

use std::{
    collections::BTreeMap,
    path::{self, PathBuf},
    sync::{Arc, OnceLock, Weak},
};

use arc_swap::ArcSwap;
use base::limits::KeyedRate;
use cluster::secrets::SecretCipher;
use i18n::{Text, text};
use protocol::Jid;
use router::Router;
use storage::{Account, AccountId, BackendLink, ForeignDatabase, HostId, Login, Storage};
use tokio::sync::{RwLock, Semaphore};
use transport::http_client::TlsSource;

use crate::{
    AuthBackend, BackendConfig, BackendError, Kind, Settings,
    backend::{Backend, CommonSettings},
    logins,
};

/// The authentication backends configured for all hosts.
pub struct BackendRegistry {
    pub(crate) storage: Storage,
    /// Encrypts the refresh tokens that are stored in the database.
    pub(crate) cipher: SecretCipher,
    pub(crate) tls: TlsSource,
    /// This node's name, for the audit log.
    pub(crate) node: String,
    pub(crate) hosts: ArcSwap<BTreeMap<String, Arc<BackendChain>>>,
    /// The rules for reserved and confusable names.
    pub(crate) name_rules: ArcSwap<auth::Settings>,
    /// Rate limit on lookups for recipients without an account.
    pub(crate) lookup_rate: KeyedRate<String>,
    /// Limits how many of those lookups run concurrently.
    pub(crate) lookup_permits: Semaphore,
    /// Prevents a sync from being canceled in the middle of an OAuth token refresh. Refresh tokens are single-use, so
    /// losing the replacement token would log the user out.
    ///
    /// A sync holds a read lock until it has stored the replacement, and cancellation waits for the write lock.
    pub(crate) refresh_lock: RwLock<()>,
    router: OnceLock<Weak<Router>>,
    allowed_sqlite_files: ArcSwap<Vec<PathBuf>>,
}

/// A host's backends, in order of precedence.
#[derive(Default)]
pub(crate) struct BackendChain(pub(crate) Vec<Arc<Backend>>);

/// The parts of an existing account that are relevant to backends.
#[derive(Clone)]
pub(crate) struct StoredAccount {
    pub(crate) id: AccountId,
    pub(crate) link: BackendLink,
    /// Whether the account has SCRAM keys, that is, a local password.
    has_keys: bool,
}

impl BackendRegistry {
    /// Creates an empty registry. `tls` supplies the CAs trusted for backend connections, and `node` is this node's
    /// name.
    #[must_use]
    pub fn new(storage: Storage, cipher: SecretCipher, tls: TlsSource, node: String) -> Arc<Self> {
        Arc::new(Self {
            storage,
            cipher,
            tls,
            node,
            hosts: ArcSwap::default(),
            name_rules: ArcSwap::default(),
            lookup_rate: KeyedRate::new(&logins::LOOKUPS),
            lookup_permits: Semaphore::new(logins::LOOKUP_CONCURRENCY),
            refresh_lock: RwLock::default(),
            router: OnceLock::new(),
            allowed_sqlite_files: ArcSwap::default(),
        })
    }

    /// Attaches the router, so that account changes reach its sessions and it can look up unknown recipients.
    pub fn attach_router(self: &Arc<Self>, router: &Arc<Router>) {
        let _ = self.router.set(Arc::downgrade(router));
        router.accounts().set_backends(Arc::<Self>::clone(self));
    }

    /// Applies a new configuration. Unchanged backends keep their connections and cached keys.
    pub fn configure(&self, settings: &Settings) {
        let hosts = settings.by_host().into_iter();
        let hosts = hosts.map(|(host, configs)| (host, Arc::new(self.build_chain(&configs))));
        self.hosts.store(Arc::new(hosts.collect()));
    }

    /// Applies these settings' rules for reserved and confusable names to the accounts that backends create.
    pub fn set_name_rules(&self, settings: auth::Settings) {
        self.name_rules.store(Arc::new(settings));
    }

    /// Replaces the configuration with the given backends, followed by the host's local accounts. Intended for tests.
    pub fn configure_with(&self, host: &str, backends: Vec<(&str, Box<dyn AuthBackend>)>) {
        let local = BackendConfig::local(host);
        let named = backends.into_iter().map(|(name, backend)| {
            let config = BackendConfig {
                name: name.to_owned(),
                ..local.clone()
            };
            Arc::new(Backend::new(&config, CommonSettings::default(), true, backend))
        });
        let chain = BackendChain(named.chain(self.build_chain(std::slice::from_ref(&local)).0).collect());
        self.hosts.store(Arc::new([(host.to_owned(), Arc::new(chain))].into()));
    }

    /// Validates a backend's settings without connecting to it.
    ///
    /// # Errors
    /// Describes the first invalid or missing setting.
    pub fn check(&self, config: &BackendConfig) -> Result<(), Text> {
        Backend::open(config, &self.tls).map(drop)
    }

    /// Sets the allowlist of SQLite files that backends may open, which is empty by default.
    pub fn allow_sqlite_files(&self, files: &[PathBuf]) {
        let files = files.iter().filter_map(|file| path::absolute(file).ok());
        self.allowed_sqlite_files.store(Arc::new(files.collect()));
    }

    /// Like [`Self::check`], but also checks a newly configured SQLite file against the allowlist. An unchanged URL is
    /// exempt, because it may have been configured under Hearth 0.1.0, which had no allowlist.
    ///
    /// # Errors
    /// Fails if a setting is invalid or missing, or names a new SQLite file that is not allowlisted.
    pub fn check_change(&self, before: &BackendConfig, after: &BackendConfig) -> Result<(), Text> {
        self.check(after)?;
        if before.settings.get("url") == after.settings.get("url") {
            return Ok(());
        }

        let values = after.values(Kind::from_name(&after.kind)?)?;
        let url = values.0.get("url").map_or_default(ToString::to_string);
        if let Some(file) = ForeignDatabase::sqlite_file(&url)
            && !path::absolute(&file).is_ok_and(|file| self.allowed_sqlite_files.load().contains(&file))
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
        self.chain(host).by_name(name)?.outage()
    }

    /// Returns whether `host` has a backend that supports lookups by name.
    #[must_use]
    pub fn can_look_up(&self, host: &str) -> bool {
        !self.chain(host).password_backends().is_empty()
    }

    /// Returns whether any of the host's password backends is currently unavailable from this node.
    #[must_use]
    pub fn has_outage(&self, host: &str) -> bool {
        self.chain(host)
            .password_backends()
            .iter()
            .any(|backend| backend.outage().is_some())
    }

    /// Builds a chain from `configs`, reusing open backends whose configuration is unchanged.
    pub(crate) fn build_chain(&self, configs: &[BackendConfig]) -> BackendChain {
        let open = |config: &BackendConfig| {
            let existing = self
                .chain(&config.host)
                .0
                .iter()
                .find(|existing| existing.config == *config)
                .cloned();
            existing.unwrap_or_else(|| {
                Arc::new(
                    Backend::open(config, &self.tls).unwrap_or_else(|reason| Backend::misconfigured(config, reason)),
                )
            })
        };
        BackendChain(configs.iter().map(open).collect())
    }

    pub(crate) fn chain(&self, host: &str) -> Arc<BackendChain> {
        self.hosts.load().get(host).cloned().unwrap_or_default()
    }

    /// Returns every non-local backend, paired with its host's chain.
    pub(crate) fn external_backends(&self) -> Vec<(Arc<BackendChain>, Arc<Backend>)> {
        let hosts = self.hosts.load();
        let all = hosts
            .values()
            .flat_map(|chain| chain.0.iter().map(|backend| (Arc::clone(chain), Arc::clone(backend))));
        all.filter(|(_, backend)| !backend.config.is_local()).collect()
    }

    /// Returns the router, or `None` if this process is not running a server.
    pub(crate) fn router(&self) -> Option<Arc<Router>> {
        self.router.get()?.upgrade()
    }

    pub(crate) async fn host_id(&self, host: &str) -> Result<HostId, BackendError> {
        let found = self.storage.hosts().find(host).await?;
        Ok(found.ok_or_else(|| text!("the host {host} does not exist"))?)
    }

    pub(crate) async fn account(&self, jid: &Jid) -> Result<Option<Account>, BackendError> {
        let host = self.host_id(jid.domain()).await?;
        Ok(self
            .storage
            .accounts()
            .find(host, jid.local().unwrap_or_default())
            .await?)
    }

    /// Fails with [`BackendError::UserSpecific`] if a backend earlier in the chain owns `jid`.
    pub(crate) async fn require_precedence(
        &self,
        chain: &BackendChain,
        backend: &Backend,
        jid: &Jid,
        account: Option<&StoredAccount>,
    ) -> Result<(), BackendError> {
        let name_taken_error = |other: &Backend| {
            BackendError::UserSpecific(text!(
                "the name belongs to the backend {source}, which takes precedence",
                source = other.name()
            ))
        };
        match account.zip(chain.managing_backend(account)) {
            Some((_, current_backend)) if current_backend.name() == backend.name() => return Ok(()),
            Some((_, current_backend))
                if chain
                    .before(backend)
                    .any(|earlier| earlier.name() == current_backend.name()) =>
            {
                return Err(name_taken_error(current_backend));
            }
            _ => {}
        }
        for earlier in chain.before(backend).filter(|earlier| earlier.checks_passwords) {
            let response = earlier.has_user(jid).await;
            if response.map_err(|_| {
                text!(
                    "new users cannot be added until the backend {source} responds",
                    source = earlier.name()
                )
            })? {
                return Err(name_taken_error(earlier));
            }
        }
        Ok(())
    }

    /// Returns whether an account has an administrator role. A backend never starts managing such an account
    /// automatically.
    ///
    /// Otherwise an attacker could gain the role by registering the same name in, say, a web shop's sign-up form.
    /// Administrators must also be able to log in to repair an unavailable backend.
    pub(crate) async fn has_admin_role(&self, account: Option<&StoredAccount>) -> Result<bool, BackendError> {
        let Some(account) = account else {
            return Ok(false);
        };
        Ok(self.storage.administrators().role(account.id).await?.is_some())
    }
}

impl BackendChain {
    pub(crate) fn by_name(&self, name: &str) -> Option<&Backend> {
        self.0.iter().find(|backend| backend.name() == name).map(Arc::as_ref)
    }

    /// Returns the backend that manages an account. Returns `None` if the account does not exist, or has neither a
    /// configured backend nor a local password. Any backend may then start managing it.
    pub(crate) fn managing_backend(&self, account: Option<&StoredAccount>) -> Option<&Backend> {
        let account = account?;
        let linked = account.link.backend.as_deref().and_then(|name| self.by_name(name));
        if linked.is_none() && account.has_keys {
            return self.by_name(BackendConfig::LOCAL);
        }
        linked
    }

    /// Returns whether the token-based `backend` may authenticate an account that another backend manages. This
    /// requires the other backend to be listed in its `linked_backends` setting.
    pub(crate) fn allows_secondary_identity(&self, backend: &Backend, account: &StoredAccount) -> bool {
        let issuer_and_manager = backend.issuer().zip(self.managing_backend(Some(account)));
        issuer_and_manager
            .is_some_and(|(issuer, manager)| issuer.settings.linked_backends.contains(&manager.config.name))
    }

    /// Returns the backends that take precedence over `backend`.
    pub(crate) fn before(&self, backend: &Backend) -> std::slice::Iter<'_, Arc<Backend>> {
        let position = self.0.iter().position(|other| other.name() == backend.name());
        self.0[..position.unwrap_or_default()].iter()
    }

    /// Returns the backends that look up users by name and verify passwords.
    pub(crate) fn password_backends(&self) -> Vec<&Backend> {
        self.0
            .iter()
            .map(Arc::as_ref)
            .filter(|backend| backend.checks_passwords)
            .collect()
    }
}

impl StoredAccount {
    pub(crate) fn is_managed_by(&self, backend: &Backend) -> bool {
        self.link.backend.as_deref() == Some(backend.name())
    }
}

impl From<&Login> for StoredAccount {
    fn from(login: &Login) -> Self {
        Self {
            id: login.account,
            link: login.link.clone(),
            has_keys: !login.credentials.is_empty(),
        }
    }
}

impl From<Account> for StoredAccount {
    fn from(account: Account) -> Self {
        Self {
            id: account.id,
            link: account.link,
            has_keys: account.has_keys,
        }
    }
}
