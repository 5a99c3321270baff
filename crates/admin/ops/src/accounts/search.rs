//! Listing, filtering and searching accounts.

use std::collections::BTreeSet;

use storage::{AccountFilter, AccountId, Cursor, Host, HostId, LoginFilter};

use super::{Account, list::VcardSummaries};
use crate::{auth_backends::BackendInfo, lookup::normalize_domain, operation::prelude::*};

/// Upper bound for [`AccountSelection::inactive_days`].
const MAX_INACTIVE_DAYS: u32 = 36_500;

/// Account filters. An account must match every filter that is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, Args)]
pub struct AccountSelection {
    /// Only accounts that are locked or awaiting approval.
    #[serde(default)]
    #[arg(long)]
    pub locked: bool,
    /// Only accounts with an active session.
    #[serde(default)]
    #[arg(long)]
    pub online: bool,
    /// Only accounts that have never logged in.
    #[serde(default)]
    #[arg(long)]
    pub never_logged_in: bool,
    /// Only accounts that have had no session for this many days and are at least that old.
    #[arg(long, value_name = "DAYS")]
    pub inactive_days: Option<u32>,
    /// Only members of this group.
    #[arg(long)]
    pub group: Option<String>,
    /// Only accounts from this authentication backend. Use `local` for accounts without one.
    #[serde(rename = "source")]
    #[arg(long = "auth-backend", value_name = "NAME")]
    pub backend: Option<String>,
}

/// Sort order for account listings.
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

