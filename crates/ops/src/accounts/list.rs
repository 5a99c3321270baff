//! Lists of accounts, the search for them, and one account.

use std::{collections::HashMap, slice};

use protocol::Jid;
use storage::{AccountFilter, AccountId, Cursor, PersonNames};

use super::AccountOrigin;
use crate::{lookup::prepared_or_same, operation::prelude::*};

/// Upper limit for the accounts that one search finds.
pub const FOUND_MAX: u32 = 1_000;

/// An account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Account {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Real name in the vCard. None: unknown.
    pub name: Option<String>,
    /// Email address in the vCard. None: unknown.
    pub email: Option<String>,
    /// Creation time.
    pub created_at: Timestamp,
    /// Last login. None: never.
    pub last_login: Option<Timestamp>,
    /// End of its last session. None: never.
    pub last_logout: Option<Timestamp>,
    /// Set while the account is locked.
    pub lock: Option<AccountLock>,
    /// Whether the account has a session, on any server.
    pub is_online: bool,
    /// Whether the account has a password, here or at its source of accounts.
    pub has_password: bool,
    /// The last failed login. Only in the response to a request for one account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failed_login: Option<FailedLogin>,
    /// The way in which it was created. Only in the response to a request for one account, and only if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<AccountOrigin>,
    /// Whether it is locked until an administrator approves it.
    #[serde(skip)]
    pub is_waiting: bool,
    /// Name of the source of accounts that has it. None: its password is stored here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Time since which that source does not let the person in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_source_at: Option<Timestamp>,
}

/// A failed login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedLogin {
    /// Its time.
    pub at: Timestamp,
    /// Reason, for people.
    #[schema(value_type = String)]
    #[schema(example = "wrong password")]
    pub reason: Text,
    /// IP address of the client.
    pub address: String,
    /// Name of the client's software. None: unknown.
    pub client: Option<String>,
    /// Number of failed logins in the last hour.
    pub last_hour: u64,
}

/// A lock: nobody can log in to the account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccountLock {
    /// Reason, for other administrators.
    pub reason: Option<String>,
    /// End of the lock. None: until it is unlocked.
    pub until: Option<Timestamp>,
}

/// Sort order of accounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AccountOrder {
    /// By name.
    #[default]
    Name,
    /// By creation time.
    Created,
    /// By last login.
    LastLogin,
}

