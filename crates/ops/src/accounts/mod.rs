//! Operations on accounts.

mod archive;
mod change;
mod contacts;
mod count;
mod creation;
mod devices;
mod failed_login;
mod held;
mod locked;
mod offline;
mod permission;
mod portable;
mod published;
mod published_node;
mod quotas;
mod registrations;
mod reports;
mod search;
mod transfer;
mod vcard;

use std::{collections::HashMap, slice, sync::Arc};

use auth::Authenticator;
use protocol::Jid;
use storage::{AccountFilter, AccountId, AccountOrder, Cursor, HostId, PersonNames, Storage};

pub use archive::ArchiveInfo;
pub(crate) use archive::describe_limits;
pub use change::Stopped;
pub(crate) use contacts::logged_address;
pub use contacts::{ContactInfo, ContactPage};
use count::Counts;
pub use devices::DeviceInfo;
pub use failed_login::FailedLoginInfo;
pub use held::{Held, HeldContent, HeldInfo, parse_stranger_policy};
pub use offline::{Waiting, WaitingInfo, WaitingMessage};
pub(crate) use permission::{require_account_change, require_account_opening};
pub use portable::{PORTABLE_MAX_BYTES, PORTABLE_MAX_DEPTH, PortableStream};
pub use published::PublishedNode;
pub use published_node::{PublishedItem, PublishedPeople};
pub use registrations::{APPROVAL_DAYS, OriginInfo, RegistrationInfo, RegistrationPage};
pub use reports::ReportInfo;
pub use search::{AccountSearch, FOUND_MAX, FoundAccounts};
pub use transfer::{EXISTING_NAMED_MAX, Imported, Omission, Refused};
pub use vcard::{VcardEdit, VcardInfo};

use crate::{Actor, Audit, Lock, OpsError, Properties, SessionControl, cut_page, lookup::find_host};

/// Operations on accounts.
#[derive(Clone)]
pub struct Accounts {
    storage: Storage,
    live: Arc<dyn SessionControl>,
    authenticator: Authenticator,
    audit: Audit,
    counts: Counts,
    /// Whether new names may look like existing ones.
    allows_lookalikes: bool,
    /// Whether the message archives of imported accounts follow in other requests.
    expects_archives: bool,
    /// Properties with the quotas of imported data.
    quotas: Option<Properties>,
}

/// An account. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountInfo {
    /// Bare JID.
    pub jid: String,
    /// Real name in the vCard.
    pub name: Option<String>,
    /// Email address in the vCard.
    pub email: Option<String>,
    /// Creation time.
    pub created_at: i64,
    /// Time of the last login.
    pub last_login: Option<i64>,
    /// Time when the last session ended.
    pub last_logout: Option<i64>,
    /// Lock; while it is set, nobody can log in.
    pub lock: Option<Lock>,
    /// Whether it is locked until an administrator approves it.
    pub is_waiting: bool,
    /// Whether the account has a session, on any server.
    pub is_online: bool,
    /// Whether the account has a password, here or in the directory (LDAP) of its host.
    pub has_password: bool,
    /// Whether the password is in the directory (LDAP) of its host, and can be changed only there.
    pub is_in_directory: bool,
}

impl AccountInfo {
    /// Real name and email address, or the one that is known.
    #[must_use]
    pub fn person(&self) -> Option<String> {
        match (&self.name, &self.email) {
            (Some(name), Some(email)) => Some(format!("{name}, {email}")),
            (name, email) => name.clone().or_else(|| email.clone()),
        }
    }
}

/// Page of a list of accounts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// Host; none: the first host.
    pub host: Option<String>,
    /// Prefix of the names to list.
    pub prefix: String,
    /// Cursor that [`Accounts::list_on`] returned; with the order by name, the last name of the previous page. Empty:
    /// first page.
    pub after: String,
    /// Sort order.
    pub order: Order,
    /// Whether the order is descending.
    pub is_descending: bool,
    /// Page size, at most [`PAGE_MAX`].
    pub limit: u32,
}

