//! Filtered, paginated listing and counting of a host's accounts.
//!
//! Every filter and every sort order has an index, but a query can use only one index. If one of the filters is
//! selective (matches few accounts), the query uses that filter's index to fetch the *candidates*, then applies the
//! other filters and sorts the result. Otherwise, it scans the index of the sort order, which fills a page quickly
//! because many rows match.

mod conditions;
#[cfg(test)]
mod tests;

use jiff::Timestamp;

use crate::accounts::select;
use crate::db::{Row, Sql, args};
use crate::{Account, AccountGroupId, AccountId, Accounts, DatabaseKind, HostId, StorageError};
use conditions::{Condition, Fragment};

/// Filters and sort order for listing a host's accounts. An account must match every filter.
#[derive(Debug, Clone, Default)]
pub struct AccountFilter {
    /// Matches localparts with this prefix.
    pub prefix: String,
    /// Lowercase substring to find in the localpart, vCard name or vCard email address. A string containing `@` is also
    /// matched against the bare JID.
    pub text: String,
    /// Whether `text` must match at the start of a field. Only such a search can use an index.
    pub is_prefix_search: bool,
    /// Matches only accounts that are currently locked.
    pub is_locked: bool,
    /// Matches only inactive accounts.
    pub login: Option<LoginFilter>,
    /// Matches only members of this group.
    pub group: Option<AccountGroupId>,
    /// Matches accounts from the named authentication backend. An empty string matches accounts without a backend.
    pub backend: Option<String>,
    /// Restricts the list to these localparts.
    pub only_localparts: Option<Vec<String>>,
    /// Excludes these localparts.
    pub excluded_localparts: Vec<String>,
    /// The sort key.
    pub order: AccountOrder,
    /// Sorts in descending order.
    pub is_descending: bool,
    /// Exclusive pagination cursor, taken from the last account on the previous page.
    pub after: Option<Cursor>,
}

/// Criterion for selecting inactive accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFilter {
    /// Accounts that have never logged in.
    Never,
    /// Accounts created before this time that have not logged in or out since.
    NotSince(Timestamp),
}

/// Sort key for an account list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccountOrder {
    /// The localpart.
    #[default]
    Name,
    /// The creation time.
    Created,
    /// The last login time. Accounts that have never logged in sort first.
    LastLogin,
}

/// Pagination cursor for an account list. Cursors of the same variant compare in list order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cursor {
    /// The localpart, when sorting by name.
    Name(String),
    /// The timestamp (Unix epoch for "never") and account ID, when sorting by time.
    Time(Timestamp, AccountId),
}

/// A capped count of matching accounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AccountCount {
    /// Number of accounts, at most [`Accounts::MAX_COUNT`].
    pub count: u64,
    /// Whether the true count may be higher.
    pub is_truncated: bool,
}

/// The subset of accounts that a query examines.
struct Candidates {
    /// Subquery that selects the candidates' IDs.
    ids: Fragment,
    /// Whether the subquery yields more than [`Accounts::MAX_COUNT`] rows. The excess is ignored.
    is_truncated: bool,
}

impl AccountFilter {
    /// Returns the cursor that resumes the list after `account`.
    #[must_use]
    pub fn cursor(&self, account: &Account) -> Cursor {
        match self.order {
            AccountOrder::Name => Cursor::Name(account.localpart.clone()),
            AccountOrder::Created => Cursor::Time(account.created_at, account.id),
            AccountOrder::LastLogin => Cursor::Time(account.last_login.unwrap_or_default(), account.id),
        }
    }
}

impl Accounts {
    /// Maximum number of accounts that a list query counts or sorts. Large enough to cover any group.
    pub const MAX_COUNT: u32 = 10_000;

    /// Reads a page of at most `limit` accounts.
    ///
    /// A cursor for a different sort key is ignored. The list may be incomplete if more than [`Self::MAX_COUNT`]
    /// names start with [`AccountFilter::text`].
    #[crate::boxed]
    pub async fn list(&self, host: HostId, filter: &AccountFilter, limit: u32) -> Result<Vec<Account>, StorageError> {
        let kind = self.db.kind();
        let conditions = filter.conditions(kind, host, self.clock.now());
        let candidates = self.candidates(&conditions).await?;
        let (index, key) = filter.order.index(kind);
        let direction = if filter.is_descending { "DESC" } else { "ASC" };
        let order = match filter.order {
            AccountOrder::Name => format!(" ORDER BY {key} {direction} LIMIT ?"),
            _ => format!(" ORDER BY {key} {direction}, id {direction} LIMIT ?"),
        };
        let query = Fragment::new(select!(), [])
            .append(from_and_where(host, candidates, index, conditions))
            .append(filter.after_cursor())
            .append(Fragment::new(order, [i64::from(limit).into()]));
        self.read(query).await?.iter().map(Account::read).collect()
    }

