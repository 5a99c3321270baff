//! Set-up of a new server: domain, database and first administrator. It needs the token from the server's terminal, and
//! ends with the first administrator.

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
    lookup::{account_address, find_account},
    server::Finding,
};
use parking_lot::Mutex;
use protocol::Jid;
use storage::{DatabaseKind, RoleChange};
use subtle::ConstantTimeEq;

use super::install::{Configured, Install, Written};

/// 144 bits: impossible to guess.
const TOKEN_BYTES: usize = 18;

/// Set-up of a new server; possible until there is an administrator.
#[derive(Clone)]
pub struct Setup {
    services: Services,
    install: Arc<dyn Install>,
    token: String,
    /// ID of this process; the page uses it to see that the restart is complete.
    instance_id: String,
    chosen: Arc<Mutex<Chosen>>,
}

/// The credential of a client that has presented the setup token.
#[derive(Debug, Clone, Copy)]
pub struct SetupToken(());

/// Choices that are not in effect yet.
#[derive(Clone, Default)]
struct Chosen {
    domain: Option<String>,
    database: Option<String>,
}

/// State of the set-up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetupInfo {
    /// Chosen domain, or the first host.
    pub domain: String,
    /// Number of accounts in the database in use.
    pub accounts: u64,
    /// Present configuration.
    pub configured: Configured,
}

/// Result of applying the choices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// The choices are already in effect.
    Holds,
    /// The server restarts with the choices.
    Restarts,
    /// The operator must write the choices into the configuration file and restart the server.
    ByHand(Written),
}

impl Setup {
    /// Set-up with a new token, or with the token of the previous process after a restart.
    #[must_use]
    pub fn new(services: Services, install: Arc<dyn Install>, token: Option<String>) -> Self {
        Self {
            services,
            install,
            token: token.unwrap_or_else(new_token),
            instance_id: new_token(),
            chosen: Arc::default(),
        }
    }

    /// Token that the terminal shows.
    #[must_use]
    pub fn token(&self) -> &str {
        &self.token
    }

    /// ID of this process; a new one shows that the restart is complete.
    #[must_use]
    pub fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Whether there is no administrator yet.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn is_open(&self) -> Result<bool, OpsError> {
        Ok(!self.services.storage.administrators().is_any().await?)
    }

    /// Exchanges the token for the grant that every setup step requires.
    ///
    /// # Errors
    /// If the address is refused or the token is wrong.
    #[crate::boxed]
    pub async fn admit(&self, token: &str, from: IpAddr) -> Result<Grant<SetupToken>, OpsError> {
        let arrival = self.services.authenticator.arrive(EntryPoint::Setup, from)?;
        if bool::from(token.trim().as_bytes().ct_eq(self.token.as_bytes())) {
            return Ok(arrival.admit(Subject::default(), SetupToken(())).await?);
        }
        tracing::warn!("setup was tried with a wrong token");
        Err(OpsError::WrongToken)
    }

    /// Minimum number of characters of the first administrator's password.
    #[must_use]
    pub fn password_min_length(&self) -> usize {
        self.services.authenticator.admin_password_min_length()
    }

