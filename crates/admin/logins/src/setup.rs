//! First-run setup, which chooses the domain and database and creates the first administrator.
//!
//! Setup requires the token printed to the server's terminal, and closes once an administrator exists.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use auth::admission::{EntryPoint, Grant, Subject};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use i18n::{StaticText, text};
use ops::{
    Actor, OpsError, Services,
    accounts::{AddAccount, DeleteAccount, Password},
    audit::Entry,
    lookup::{find_account, parse_account_jid},
    server::Finding,
};
use parking_lot::Mutex;
use protocol::Jid;
use storage::{DatabaseKind, RoleChange};
use subtle::ConstantTimeEq;

use super::install::{CurrentConfig, Installer, WriteOutcome};

/// 144 bits of entropy, which makes guessing infeasible.
const TOKEN_BYTES: usize = 18;

/// The first-run setup flow, available until an administrator exists.
#[derive(Clone)]
pub struct Setup {
    services: Services,
    installer: Arc<dyn Installer>,
    token: String,
    /// Random per-process ID that lets the setup page detect a completed restart.
    instance_id: String,
    choices: Arc<Mutex<Choices>>,
}

/// Marker type. A `Grant<SetupToken>` proves that the client has presented the setup token.
#[derive(Debug, Clone, Copy)]
pub struct SetupToken(());

/// The operator's choices that have not been applied yet. `None` keeps the current value.
#[derive(Clone, Default)]
struct Choices {
    domain: Option<String>,
    database: Option<String>,
}

/// Current state of the setup flow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetupInfo {
    /// Chosen domain, or the first host.
    pub domain: String,
    /// Number of accounts in the current database.
    pub accounts: u64,
    /// The configuration currently in effect.
    pub current_config: CurrentConfig,
}

/// Result of applying the choices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The choices are already in effect.
    Unchanged,
    /// The server is restarting to apply the choices.
    Restarting,
    /// The operator must write the choices into the configuration file and restart the server.
    Manual(WriteOutcome),
}

impl Setup {
    /// Creates the setup flow. After a restart, pass the previous process's `token`; otherwise a new one is generated.
    #[must_use]
    pub fn new(services: Services, installer: Arc<dyn Installer>, token: Option<String>) -> Self {
        Self {
            services,
            installer,
            token: token.unwrap_or_else(new_token),
            instance_id: new_token(),
            choices: Arc::default(),
        }
    }

    /// Returns the token to print to the terminal.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }

    /// Returns this process's random ID, which changes on restart.
    #[must_use]
    pub fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Returns whether setup is still available, meaning that no administrator exists yet.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn is_open(&self) -> Result<bool, OpsError> {
        Ok(!self.services.storage.administrators().any_exist().await?)
    }

    /// Exchanges the token for the grant that every setup step requires.
    ///
    /// # Errors
    /// Fails if the IP address is denied or the token is wrong.
    #[crate::boxed]
    pub async fn admit(&self, token: &str, from: IpAddr) -> Result<Grant<SetupToken>, OpsError> {
        let admission = self.services.authenticator.begin_admission(EntryPoint::Setup, from)?;
        if bool::from(token.trim().as_bytes().ct_eq(self.token.as_bytes())) {
            return Ok(admission.admit(Subject::default(), SetupToken(())).await?);
        }
        tracing::warn!("setup attempted with an invalid token");
        Err(OpsError::WrongSetupToken)
    }

    /// Returns the minimum password length for the first administrator, in characters.
    #[must_use]
    pub fn password_min_length(&self) -> usize {
        self.services.authenticator.admin_password_min_length()
    }

