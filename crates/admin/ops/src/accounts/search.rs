//! Lists of accounts, with filters, and the search for them.

use std::collections::BTreeSet;

use storage::{AccountFilter, AccountId, Cursor, Host, HostId, LoginFilter};

use super::{Account, list::Cards};
use crate::{lookup::prepared_or_same, operation::prelude::*, sources::Source};

/// Maximum of [`AccountSelection::inactive_days`].
const INACTIVE_DAYS_MAX: u32 = 36_500;

/// Filters for accounts. An account must pass all that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct AccountSelection {
    /// Only locked accounts, and those that wait for approval.
    #[serde(default)]
    #[arg(long)]
    pub locked: bool,
    /// Only accounts that have a session.
    #[serde(default)]
    #[arg(long)]
    pub online: bool,
    /// Only accounts that have never logged in.
    #[serde(default)]
    #[arg(long)]
    pub never_logged_in: bool,
    /// Only accounts that are older than this number of days, and have had no session in that time.
    #[arg(long, value_name = "DAYS")]
    pub inactive_days: Option<u32>,
    /// Only members of this group.
    #[arg(long)]
    pub group: Option<String>,
    /// Only accounts of this source of accounts. `local`: those that have none.
    #[arg(long = "auth-backend", value_name = "NAME")]
    pub source: Option<String>,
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
    /// Further filters.
    #[serde(flatten)]
    pub selection: AccountSelection,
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
    const EFFECTS: &[Effect] = &[];
    type Output = AccountPage;

    async fn run(self, cx: Call<'_>) -> Result<AccountPage, OpsError> {
        let (size, filter) = (self.page.size()?, self.filter()?);
        let domain = prepared_or_same(&cx.domain_or_first(self.host).await?);
        let host = cx.host(&domain).await?;
        let filter = self.selection.apply(cx, host, &domain, filter).await?;
        let filter = filter.ok_or_else(|| self.selection.no_group())?;
        let mut stored = cx.storage.accounts().list(host, &filter, size + 1).await?;
        let next = cut_page(&mut stored, size).map(|account| format_cursor(&filter.cursor(account)));
        let cards = Cards::read(cx, &stored).await?;
        let accounts = stored.iter().map(|account| Account::of(cx, &domain, account, &cards));
        Ok(AccountPage {
            accounts: accounts.collect(),
            next,
        })
    }
}

impl ListAccounts {
    /// The order, the prefix and the start of the page.
    pub fn filter(&self) -> Result<AccountFilter, OpsError> {
        Ok(AccountFilter {
            prefix: self.prefix.trim().to_lowercase(),
            ..self.order.filter(self.descending, &self.page.after)?
        })
    }
}

/// Find accounts by a part of their address, real name or email address, on all hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct FindAccounts {
    /// Part of the user name, real name or email address, in any case; with an @, also of the account's address.
    #[serde(default)]
    pub text: String,
    /// The host. Default: all hosts that the token may access.
    #[arg(skip)]
    pub host: Option<String>,
    /// Whether a host with many accounts is searched only at the beginnings of names, which needs no read of them all.
    #[serde(skip)]
    #[arg(skip)]
    pub is_quick: bool,
    /// Sort order.
    #[serde(skip)]
    #[arg(skip)]
    pub order: AccountOrder,
    /// Whether the order is descending.
    #[serde(skip)]
    #[arg(skip)]
    pub descending: bool,
    /// Further filters.
    #[serde(flatten)]
    #[command(flatten)]
    pub selection: AccountSelection,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of found accounts, by host and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundAccounts {
    /// The accounts.
    pub accounts: Vec<Account>,
    /// Number of found accounts on all pages. At most 10,000 are counted at each host.
    pub total: usize,
    /// Whether more accounts match than were counted.
    pub is_cut: bool,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
    /// Whether a host was searched only at the beginnings of names.
    #[serde(skip)]
    pub was_quick: bool,
}

impl Operation for FindAccounts {
    const NAME: &str = "account.find";
    const ROUTE: Route = Route::get("/search/accounts");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = FoundAccounts;

    async fn run(self, cx: Call<'_>) -> Result<FoundAccounts, OpsError> {
        let (size, accounts) = (self.page.size()?, cx.storage.accounts());
        let (first_host, start) = self.start()?;
        let hosts = self.filters(cx, &start).await?;
        let (mut found, mut stored) = (FoundAccounts::default(), Vec::new());
        for (host, filter) in &hosts {
            let counted = match filter.text.is_empty() && self.selection == AccountSelection::default() {
                true => accounts.recent_count(host.id).await?,
                false => {
                    let counted = accounts.count_matching(host.id, filter).await?;
                    found.is_cut |= counted.is_cut;
                    counted.count
                }
            };
            found.total += usize::try_from(counted).unwrap_or_default();
            found.was_quick |= filter.is_text_at_start;
            // By name, the hosts follow each other.
            let after = match first_host {
                Some(first) if host.id.get() == first => start.after.clone(),
                Some(first) if (host.id.get() < first) != self.descending => continue,
                Some(_) => None,
                None => start.after.clone(),
            };
            stored.extend(
                accounts
                    .list(
                        host.id,
                        &AccountFilter {
                            after,
                            ..filter.clone()
                        },
                        size + 1,
                    )
                    .await?,
            );
        }
        stored.sort_by_cached_key(|account| (self.host_in_cursor(account), start.cursor(account)));
        if self.descending {
            stored.reverse();
        }
        found.next = cut_page(&mut stored, size).map(|last| {
            let host = self.host_in_cursor(last).map(|host| format!("@{host}"));
            format_cursor(&start.cursor(last)) + &host.unwrap_or_default()
        });
        let cards = Cards::read(cx, &stored).await?;
        found.accounts.extend(stored.iter().filter_map(|account| {
            let (host, _) = hosts.iter().find(|(host, _)| host.id == account.host)?;
            Some(Account::of(cx, &host.domain, account, &cards))
        }));
        Ok(found)
    }
}