    /// Domains for the first administrator's account; the first host comes first.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn domains(&self) -> Result<Vec<String>, OpsError> {
        let hosts = self.services.storage.hosts().list().await?;
        Ok(hosts.into_iter().map(|host| host.domain).collect())
    }

    /// Returns the state of the set-up.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn info(&self) -> Result<SetupInfo, OpsError> {
        let chosen = self.chosen.lock().clone();
        let domain = match chosen.domain {
            Some(domain) => domain,
            None => self.domains().await?.into_iter().next().unwrap_or_default(),
        };
        Ok(SetupInfo {
            domain,
            accounts: self.count_accounts().await?,
            configured: self.install.configured(),
        })
    }

    /// Checks names, ports and certificate of a domain.
    ///
    /// # Errors
    /// If the domain is not valid.
    #[crate::boxed]
    pub async fn check_domain(&self, _grant: &Grant<SetupToken>, domain: &str) -> Result<Vec<Finding>, OpsError> {
        Ok(self.install.check_domain(&prepared(domain)?).await)
    }

    /// Chooses the domain, and returns it in prepared form. [`Setup::apply`] puts it into effect.
    ///
    /// # Errors
    /// If the domain is not valid, or the configuration fixes another one.
    #[crate::boxed]
    pub async fn choose_domain(&self, _grant: &Grant<SetupToken>, domain: &str) -> Result<String, OpsError> {
        let domain = prepared(domain)?;
        let domains = self.domains().await?;
        if domains.contains(&domain) {
            self.chosen.lock().domain = None;
            return Ok(domain);
        }
        if let Some(by) = self.install.configured().domains_by {
            return Err(OpsError::Fixed {
                what: StaticText("the domain"),
                by,
            });
        }
        self.chosen.lock().domain = Some(domain.clone());
        Ok(domain)
    }

    /// Connects to a database as a test.
    #[crate::boxed]
    pub async fn try_database(&self, _grant: &Grant<SetupToken>, url: &str) -> Vec<Finding> {
        self.install.try_database(url).await
    }

    /// Chooses a new database, or none to keep the present one. [`Setup::apply`] puts it into effect. Accounts are not
    /// copied: if there are any, `leaves_accounts` confirms that they may stay behind.
    ///
    /// # Errors
    /// If the database is not supported, the configuration fixes another one, or accounts would stay
    /// behind without a confirmation.
    #[crate::boxed]
    pub async fn choose_database(
        &self,
        _grant: &Grant<SetupToken>,
        url: Option<&str>,
        leaves_accounts: bool,
    ) -> Result<(), OpsError> {
        if let Some(url) = url {
            if let Some(by) = self.install.configured().database_by {
                return Err(OpsError::Fixed {
                    what: StaticText("the database"),
                    by,
                });
            }
            if DatabaseKind::of(url).is_none() {
                return Err(OpsError::NoDatabase);
            }
            if !leaves_accounts && self.count_accounts().await? > 0 {
                return Err(OpsError::Refused(text!(
                    "the accounts in the current database will not be copied to the new database: export them, or \
                     confirm that you want to leave them behind"
                )));
            }
        }
        self.chosen.lock().database = url.map(str::to_owned);
        Ok(())
    }

    /// Number of accounts of all hosts.
    async fn count_accounts(&self) -> Result<u64, OpsError> {
        let mut count = 0;
        for host in self.services.storage.hosts().list().await? {
            count += self.services.storage.accounts().count(host.id).await?;
        }
        Ok(count)
    }

    /// Puts the choices into effect. Restarts the server if they differ from the present configuration.
    ///
    /// # Errors
    /// If there is an administrator, or the database fails.
    #[crate::boxed]
    pub async fn apply(&self, _grant: &Grant<SetupToken>) -> Result<Applied, OpsError> {
        if !self.is_open().await? {
            return Err(OpsError::AlreadySetUp);
        }
        let chosen = self.chosen.lock().clone();
        let domain = self.info().await?.domain;
        if let Some(database) = &chosen.database {
            let entry = Entry::of("the configuration file").after(domain.clone());
            let work = async { Ok(self.install.write(database, &domain)) };
            match self
                .services
                .audit
                .record_work(&actor(), "setup.database", entry, work)
                .await?
            {
                Written::Done(path) => tracing::info!(path = %path.display(), "the setup has changed the database"),
                not => return Ok(Applied::ByHand(not)),
            }
        } else if let Some(domain) = &chosen.domain {
            let work = async { Ok(self.services.storage.hosts().reseed(domain).await?) };
            self.services
                .audit
                .record_work(&actor(), "setup.domain", Entry::of(domain), work)
                .await?;
        } else {
            return Ok(Applied::Holds);
        }
        self.install.restart(&self.token);
        Ok(Applied::Restarts)
    }

    /// Creates the first owner. If two requests come at once, only one succeeds.
    ///
    /// # Errors
    /// If there is an administrator, or the account cannot be made.
    #[crate::boxed]
    pub async fn make_owner(
        &self,
        _grant: &Grant<SetupToken>,
        address: &str,
        password: &Password,
    ) -> Result<(), OpsError> {
        let actor = actor();
        self.services
            .audit
            .record_work(
                &actor,
                "admin.setup",
                owner_entry(address),
                self.make(&actor, address, password),
            )
            .await
    }

    /// Creates the first owner, as the configuration asks, with this name at the first host. Returns its address, or
    /// `None` if there is an administrator. Of several servers that start at once, one creates it.
    ///
    /// # Errors
    /// If the name or the password cannot be used, the account exists with another password, or the database fails.
    #[crate::boxed]
    pub async fn make_configured_owner(&self, name: &str, password: &Password) -> Result<Option<String>, OpsError> {
        if !self.is_open().await? {
            return Ok(None);
        }
        let domain = self.domains().await?.into_iter().next().unwrap_or_default();
        let (actor, address) = (actor(), format!("{name}@{domain}"));
        let (jid, _) = account_address(&address)?;
        let added = self.services.call(&actor, new_owner(&address, password)).await;
        let account = find_account(&self.services.storage, &jid).await?;
        // Another server may have added the account, and then failed. With another password, it is somebody else's.
        if let Err(error) = added
            && (account.is_none() || !self.has_password(&jid, password).await)
        {
            return if self.is_open().await? { Err(error) } else { Ok(None) };
        }
        let account = account.ok_or(OpsError::NoAccount(jid))?;
        let administrators = self.services.storage.administrators();
        if administrators.grant_first(account.id, &actor.to_string()).await? != RoleChange::Done {
            return Ok(None);
        }
        self.services
            .audit
            .record_work(&actor, "admin.setup", owner_entry(&address), async { Ok(()) })
            .await?;
        Ok(Some(address))
    }

    /// Returns whether somebody on this machine can log in to the account with this password.
    async fn has_password(&self, account: &Jid, password: &Password) -> bool {
        let (name, from) = (account.local().unwrap_or_default(), Ipv4Addr::LOCALHOST.into());
        let authenticator = &self.services.authenticator;
        authenticator
            .check_password(account.domain(), name, password.reveal(), from)
            .await
            .is_ok()
    }

    async fn make(&self, actor: &Actor, address: &str, password: &Password) -> Result<(), OpsError> {
        if !self.is_open().await? {
            return Err(OpsError::AlreadySetUp);
        }
        let (jid, _) = account_address(address)?;
        self.services.call(actor, new_owner(address, password)).await?;
        let account = find_account(&self.services.storage, &jid).await?;
        let account = account.ok_or(OpsError::NoAccount(jid))?;
        let change = self
            .services
            .storage
            .administrators()
            .grant_first(account.id, &actor.to_string())
            .await?;
        if change == RoleChange::Done {
            return Ok(());
        }
        self.services
            .call(
                actor,
                DeleteAccount {
                    jid: address.to_owned(),
                },
            )
            .await?;
        Err(OpsError::AlreadySetUp)
    }
}

fn actor() -> Actor {
    Actor::Local { user: "set-up".into() }
}

fn owner_entry(address: &str) -> Entry {
    Entry::of(address).after("owner".to_owned())
}

/// The request for the account of the first owner.
fn new_owner(address: &str, password: &Password) -> AddAccount {
    AddAccount {
        jid: address.to_owned(),
        password: password.clone(),
        is_administrator: true,
        ..AddAccount::default()
    }
}

fn new_token() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<TOKEN_BYTES>())
}

/// Domain in prepared form (RFC 7622).
fn prepared(text: &str) -> Result<String, OpsError> {
    let jid = Jid::from_parts(None, text.trim(), None);
    let jid = jid.map_err(|_| OpsError::NoDomain(text.to_owned()))?;
    Ok(jid.domain().to_owned())
}