/// Sort order of accounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// By name.
    #[default]
    Name,
    /// By creation time.
    Made,
    /// By time of the last login.
    LastLogin,
}

/// Upper limit for the size of a page.
pub const PAGE_MAX: u32 = 500;

/// An account with its address.
struct Found {
    jid: Jid,
    account: storage::Account,
}

impl Accounts {
    /// Operations on the accounts in `storage`. `live` has their sessions, `authenticator` their passwords.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn SessionControl>, authenticator: Authenticator, audit: Audit) -> Self {
        Self {
            storage,
            live,
            authenticator,
            audit,
            counts: Counts::default(),
            allows_lookalikes: false,
            expects_archives: false,
            quotas: None,
        }
    }

    /// Minimum number of characters of an administrator's password.
    pub(crate) fn admin_password_min_length(&self) -> usize {
        self.authenticator.admin_password_min_length()
    }

    /// Returns a copy that accepts, or refuses, new names which look like existing ones.
    #[must_use]
    pub fn allowing_lookalikes(&self, is_allowed: bool) -> Self {
        Self {
            allows_lookalikes: is_allowed,
            ..self.clone()
        }
    }

    /// Domains of the hosts that the actor may see.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn hosts(&self, actor: &Actor) -> Result<Vec<String>, OpsError> {
        let hosts = self.storage.hosts().list().await?;
        Ok(hosts
            .into_iter()
            .map(|host| host.domain)
            .filter(|domain| actor.reaches(domain))
            .collect())
    }

    /// Lists a page of accounts.
    ///
    /// # Errors
    /// If there is no such host, or the actor lacks permission.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor, page: &Page) -> Result<Vec<AccountInfo>, OpsError> {
        let (domain, rows) = self.page(actor, page).await?;
        self.infos(&domain, &rows).await
    }

    /// Lists a page of accounts. Also returns the cursor for the next page, if there is one.
    ///
    /// # Errors
    /// Same as [`Accounts::list`].
    #[crate::boxed]
    pub async fn list_on(&self, actor: &Actor, page: &Page) -> Result<(Vec<AccountInfo>, Option<String>), OpsError> {
        let limit = page.limit.clamp(1, PAGE_MAX - 1);
        let one_more = Page {
            limit: limit + 1,
            ..page.clone()
        };
        let (domain, mut rows) = self.page(actor, &one_more).await?;
        let next = cut_page(&mut rows, limit).map(|row| format_cursor(&filter(page).unwrap_or_default().cursor(row)));
        Ok((self.infos(&domain, &rows).await?, next))
    }

    /// Number of accounts of a host. Large numbers may be up to 30 seconds old.
    ///
    /// # Errors
    /// If there is no such host, or the actor lacks permission.
    #[crate::boxed]
    pub async fn count(&self, actor: &Actor, domain: &str) -> Result<u64, OpsError> {
        let host = self.host(actor, domain).await?;
        if let Some(count) = self.counts.known(host) {
            return Ok(count);
        }
        let count = self.storage.accounts().count(host).await?;
        self.counts.remember(host, count);
        Ok(count)
    }

    /// Returns one account.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn get(&self, actor: &Actor, address: &str) -> Result<AccountInfo, OpsError> {
        let found = self.found(actor, address).await?;
        let names = self.storage.vcards().names_of(slice::from_ref(&found.account)).await?;
        Ok(self.info(found.jid.domain(), &found.account, &names))
    }

    /// Note for the audit log when look-alike names are allowed.
    fn lookalike_note(&self) -> Option<String> {
        self.allows_lookalikes.then(|| "look-alike names allowed".to_owned())
    }

    async fn page(&self, actor: &Actor, page: &Page) -> Result<(String, Vec<storage::Account>), OpsError> {
        let domain = match &page.host {
            Some(domain) => prepared(domain),
            None => self.hosts(actor).await?.into_iter().next().unwrap_or_default(),
        };
        let host = self.host(actor, &domain).await?;
        let filter = filter(page)?;
        let rows = self
            .storage
            .accounts()
            .list(host, &filter, page.limit.clamp(1, PAGE_MAX))
            .await?;
        Ok((domain, rows))
    }

    async fn host(&self, actor: &Actor, domain: &str) -> Result<HostId, OpsError> {
        find_host(&self.storage, actor, domain).await
    }

    async fn found(&self, actor: &Actor, address: &str) -> Result<Found, OpsError> {
        let (jid, local) = account_address(address)?;
        let host = self.host(actor, jid.domain()).await?;
        let account = self.storage.accounts().find(host, &local).await?;
        let account = account.ok_or_else(|| OpsError::NoAccount(jid.clone()))?;
        Ok(Found { jid, account })
    }

    async fn infos(&self, domain: &str, accounts: &[storage::Account]) -> Result<Vec<AccountInfo>, OpsError> {
        let names = self.storage.vcards().names_of(accounts).await?;
        Ok(accounts.iter().map(|row| self.info(domain, row, &names)).collect())
    }

    fn info(&self, domain: &str, account: &storage::Account, names: &HashMap<AccountId, PersonNames>) -> AccountInfo {
        let jid = Jid::from_parts(Some(&account.localpart), domain, None);
        let is_in_directory = account.is_in_directory && self.authenticator.directories_of(domain).is_some();
        let [first, last, _nickname, email] = names.get(&account.id).cloned().unwrap_or_default();
        AccountInfo {
            jid: format!("{}@{domain}", account.localpart),
            name: Some(format!("{first} {last}").trim().to_owned()).filter(|name| !name.is_empty()),
            email: Some(email).filter(|email| !email.is_empty()),
            created_at: account.created_at,
            last_login: account.last_login,
            last_logout: account.last_logout,
            lock: account.lock.as_ref().map(|lock| Lock {
                reason: lock.reason.clone(),
                until: lock.until,
            }),
            is_waiting: account.lock.as_ref().is_some_and(storage::Lock::is_until_approval),
            is_online: jid.is_ok_and(|jid| self.live.is_online(&jid)),
            has_password: account.has_keys || is_in_directory,
            is_in_directory,
        }
    }
}