impl Command for FindAccounts {
    fn print(&self, found: &FoundAccounts) -> Printout {
        Account::table(&found.accounts)
    }
}

impl FindAccounts {
    /// The start of the page. In the order by name, it is at a host.
    fn start(&self) -> Result<(Option<i64>, AccountFilter), OpsError> {
        let (after, host) = match (self.page.after.as_str(), self.order) {
            (after, AccountOrder::Name) if !after.is_empty() => {
                let (name, host) = after.split_once('@').ok_or(OpsError::BadCursor)?;
                (name, Some(host.parse().map_err(|_| OpsError::BadCursor)?))
            }
            (after, _) => (after, None),
        };
        Ok((host, self.order.filter(self.descending, after)?))
    }

    fn host_in_cursor(&self, account: &storage::Account) -> Option<i64> {
        (self.order == AccountOrder::Name).then_some(account.host.get())
    }

    /// The hosts to search, each with its filter.
    async fn filters(&self, cx: Call<'_>, start: &AccountFilter) -> Result<Vec<(Host, AccountFilter)>, OpsError> {
        let (text, mut filters) = (needle(&self.text), Vec::new());
        for host in hosts(cx, self.host.as_deref()).await? {
            let (accounts, all) = (cx.storage.accounts(), AccountFilter::default());
            let filter = AccountFilter {
                is_text_at_start: self.is_quick
                    && !text.is_empty()
                    && accounts.count_matching(host.id, &all).await?.is_cut,
                text: text.clone(),
                ..start.clone()
            };
            let filter = self.selection.apply(cx, host.id, &host.domain, filter).await?;
            filters.extend(filter.map(|filter| (host, filter)));
        }
        match filters.is_empty() && self.selection.group.is_some() {
            true => Err(self.selection.no_group()),
            false => Ok(filters),
        }
    }
}

/// List the names of the groups by which accounts can be filtered, sorted.
#[derive(Debug, Default)]
pub struct ListGroupNames {
    /// The host. Default: all hosts that the actor may access.
    pub host: Option<String>,
}

impl Operation for ListGroupNames {
    const NAME: &str = "group.names";
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let mut names = BTreeSet::new();
        for host in hosts(cx, self.host.as_deref()).await? {
            names.extend(cx.storage.groups().names(host.id).await?);
        }
        Ok(names.into_iter().take(storage::Groups::MAX_PER_HOST).collect())
    }
}

/// The requested host, or all that the actor may access.
async fn hosts(cx: Call<'_>, requested: Option<&str>) -> Result<Vec<Host>, OpsError> {
    let only = cx.only_host(requested.map(prepared_or_same).as_deref()).await?;
    let mut hosts = cx.storage.hosts().list().await?;
    hosts.retain(|host| only.is_none_or(|only| host.id == only));
    Ok(hosts)
}

impl AccountSelection {
    /// Adds these filters to one for a host. `None` if the host does not have the group.
    async fn apply(
        &self,
        cx: Call<'_>,
        host: HostId,
        domain: &str,
        mut filter: AccountFilter,
    ) -> Result<Option<AccountFilter>, OpsError> {
        filter.login = match (self.never_logged_in, self.inactive_days) {
            (false, None) => None,
            (true, None) => Some(LoginFilter::Never),
            (false, Some(days @ 1..=INACTIVE_DAYS_MAX)) => {
                // Their last login may be long ago.
                filter.except = cx.sessions.online_at(domain);
                // Administrators delete accounts from this list, so a clock jump must not put everyone on it.
                let now = cx.storage.clock().content_time();
                Some(LoginFilter::NotSince(storage::earlier(now, storage::days(days))))
            }
            (true, Some(_)) => {
                let why = text!("choose either accounts that have never logged in, or inactive ones");
                return Err(OpsError::invalid("inactive_days", why));
            }
            (false, Some(number)) => {
                let why = text!("{number} is not a number from 1 to {max}", max = INACTIVE_DAYS_MAX);
                return Err(OpsError::invalid("inactive_days", why));
            }
        };
        if let Some(name) = &self.group {
            let Some(group) = cx.storage.groups().get(host, name).await? else {
                return Ok(None);
            };
            filter.group = Some(group.number);
        }
        filter.is_locked = self.locked;
        filter.among = self.online.then(|| cx.sessions.online_at(domain));
        filter.source = self
            .source
            .clone()
            .map(|name| if name == Source::LOCAL { String::new() } else { name });
        Ok(Some(filter))
    }

    fn no_group(&self) -> OpsError {
        OpsError::NoGroup(self.group.clone().unwrap_or_default())
    }
}

impl AccountOrder {
    /// The filter for all accounts in this order, after a cursor.
    fn filter(self, is_descending: bool, after: &str) -> Result<AccountFilter, OpsError> {
        Ok(AccountFilter {
            order: match self {
                Self::Name => storage::AccountOrder::Name,
                Self::Created => storage::AccountOrder::Made,
                Self::LastLogin => storage::AccountOrder::LastLogin,
            },
            is_descending,
            after: match (after, self) {
                ("", _) => None,
                (name, Self::Name) => Some(Cursor::Name(name.to_owned())),
                (text, _) => Some(parse_cursor(text).ok_or(OpsError::BadCursor)?),
            },
            ..AccountFilter::default()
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

/// Text for the database: names are stored in lower case, and an address may have been copied with its resource.
fn needle(text: &str) -> String {
    let address = match text.split_once('/') {
        Some((address, _resource)) if address.contains('@') => address,
        _ => text,
    };
    address.trim().to_lowercase()
}