/// List the accounts of one host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListAccounts {
    /// The host. Default: the first one that the token may access.
    pub host: Option<String>,
    /// Only user names with this prefix.
    #[serde(default)]
    pub prefix: String,
    /// Sort order. Default: by name.
    #[serde(default)]
    #[schema(inline)]
    pub order: AccountOrder,
    /// Descending order.
    #[serde(default)]
    pub descending: bool,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountPage {
    /// The accounts.
    pub accounts: Vec<Account>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

impl Operation for ListAccounts {
    const NAME: &str = "account.list";
    const ROUTE: Route = Route::get("/accounts");
    const NEEDS: Needs = Needs::Login;
    type Output = AccountPage;

    async fn run(self, cx: Call<'_>) -> Result<AccountPage, OpsError> {
        let (size, filter) = (self.page.size()?, self.filter()?);
        let domain = prepared_or_same(&cx.domain_or_first(self.host).await?);
        let mut stored = cx
            .storage
            .accounts()
            .list(cx.host(&domain).await?, &filter, size + 1)
            .await?;
        let next = cut_page(&mut stored, size).map(|account| format_cursor(&filter.cursor(account)));
        let names = cx.storage.vcards().names_of(&stored).await?;
        let accounts = stored.iter().map(|account| Account::of(cx, &domain, account, &names));
        Ok(AccountPage {
            accounts: accounts.collect(),
            next,
        })
    }
}

impl ListAccounts {
    pub(super) fn filter(&self) -> Result<AccountFilter, OpsError> {
        let after = match (self.page.after.as_str(), self.order) {
            ("", _) => None,
            (name, AccountOrder::Name) => Some(Cursor::Name(name.to_owned())),
            (text, _) => Some(parse_cursor(text).ok_or(OpsError::BadCursor)?),
        };
        Ok(AccountFilter {
            prefix: self.prefix.trim().to_lowercase(),
            order: match self.order {
                AccountOrder::Name => storage::AccountOrder::Name,
                AccountOrder::Created => storage::AccountOrder::Made,
                AccountOrder::LastLogin => storage::AccountOrder::LastLogin,
            },
            is_descending: self.descending,
            after,
        })
    }
}

/// Cursor as text.
fn format_cursor(cursor: &Cursor) -> String {
    match cursor {
        Cursor::Name(name) => name.clone(),
        Cursor::Time(time, id) => format!("{}.{}", time.as_microsecond(), id.get()),
    }
}

fn parse_cursor(text: &str) -> Option<Cursor> {
    let (time, id) = text.split_once('.')?;
    Some(Cursor::Time(
        storage::time(time.parse().ok()?),
        AccountId::new(id.parse().ok()?),
    ))
}

/// Find accounts by a part of their address, real name or email address, on all hosts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct FindAccounts {
    /// Part of the user name, real name or email address, in any case; with an @, also of the account's address.
    #[serde(default)]
    pub text: String,
    /// The host. Default: all hosts that the token may access.
    #[arg(skip)]
    pub host: Option<String>,
    /// Sort order.
    #[serde(skip)]
    #[arg(skip)]
    pub order: AccountOrder,
    /// Whether the order is descending.
    #[serde(skip)]
    #[arg(skip)]
    pub descending: bool,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of found accounts, by host and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundAccounts {
    /// The accounts.
    pub accounts: Vec<Account>,
    /// Number of found accounts on all pages, at most 1000.
    pub total: usize,
    /// Whether more accounts match than the pages show.
    pub is_cut: bool,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

impl Operation for FindAccounts {
    const NAME: &str = "account.find";
    const ROUTE: Route = Route::get("/search/accounts");
    const NEEDS: Needs = Needs::Login;
    type Output = FoundAccounts;

    async fn run(self, cx: Call<'_>) -> Result<FoundAccounts, OpsError> {
        let (skip, size) = (self.page.number()?.unwrap_or(0), self.page.size()?);
        let host = cx
            .only_host(self.host.as_deref().map(prepared_or_same).as_deref())
            .await?;
        let mut found = cx
            .storage
            .accounts()
            .search(host, &needle(&self.text), FOUND_MAX + 1)
            .await?;
        let is_cut = cut_page(&mut found, FOUND_MAX).is_some();
        match self.order {
            // The database sorts by name.
            AccountOrder::Name => {}
            AccountOrder::Created => found.sort_by_key(|account| (account.created_at, account.id)),
            AccountOrder::LastLogin => found.sort_by_key(|account| (account.last_login, account.id)),
        }
        if self.descending {
            found.reverse();
        }
        let total = found.len();
        let page: Vec<_> = found.into_iter().skip(skip).take(size as usize).collect();
        let end = skip.saturating_add(page.len());
        let (hosts, names) = (
            cx.storage.hosts().list().await?,
            cx.storage.vcards().names_of(&page).await?,
        );
        let describe = |account: &storage::Account| {
            let host = hosts.iter().find(|host| host.id == account.host);
            Account::of(cx, host.map_or("", |host| &host.domain), account, &names)
        };
        Ok(FoundAccounts {
            accounts: page.iter().map(describe).collect(),
            total,
            is_cut,
            next: (end < total).then(|| end.to_string()),
        })
    }
}

impl Command for FindAccounts {
    fn print(&self, found: &FoundAccounts) -> Printout {
        Account::table(&found.accounts)
    }
}

/// Text for the database: names are stored in lower case, and an address may have been copied with its resource.
fn needle(text: &str) -> String {
    let address = match text.split_once('/') {
        Some((address, _resource)) if address.contains('@') => address,
        _ => text,
    };
    address.trim().to_lowercase()
}

/// Show an account, where it came from, and why its last failed login was refused.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowAccount {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ShowAccount {
    const NAME: &str = "account.show";
    const ROUTE: Route = Route::get("/accounts/{jid}");
    const NEEDS: Needs = Needs::Login;
    type Output = Account;

    async fn run(self, cx: Call<'_>) -> Result<Account, OpsError> {
        let found = cx.account(&self.jid).await?;
        let names = cx.storage.vcards().names_of(slice::from_ref(&found.account)).await?;
        let failed = cx
            .storage
            .failed_logins()
            .last(found.account.id, cx.storage.now())
            .await?;
        Ok(Account {
            last_failed_login: failed.map(|(failed, last_hour)| FailedLogin {
                at: failed.at,
                reason: failed.reason.text(),
                address: failed.address,
                client: failed.client,
                last_hour,
            }),
            origin: AccountOrigin::find(cx, found.account.id).await?,
            ..Account::of(cx, found.jid.domain(), &found.account, &names)
        })
    }
}

impl Command for ShowAccount {
    fn print(&self, account: &Account) -> Printout {
        Printout::details(&[
            ("account", account.jid.clone()),
            ("name", or_dash(account.name.as_deref())),
            ("email", or_dash(account.email.as_deref())),
            ("online", yes_or_no(account.is_online)),
            ("created", time_text(account.created_at)),
            ("origin", or_dash(account.origin.as_ref().map(AccountOrigin::line))),
            ("last login", or_dash(account.last_login.map(time_text))),
            ("last logout", or_dash(account.last_logout.map(time_text))),
            ("password", if account.has_password { "yes" } else { "none" }.to_owned()),
            ("source", or_dash(account.source.clone())),
            ("left its source", or_dash(account.left_source_at.map(time_text))),
            ("locked", or_dash(account.lock.as_ref().map(AccountLock::line))),
            (
                "last failed login",
                or_dash(account.last_failed_login.as_ref().map(FailedLogin::line)),
            ),
        ])
    }
}

/// List the bare JIDs of the locked accounts of a host.
#[derive(Debug, Default)]
pub struct ListLockedAccounts {
    /// The host.
    pub host: String,
    /// Maximum number of accounts.
    pub limit: u32,
}

impl Operation for ListLockedAccounts {
    const NAME: &str = "account.locked";
    const NEEDS: Needs = Needs::Login;
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let (host, size) = (cx.host(&self.host).await?, Page::size_of(Some(self.limit))?);
        let names = cx.storage.accounts().locked(host, size).await?;
        Ok(names.iter().map(|name| format!("{name}@{}", self.host)).collect())
    }
}