/// List a host's accounts.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListAccounts {
    /// Domain of the host. Defaults to the first host that the token can access.
    pub host: Option<String>,
    /// Only usernames with this prefix.
    #[serde(default)]
    pub prefix: String,
    /// Sort order. By default, accounts are sorted by name.
    #[serde(default)]
    #[schema(inline)]
    pub order: AccountOrder,
    /// Sort in descending order.
    #[serde(default)]
    pub descending: bool,
    /// Additional filters.
    #[serde(flatten)]
    pub selection: AccountSelection,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of accounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountPage {
    /// Accounts on this page.
    pub accounts: Vec<Account>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

impl Operation for ListAccounts {
    const NAME: &str = "account.list";
    const ROUTE: Route = Route::get("/accounts");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = AccountPage;

    async fn run(self, cx: Call<'_>) -> Result<AccountPage, OpsError> {
        let size = self.page.size()?;
        let filter = self.filter()?;
        let domain = normalize_domain(&cx.domain_or_first(self.host).await?);
        let host = cx.host(&domain).await?;
        let filter = self.selection.apply(cx, host, &domain, filter).await?;
        let filter = filter.ok_or_else(|| self.selection.group_not_found())?;
        let mut stored = cx.storage.accounts().list(host, &filter, size + 1).await?;
        let next = truncate_page(&mut stored, size).map(|account| format_cursor(&filter.cursor(account)));
        let vcard_summaries = VcardSummaries::read(cx, &stored).await?;
        let accounts = stored
            .iter()
            .map(|account| Account::from_stored(cx, &domain, account, &vcard_summaries));
        Ok(AccountPage {
            accounts: accounts.collect(),
            next,
        })
    }
}

impl ListAccounts {
    /// Builds a storage filter from the sort order, prefix and cursor.
    pub fn filter(&self) -> Result<AccountFilter, OpsError> {
        Ok(AccountFilter {
            prefix: self.prefix.trim().to_lowercase(),
            ..self.order.filter(self.descending, &self.page.after)?
        })
    }
}

/// Search all hosts for accounts by JID, full name or email address.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct FindAccounts {
    /// Case-insensitive substring of the username, full name or email address. Text containing @ also matches the JID.
    #[serde(default)]
    pub text: String,
    /// Host to search. Defaults to all hosts that the token can access.
    #[arg(skip)]
    pub host: Option<String>,
    /// Whether to match only name prefixes on large hosts, which avoids a full scan.
    #[serde(skip)]
    #[arg(skip)]
    pub allow_prefix_search: bool,
    /// Sort order.
    #[serde(skip)]
    #[arg(skip)]
    pub order: AccountOrder,
    /// Whether the order is descending.
    #[serde(skip)]
    #[arg(skip)]
    pub descending: bool,
    /// Additional filters.
    #[serde(flatten)]
    #[command(flatten)]
    pub selection: AccountSelection,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of matching accounts, sorted by host and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundAccounts {
    /// Accounts on this page.
    pub accounts: Vec<Account>,
    /// Total number of matches across all pages, counting at most 10,000 per host.
    pub total: usize,
    /// Whether more accounts match than were counted.
    #[serde(rename = "is_cut")]
    pub is_truncated: bool,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether any host was searched by name prefix only.
    #[serde(skip)]
    pub used_prefix_search: bool,
}

impl Operation for FindAccounts {
    const NAME: &str = "account.find";
    const ROUTE: Route = Route::get("/search/accounts");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = FoundAccounts;

    async fn run(self, cx: Call<'_>) -> Result<FoundAccounts, OpsError> {
        let size = self.page.size()?;
        let accounts = cx.storage.accounts();
        let (first_host, base_filter) = self.parse_page_cursor()?;
        let hosts = self.host_filters(cx, &base_filter).await?;

        let mut results = FoundAccounts::default();
        let mut stored = Vec::new();
        for (host, filter) in &hosts {
            let count = match filter.text.is_empty() && self.selection == AccountSelection::default() {
                true => accounts.recent_count(host.id).await?,
                false => {
                    let count = accounts.count_matching(host.id, filter).await?;
                    results.is_truncated |= count.is_truncated;
                    count.count
                }
            };
            results.total += usize::try_from(count).unwrap_or_default();
            results.used_prefix_search |= filter.is_prefix_search;
            // When sorting by name, results are grouped by host, so skip the hosts before the cursor.
            let after = match first_host {
                Some(first) if host.id.get() == first => base_filter.after.clone(),
                Some(first) if (host.id.get() < first) != self.descending => continue,
                Some(_) => None,
                None => base_filter.after.clone(),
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

        stored.sort_by_cached_key(|account| (self.host_in_cursor(account), base_filter.cursor(account)));
        if self.descending {
            stored.reverse();
        }
        results.next = truncate_page(&mut stored, size).map(|last| {
            let host = self.host_in_cursor(last).map(|host| format!("@{host}"));
            format_cursor(&base_filter.cursor(last)) + &host.unwrap_or_default()
        });

        let vcard_summaries = VcardSummaries::read(cx, &stored).await?;
        results.accounts.extend(stored.iter().filter_map(|account| {
            let (host, _) = hosts.iter().find(|(host, _)| host.id == account.host)?;
            Some(Account::from_stored(cx, &host.domain, account, &vcard_summaries))
        }));
        Ok(results)
    }
}

impl Command for FindAccounts {
    fn print(&self, target: &FoundAccounts) -> Printout {
        Account::table(&target.accounts)
    }
}

impl FindAccounts {
    /// Parses the page cursor into a filter. When sorting by name, also returns the ID of the host to resume at.
    fn parse_page_cursor(&self) -> Result<(Option<i64>, AccountFilter), OpsError> {
        let (after, host) = match (self.page.after.as_str(), self.order) {
            (after, AccountOrder::Name) if !after.is_empty() => {
                let (name, host) = after.split_once('@').ok_or(OpsError::BadCursor)?;
                (name, Some(host.parse().map_err(|_| OpsError::BadCursor)?))
            }
            (after, _) => (after, None),
        };
        Ok((host, self.order.filter(self.descending, after)?))
    }

    /// Returns the host ID that becomes part of the account's sort key and cursor. Only name order groups results by
    /// host.
    fn host_in_cursor(&self, account: &storage::Account) -> Option<i64> {
        (self.order == AccountOrder::Name).then_some(account.host.get())
    }

    /// Returns the hosts to search, each with its own filter.
    async fn host_filters(
        &self,
        cx: Call<'_>,
        base_filter: &AccountFilter,
    ) -> Result<Vec<(Host, AccountFilter)>, OpsError> {
        let text = normalize_search_text(&self.text);
        let mut filters = Vec::new();
        for host in accessible_hosts(cx, self.host.as_deref()).await? {
            let accounts = cx.storage.accounts();
            let all = AccountFilter::default();
            let filter = AccountFilter {
                is_prefix_search: self.allow_prefix_search
                    && !text.is_empty()
                    && accounts.count_matching(host.id, &all).await?.is_truncated,
                text: text.clone(),
                ..base_filter.clone()
            };
            let filter = self.selection.apply(cx, host.id, &host.domain, filter).await?;
            filters.extend(filter.map(|filter| (host, filter)));
        }
        match filters.is_empty() && self.selection.group.is_some() {
            true => Err(self.selection.group_not_found()),
            false => Ok(filters),
        }
    }
}

/// List the group names available as account filters, in sorted order.
#[derive(Debug, Default)]
pub struct ListGroupNames {
    /// Domain of the host. Defaults to all hosts that the actor can access.
    pub host: Option<String>,
}

impl Operation for ListGroupNames {
    const NAME: &str = "group.names";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let mut names = BTreeSet::new();
        for host in accessible_hosts(cx, self.host.as_deref()).await? {
            names.extend(cx.storage.groups().names(host.id).await?);
        }
        Ok(names.into_iter().take(storage::Groups::MAX_PER_HOST).collect())
    }
}

/// Returns the requested host, or all hosts that the actor can access.
async fn accessible_hosts(cx: Call<'_>, requested: Option<&str>) -> Result<Vec<Host>, OpsError> {
    let selected = cx.host_filter(requested.map(normalize_domain).as_deref()).await?;
    let mut hosts = cx.storage.hosts().list().await?;
    hosts.retain(|host| selected.is_none_or(|selected| host.id == selected));
    Ok(hosts)
}

impl AccountSelection {
    /// Merges this selection into `filter` for one host. Returns `None` if the selected group does not exist there.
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
            (false, Some(days @ 1..=MAX_INACTIVE_DAYS)) => {
                // An online account is active even if its last login was long ago.
                filter.excluded_localparts = cx.sessions.online_localparts(domain);
                // Administrators use this list to delete accounts. Use a time that is protected against clock jumps, so
                // that a wrong clock cannot make every account look inactive.
                let now = cx.storage.clock().content_time();
                Some(LoginFilter::NotSince(storage::earlier(now, storage::days(days))))
            }
            (true, Some(_)) => {
                let reason = text!("choose either inactive accounts or accounts that have never logged in");
                return Err(OpsError::invalid("inactive_days", reason));
            }
            (false, Some(number)) => {
                let reason = text!("{number} is not a number from 1 to {max}", max = MAX_INACTIVE_DAYS);
                return Err(OpsError::invalid("inactive_days", reason));
            }
        };
        if let Some(name) = &self.group {
            let Some(group) = cx.storage.groups().get(host, name).await? else {
                return Ok(None);
            };
            filter.group = Some(group.id);
        }
        filter.is_locked = self.locked;
        filter.only_localparts = self.online.then(|| cx.sessions.online_localparts(domain));
        filter.backend = self.backend.clone().map(|name| {
            if name == BackendInfo::LOCAL {
                String::new()
            } else {
                name
            }
        });
        Ok(Some(filter))
    }

    fn group_not_found(&self) -> OpsError {
        OpsError::GroupNotFound(self.group.clone().unwrap_or_default())
    }
}

impl AccountOrder {
    /// Builds a filter that matches all accounts in this order, starting after the given cursor.
    fn filter(self, is_descending: bool, after: &str) -> Result<AccountFilter, OpsError> {
        Ok(AccountFilter {
            order: match self {
                Self::Name => storage::AccountOrder::Name,
                Self::Created => storage::AccountOrder::Created,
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

/// Normalizes a search term: lowercases it to match stored names, and strips the resource from a pasted full JID.
fn normalize_search_text(text: &str) -> String {
    let address = match text.split_once('/') {
        Some((address, _resource)) if address.contains('@') => address,
        _ => text,
    };
    address.trim().to_lowercase()
}