    /// Lists the domains available for the first administrator's account, starting with the first host.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn domains(&self) -> Result<Vec<String>, OpsError> {
        let hosts = self.services.storage.hosts().list().await?;
        Ok(hosts.into_iter().map(|host| host.domain).collect())
    }

    /// Returns the current setup state.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn info(&self) -> Result<SetupInfo, OpsError> {
        let chosen = self.choices.lock().clone();
        let domain = match chosen.domain {
            Some(domain) => domain,
            None => self.domains().await?.into_iter().next().unwrap_or_default(),
        };
        Ok(SetupInfo {
            domain,
            accounts: self.count_accounts().await?,
            current_config: self.installer.current_config(),
        })
    }

    /// Checks a domain's DNS records, ports and certificate.
    ///
    /// # Errors
    /// Fails if the domain is invalid.
    #[crate::boxed]
    pub async fn check_domain(&self, _grant: &Grant<SetupToken>, domain: &str) -> Result<Vec<Finding>, OpsError> {
        Ok(self.installer.check_domain(&normalize_domain(domain)?).await)
    }

    /// Selects the domain and returns it in normalized form. The choice takes effect in [`Setup::apply`].
    ///
    /// # Errors
    /// Fails if the domain is invalid or the configuration pins a different one.
    #[crate::boxed]
    pub async fn choose_domain(&self, _grant: &Grant<SetupToken>, domain: &str) -> Result<String, OpsError> {
        let domain = normalize_domain(domain)?;
        let domains = self.domains().await?;
        if domains.contains(&domain) {
            self.choices.lock().domain = None;
            return Ok(domain);
        }
        if let Some(by) = self.installer.current_config().domains_pinned_by {
            return Err(OpsError::SetupValuePinned {
                what: StaticText("the domain"),
                by,
            });
        }
        self.choices.lock().domain = Some(domain.clone());
        Ok(domain)
    }

    /// Tests the connection to a database without selecting it.
    #[crate::boxed]
    pub async fn test_database(&self, _grant: &Grant<SetupToken>, url: &str) -> Vec<Finding> {
        self.installer.test_database(url).await
    }

    /// Selects a new database, or keeps the current one if `url` is `None`. The choice takes effect in
    /// [`Setup::apply`].
    ///
    /// Existing accounts are not copied. If there are any, `may_abandon_accounts` must confirm that they can be left behind.
    ///
    /// # Errors
    /// Fails if the database is unsupported, the configuration pins a different one, or that confirmation is missing.
    #[crate::boxed]
    pub async fn choose_database(
        &self,
        _grant: &Grant<SetupToken>,
        url: Option<&str>,
        may_abandon_accounts: bool,
    ) -> Result<(), OpsError> {
        if let Some(url) = url {
            if let Some(by) = self.installer.current_config().database_pinned_by {
                return Err(OpsError::SetupValuePinned {
                    what: StaticText("the database"),
                    by,
                });
            }
            if DatabaseKind::from_url(url).is_none() {
                return Err(OpsError::UnsupportedDatabase);
            }
            if !may_abandon_accounts && self.count_accounts().await? > 0 {
                return Err(OpsError::Rejected(text!(
                    "the accounts in the current database will not be copied to the new database: export them, or \
                     confirm that you want to leave them behind"
                )));
            }
        }
        self.choices.lock().database = url.map(str::to_owned);
        Ok(())
    }

    /// Counts the accounts across all hosts.
    async fn count_accounts(&self) -> Result<u64, OpsError> {
        let mut count = 0;
        for host in self.services.storage.hosts().list().await? {
            count += self.services.storage.accounts().count(host.id).await?;
        }
        Ok(count)
    }

    /// Applies the choices, restarting the server if they differ from the current configuration.
    ///
    /// # Errors
    /// Fails if an administrator already exists, or on a database error.
    #[crate::boxed]
    pub async fn apply(&self, _grant: &Grant<SetupToken>) -> Result<ApplyOutcome, OpsError> {
        if !self.is_open().await? {
            return Err(OpsError::AlreadySetUp);
        }

        let chosen = self.choices.lock().clone();
        let domain = self.info().await?.domain;
        if let Some(database) = &chosen.database {
            let entry = Entry::new("the configuration file").after(domain.clone());
            let work = async { Ok(self.installer.write_config(database, &domain)) };
            match self
                .services
                .audit
                .record_work(&setup_actor(), "setup.database", entry, work)
                .await?
            {
                WriteOutcome::Written(path) => tracing::info!(path = %path.display(), "setup changed the database"),
                skipped => return Ok(ApplyOutcome::Manual(skipped)),
            }
        } else if let Some(domain) = &chosen.domain {
            let work = async { Ok(self.services.storage.hosts().reseed(domain).await?) };
            self.services
                .audit
                .record_work(&setup_actor(), "setup.domain", Entry::new(domain), work)
                .await?;
        } else {
            return Ok(ApplyOutcome::Unchanged);
        }

        self.installer.restart(&self.token);
        Ok(ApplyOutcome::Restarting)
    }

    /// Creates the first owner. If two requests race, only one succeeds.
    ///
    /// # Errors
    /// Fails if an administrator already exists or the account cannot be created.
    #[crate::boxed]
    pub async fn create_owner(
        &self,
        _grant: &Grant<SetupToken>,
        jid: &str,
        password: &Password,
    ) -> Result<(), OpsError> {
        let actor = setup_actor();
        self.services
            .audit
            .record_work(
                &actor,
                "admin.setup",
                owner_audit_entry(jid),
                self.create_and_grant(&actor, jid, password),
            )
            .await
    }

    /// Creates the first owner from configured credentials, as `name` on the first host.
    ///
    /// Returns the owner's JID, or `None` if an administrator already exists. If several nodes start concurrently, only
    /// one creates the owner.
    ///
    /// # Errors
    /// Fails if the username or password is rejected or the account exists with a different password, or on a database
    /// error.
    #[crate::boxed]
    pub async fn create_configured_owner(&self, name: &str, password: &Password) -> Result<Option<String>, OpsError> {
        if !self.is_open().await? {
            return Ok(None);
        }

        let domain = self.domains().await?.into_iter().next().unwrap_or_default();
        let actor = setup_actor();
        let raw_jid = format!("{name}@{domain}");
        let (jid, _) = parse_account_jid(&raw_jid)?;
        let added = self.services.call(&actor, add_owner_request(&raw_jid, password)).await;
        let account = find_account(&self.services.storage, &jid).await?;
        // The account may already exist because another node created it but did not get to grant the role. Continue in
        // that case, unless the password differs, which means that the account belongs to someone else.
        if let Err(error) = added
            && (account.is_none() || !self.password_matches(&jid, password).await)
        {
            return if self.is_open().await? { Err(error) } else { Ok(None) };
        }

        let account = account.ok_or(OpsError::AccountNotFound(jid))?;
        let administrators = self.services.storage.administrators();
        if administrators.grant_first(account.id, &actor.to_string()).await? != RoleChange::Done {
            return Ok(None);
        }
        self.services
            .audit
            .record_work(&actor, "admin.setup", owner_audit_entry(&raw_jid), async { Ok(()) })
            .await?;
        Ok(Some(raw_jid))
    }

    /// Returns whether a login from localhost with `password` would succeed.
    async fn password_matches(&self, account: &Jid, password: &Password) -> bool {
        let name = account.local().unwrap_or_default();
        let from = Ipv4Addr::LOCALHOST.into();
        let authenticator = &self.services.authenticator;
        authenticator
            .check_password(account.domain(), name, password.reveal(), from)
            .await
            .is_ok()
    }

    async fn create_and_grant(&self, actor: &Actor, raw_jid: &str, password: &Password) -> Result<(), OpsError> {
        if !self.is_open().await? {
            return Err(OpsError::AlreadySetUp);
        }

        let (jid, _) = parse_account_jid(raw_jid)?;
        self.services.call(actor, add_owner_request(raw_jid, password)).await?;
        let account = find_account(&self.services.storage, &jid).await?;
        let account = account.ok_or(OpsError::AccountNotFound(jid))?;
        let change = self
            .services
            .storage
            .administrators()
            .grant_first(account.id, &actor.to_string())
            .await?;
        if change == RoleChange::Done {
            return Ok(());
        }

        // Another request won the race, so roll back the new account.
        self.services
            .call(
                actor,
                DeleteAccount {
                    jid: raw_jid.to_owned(),
                },
            )
            .await?;
        Err(OpsError::AlreadySetUp)
    }
}

fn setup_actor() -> Actor {
    Actor::Local { user: "set-up".into() }
}

fn owner_audit_entry(jid: &str) -> Entry {
    Entry::new(jid).after("owner".to_owned())
}

/// Builds the request that creates the first owner's account.
fn add_owner_request(jid: &str, password: &Password) -> AddAccount {
    AddAccount {
        jid: jid.to_owned(),
        password: password.clone(),
        is_administrator: true,
        ..AddAccount::default()
    }
}

fn new_token() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<TOKEN_BYTES>())
}

/// Validates and normalizes a domain (RFC 7622).
fn normalize_domain(text: &str) -> Result<String, OpsError> {
    let jid = Jid::from_parts(None, text.trim(), None);
    let jid = jid.map_err(|_| OpsError::InvalidDomain(text.to_owned()))?;
    Ok(jid.domain().to_owned())
}