fn filter(page: &Page) -> Result<AccountFilter, OpsError> {
    let order = match page.order {
        Order::Name => AccountOrder::Name,
        Order::Made => AccountOrder::Made,
        Order::LastLogin => AccountOrder::LastLogin,
    };
    let after = match (page.after.as_str(), order) {
        ("", _) => None,
        (name, AccountOrder::Name) => Some(Cursor::Name(name.to_owned())),
        (text, _) => Some(parse_cursor(text).ok_or(OpsError::BadCursor)?),
    };
    Ok(AccountFilter {
        prefix: page.prefix.trim().to_lowercase(),
        order,
        is_descending: page.is_descending,
        after,
    })
}

/// Cursor as text.
fn format_cursor(cursor: &Cursor) -> String {
    match cursor {
        Cursor::Name(name) => name.clone(),
        Cursor::Time(time, id) => format!("{time}.{}", id.get()),
    }
}

fn parse_cursor(text: &str) -> Option<Cursor> {
    let (time, id) = text.split_once('.')?;
    Some(Cursor::Time(time.parse().ok()?, AccountId::new(id.parse().ok()?)))
}

/// Parses a bare JID with a localpart, and perhaps spaces around it. Returns the JID and the localpart.
pub(crate) fn account_address(text: &str) -> Result<(Jid, String), OpsError> {
    let text = text.trim();
    let jid: Option<Jid> = text.parse().ok();
    let parts = jid
        .as_ref()
        .filter(|jid| jid.is_bare())
        .and_then(|jid| Some((jid.clone(), jid.local()?.to_owned())));
    parts.ok_or_else(|| OpsError::NoAccountAddress(text.to_owned()))
}

fn prepared(domain: &str) -> String {
    Jid::from_parts(None, domain, None).map_or_else(|_| domain.to_owned(), |jid| jid.domain().to_owned())
}
