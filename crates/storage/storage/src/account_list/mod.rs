//! Lists of the accounts of a host, with filters, and their lengths.
//!
//! Every filter and every order has an index, but a query can follow only one. If one of the filters lets few accounts
//! pass, these are read and sorted. Otherwise the query follows the index of the order, and soon has a full page.

mod conditions;
#[cfg(test)]
mod tests;

use jiff::Timestamp;

use crate::accounts::select;
use crate::db::{Row, Sql, args};
use crate::{Account, AccountId, Accounts, DatabaseKind, GroupNumber, HostId, StorageError};
use conditions::{Condition, Part};

/// Filter and order for a list of accounts of one host. An account must pass all filters.
#[derive(Debug, Clone, Default)]
pub struct AccountFilter {
    /// Only localparts that start with this text.
    pub prefix: String,
    /// Only accounts with this text in their localpart, or in the name or the email address of their vCard. With an
    /// `@`, it can also be in their bare JID. It is in lower case.
    pub text: String,
    /// Whether `text` must be at the beginning of one of these. Only then can an index find it.
    pub is_text_at_start: bool,
    /// Only accounts that are locked now.
    pub is_locked: bool,
    /// Only accounts that are not in use.
    pub login: Option<LoginFilter>,
    /// Only members of this group.
    pub group: Option<GroupNumber>,
    /// Only accounts of the source with this name. Empty: those that have no source.
    pub source: Option<String>,
    /// Only these localparts.
    pub among: Option<Vec<String>>,
    /// None of these localparts.
    pub except: Vec<String>,
    /// The sort key.
    pub order: AccountOrder,
    /// Sorts in descending order.
    pub is_descending: bool,
    /// Position of the last account of the previous page. The list starts after it.
    pub after: Option<Cursor>,
}

/// Accounts that are not in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFilter {
    /// Those without any login.
    Never,
    /// Those that were created before this time, and have had no login and no logout since.
    NotSince(Timestamp),
}

/// Sort key of a list of accounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AccountOrder {
    /// The localpart.
    #[default]
    Name,
    /// The creation time.
    Made,
    /// The time of the last login. Accounts without a login come first.
    LastLogin,
}

/// A position in a list of accounts. Positions of one kind compare as the list is sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cursor {
    /// In a list sorted by name: the localpart.
    Name(String),
    /// In a list sorted by a time: the time (1970 for never) and the id.
    Time(Timestamp, AccountId),
}

/// Length of a list of accounts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AccountCount {
    /// Number of accounts, at most [`Accounts::COUNTED_MAX`].
    pub count: u64,
    /// Whether there may be more.
    pub is_cut: bool,
}

/// The accounts among which a query looks.
struct Candidates {
    /// Query for their ids.
    ids: Part,
    /// Whether it has more than [`Accounts::COUNTED_MAX`], which are left out.
    is_cut: bool,
}

impl AccountFilter {
    /// The position of an account in the list.
    #[must_use]
    pub fn cursor(&self, account: &Account) -> Cursor {
        match self.order {
            AccountOrder::Name => Cursor::Name(account.localpart.clone()),
            AccountOrder::Made => Cursor::Time(account.created_at, account.id),
            AccountOrder::LastLogin => Cursor::Time(account.last_login.unwrap_or_default(), account.id),
        }
    }
}

impl Accounts {
    /// Maximum number of accounts that are counted or sorted for a list. No group has more members.
    pub const COUNTED_MAX: u32 = 10_000;