    /// Counts the accounts on all pages of [`Self::list`].
    #[crate::boxed]
    pub async fn count_matching(&self, host: HostId, filter: &AccountFilter) -> Result<AccountCount, StorageError> {
        let conditions = filter.conditions(self.db.kind(), host, self.clock.now());
        let candidates = self.candidates(&conditions).await?;
        let max = u64::from(Self::MAX_COUNT);
        let is_truncated = candidates.as_ref().is_some_and(|found| found.is_truncated);
        // With the last-login index, SQLite would first scan all recently created accounts that have never logged in.
        let is_inactive = matches!(filter.login, Some(LoginFilter::NotSince(_)));
        let index = if is_inactive {
            AccountOrder::Created.index(self.db.kind()).0
        } else {
            ""
        };
        let query = Fragment::new("SELECT 1 AS found", []).append(from_and_where(host, candidates, index, conditions));
        let count = self.count_capped(query).await?;
        Ok(AccountCount {
            count: count.min(max),
            is_truncated: is_truncated || count > max,
        })
    }

    /// Returns the number of accounts on a host. Above [`Self::MAX_COUNT`], returns the value last cached by
    /// [`Self::store_count`].
    #[crate::boxed]
    pub async fn recent_count(&self, host: HostId) -> Result<u64, StorageError> {
        const STORED: &str = "SELECT accounts FROM account_counts WHERE host_id = ?";
        let AccountCount { count, is_truncated } = self.count_matching(host, &AccountFilter::default()).await?;
        if !is_truncated {
            return Ok(count);
        }
        match self.db.row(STORED, args![host.get()]).await? {
            Some(row) => Ok(row.int(0)?.unsigned_abs()),
            None => self.store_count(host).await,
        }
    }

    /// Counts all accounts on a host, caching large counts for [`Self::recent_count`].
    #[crate::boxed]
    pub async fn store_count(&self, host: HostId) -> Result<u64, StorageError> {
        const STORE: Sql = Sql::with_mysql(
            "INSERT INTO account_counts (host_id, accounts) VALUES (?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET accounts = excluded.accounts",
            "INSERT INTO account_counts (host_id, accounts) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE accounts = VALUES(accounts)",
        );
        const DELETE: &str = "DELETE FROM account_counts WHERE host_id = ?";
        let count = self.count(host).await?;
        match count > u64::from(Self::MAX_COUNT) {
            true => self.db.execute(STORE, args![host.get(), count.cast_signed()]).await?,
            false => self.db.execute(DELETE, args![host.get()]).await?,
        };
        Ok(count)
    }

    /// Picks the candidates from the first selective filter. Returns `None` if the query should scan the sort index
    /// instead.
    async fn candidates(&self, conditions: &[Condition]) -> Result<Option<Candidates>, StorageError> {
        let mut truncated = None;
        for condition in conditions {
            let Some(ids) = condition.candidate_query.clone() else {
                continue;
            };
            let is_truncated = self.count_capped(ids.clone()).await? > u64::from(Self::MAX_COUNT);
            if !is_truncated {
                return Ok(Some(Candidates { ids, is_truncated }));
            }
            if condition.requires_candidates {
                truncated = Some(Candidates { ids, is_truncated });
            }
        }
        Ok(truncated)
    }

    /// Counts a query's rows, stopping at [`Self::MAX_COUNT`] + 1.
    async fn count_capped(&self, query: Fragment) -> Result<u64, StorageError> {
        let end = Fragment::new(" LIMIT ?) counted", [i64::from(Self::MAX_COUNT + 1).into()]);
        let rows = self
            .read(Fragment::new("SELECT COUNT(*) FROM (", []).append(query).append(end))
            .await?;
        Ok(rows.first().map_or(Ok(0), |row| row.int(0))?.unsigned_abs())
    }

    async fn read(&self, query: Fragment) -> Result<Vec<Row>, StorageError> {
        self.db.rows(Sql::interned(query.text.clone()), &query.values()).await
    }
}

/// Builds the `FROM` and `WHERE` clauses. SQLite has no planner statistics, so the query plan is forced: by
/// `CROSS JOIN` if there are candidates, and otherwise by the index hint in `index`.
fn from_and_where(host: HostId, candidates: Option<Candidates>, index: &str, conditions: Vec<Condition>) -> Fragment {
    let source = match candidates {
        Some(Candidates { ids, .. }) => Fragment::new(" FROM (SELECT DISTINCT found FROM (", [])
            .append(ids)
            .append(Fragment::new(
                " LIMIT ?) ids) few CROSS JOIN accounts WHERE id = few.found AND host_id = ?",
                [i64::from(Accounts::MAX_COUNT).into(), host.get().into()],
            )),
        None => Fragment::new(format!(" FROM accounts{index} WHERE host_id = ?"), [host.get().into()]),
    };
    conditions.into_iter().fold(source, |all, condition| {
        all.append(Fragment::new(" AND ", [])).append(condition.predicate)
    })
}

impl AccountOrder {
    /// Returns the index hint (SQLite only) and the sort expression for this order.
    fn index(self, kind: DatabaseKind) -> (&'static str, &'static str) {
        let (index, key) = match self {
            Self::Name => (" INDEXED BY sqlite_autoindex_accounts_1", "localpart"),
            Self::Created => (" INDEXED BY accounts_by_creation", "created_at"),
            Self::LastLogin => (" INDEXED BY accounts_by_login", conditions::LAST_LOGIN),
        };
        match (kind, self) {
            (DatabaseKind::Sqlite, _) => (index, key),
            // MySQL indexes the plain column, where NULL already sorts first.
            (DatabaseKind::Mysql, Self::LastLogin) => ("", "last_login"),
            _ => ("", key),
        }
    }
}