impl Account {
    fn of(cx: Call<'_>, domain: &str, account: &storage::Account, names: &HashMap<AccountId, PersonNames>) -> Self {
        let jid = Jid::from_parts(Some(&account.localpart), domain, None);
        let source = cx.authenticator.source_of(domain, &account.link);
        let [first, last, _nickname, email] = names.get(&account.id).cloned().unwrap_or_default();
        Self {
            jid: format!("{}@{domain}", account.localpart),
            name: Some(format!("{first} {last}").trim().to_owned()).filter(|name| !name.is_empty()),
            email: Some(email).filter(|email| !email.is_empty()),
            created_at: account.created_at,
            last_login: account.last_login,
            last_logout: account.last_logout,
            lock: account.lock.as_ref().map(|lock| AccountLock {
                reason: lock.reason.clone(),
                until: lock.until,
            }),
            is_online: jid.is_ok_and(|jid| cx.sessions.is_online(&jid)),
            has_password: account.has_keys || source.is_some(),
            last_failed_login: None,
            origin: None,
            is_waiting: account.lock.as_ref().is_some_and(storage::Lock::is_until_approval),
            source: source.map(str::to_owned),
            left_source_at: account.link.left_at,
        }
    }

    /// Real name and email address, or the one that is known.
    #[must_use]
    pub fn person(&self) -> Option<String> {
        match (&self.name, &self.email) {
            (Some(name), Some(email)) => Some(format!("{name}, {email}")),
            (name, email) => name.clone().or_else(|| email.clone()),
        }
    }

    /// These accounts as a command prints them.
    #[must_use]
    pub fn table(accounts: &[Self]) -> Printout {
        let headings = ["ACCOUNT", "CREATED", "LAST LOGIN", "PASSWORD", "LOCKED", "NAME"];
        Printout::table(accounts, headings, |account| {
            [
                account.jid.clone(),
                time_text(account.created_at),
                or_dash(account.last_login.map(time_text)),
                if account.has_password { "yes" } else { "none" }.to_owned(),
                or_dash(account.lock.as_ref().map(AccountLock::line)),
                or_dash(account.name.as_deref()),
            ]
        })
    }
}

impl AccountLock {
    fn line(&self) -> String {
        match (self.until.map(time_text), &self.reason) {
            (Some(until), Some(reason)) => format!("until {until}: {reason}"),
            (Some(until), None) => format!("until {until}"),
            (None, reason) => reason.as_deref().unwrap_or("yes").to_owned(),
        }
    }
}

impl FailedLogin {
    fn line(&self) -> String {
        let Self {
            reason,
            address,
            last_hour,
            ..
        } = self;
        let client = self
            .client
            .as_ref()
            .map(|client| format!(", {client}"))
            .unwrap_or_default();
        format!(
            "{}: {reason}, from {address}{client}; {last_hour} in the last hour",
            time_text(self.at)
        )
    }
}