    /// Reads a page of at most `limit` accounts. A cursor that belongs to another sort key is ignored. If more than
    /// [`Self::COUNTED_MAX`] names start with [`AccountFilter::text`], the list may lack some.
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
        let query = Part::new(select!(), [])
            .then(matching(host, candidates, index, conditions))
            .then(filter.start())
            .then(Part::new(order, [i64::from(limit).into()]));
        self.read(query).await?.iter().map(Account::read).collect()
    }

    /// Counts the accounts on all pages of [`Self::list`].
    #[crate::boxed]
    pub async fn count_matching(&self, host: HostId, filter: &AccountFilter) -> Result<AccountCount, StorageError> {
        let conditions = filter.conditions(self.db.kind(), host, self.clock.now());
        let candidates = self.candidates(&conditions).await?;
        let max = u64::from(Self::COUNTED_MAX);
        let is_cut = candidates.as_ref().is_some_and(|found| found.is_cut);
        // By their last login, SQLite would first read all new accounts that have never logged in.
        let is_inactive = matches!(filter.login, Some(LoginFilter::NotSince(_)));
        let index = if is_inactive {
            AccountOrder::Made.index(self.db.kind()).0
        } else {
            ""
        };
        let query = Part::new("SELECT 1 AS found", []).then(matching(host, candidates, index, conditions));
        let count = self.count_some(query).await?;
        Ok(AccountCount {
            count: count.min(max),
            is_cut: is_cut || count > max,
        })
    }

    /// Number of accounts of a host. One above [`Self::COUNTED_MAX`] is that of the last [`Self::store_count`].
    #[crate::boxed]
    pub async fn recent_count(&self, host: HostId) -> Result<u64, StorageError> {
        const STORED: &str = "SELECT accounts FROM account_counts WHERE host_id = ?";
        let AccountCount { count, is_cut } = self.count_matching(host, &AccountFilter::default()).await?;
        if !is_cut {
            return Ok(count);
        }
        match self.db.row(STORED, args![host.get()]).await? {
            Some(row) => Ok(row.int(0)?.unsigned_abs()),
            None => self.store_count(host).await,
        }
    }

    /// Counts all accounts of a host for [`Self::recent_count`]. Returns their number.
    #[crate::boxed]
    pub async fn store_count(&self, host: HostId) -> Result<u64, StorageError> {
        const STORE: Sql = Sql::differing(
            "INSERT INTO account_counts (host_id, accounts) VALUES (?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET accounts = excluded.accounts",
            "INSERT INTO account_counts (host_id, accounts) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE accounts = VALUES(accounts)",
        );
        const FORGET: &str = "DELETE FROM account_counts WHERE host_id = ?";
        let count = self.count(host).await?;
        match count > u64::from(Self::COUNTED_MAX) {
            true => self.db.execute(STORE, args![host.get(), count.cast_signed()]).await?,
            false => self.db.execute(FORGET, args![host.get()]).await?,
        };
        Ok(count)
    }

    /// The accounts of the first filter that lets few pass. `None`: the query follows the index of the order.
    async fn candidates(&self, conditions: &[Condition]) -> Result<Option<Candidates>, StorageError> {
        let mut cut = None;
        for condition in conditions {
            let Some(ids) = condition.ids.clone() else { continue };
            let is_cut = self.count_some(ids.clone()).await? > u64::from(Self::COUNTED_MAX);
            if !is_cut {
                return Ok(Some(Candidates { ids, is_cut }));
            }
            if condition.needs_ids {
                cut = Some(Candidates { ids, is_cut });
            }
        }
        Ok(cut)
    }

    /// Counts the rows of a query up to [`Self::COUNTED_MAX`] + 1.
    async fn count_some(&self, query: Part) -> Result<u64, StorageError> {
        let end = Part::new(" LIMIT ?) counted", [i64::from(Self::COUNTED_MAX + 1).into()]);
        let rows = self
            .read(Part::new("SELECT COUNT(*) FROM (", []).then(query).then(end))
            .await?;
        Ok(rows.first().map_or(Ok(0), |row| row.int(0))?.unsigned_abs())
    }

    async fn read(&self, query: Part) -> Result<Vec<Row>, StorageError> {
        self.db.rows(Sql::assembled(query.text.clone()), &query.values()).await
    }
}

/// The clauses `FROM` and `WHERE`. SQLite has no statistics, so `CROSS JOIN` and `index` tell it the way.
fn matching(host: HostId, candidates: Option<Candidates>, index: &str, conditions: Vec<Condition>) -> Part {
    let source = match candidates {
        Some(Candidates { ids, .. }) => Part::new(" FROM (SELECT DISTINCT found FROM (", [])
            .then(ids)
            .then(Part::new(
                " LIMIT ?) ids) few CROSS JOIN accounts WHERE id = few.found AND host_id = ?",
                [i64::from(Accounts::COUNTED_MAX).into(), host.get().into()],
            )),
        None => Part::new(format!(" FROM accounts{index} WHERE host_id = ?"), [host.get().into()]),
    };
    conditions.into_iter().fold(source, |all, condition| {
        all.then(Part::new(" AND ", [])).then(condition.test)
    })
}

impl AccountOrder {
    /// The clause that makes SQLite use the index of this order, and the sorted value.
    fn index(self, kind: DatabaseKind) -> (&'static str, &'static str) {
        let (index, key) = match self {
            Self::Name => (" INDEXED BY sqlite_autoindex_accounts_1", "localpart"),
            Self::Made => (" INDEXED BY accounts_by_creation", "created_at"),
            Self::LastLogin => (" INDEXED BY accounts_by_login", conditions::LAST_LOGIN),
        };
        match (kind, self) {
            (DatabaseKind::Sqlite, _) => (index, key),
            // The index of MySQL has the column, and NULL comes first there.
            (DatabaseKind::Mysql, Self::LastLogin) => ("", "last_login"),
            _ => ("", key),
        }
    }
}
