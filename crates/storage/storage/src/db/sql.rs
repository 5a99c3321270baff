//! SQL statements with per-dialect variants.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use sqlx::AssertSqlSafe;

use crate::DatabaseKind;

/// A statement with `?` placeholders.
///
/// SQLite and PostgreSQL usually share the same SQL, except where it reads the current time. MySQL gets a variant
/// wherever its syntax differs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sql {
    standard: &'static str,
    postgres: Option<&'static str>,
    mysql: Option<&'static str>,
    lock: Option<Lock>,
}

/// Row lock taken by a `SELECT` and held until the transaction ends.
#[derive(Clone, Copy, Debug)]
enum Lock {
    /// Exclusive: other transactions can neither lock nor modify the rows.
    Update,
    /// Shared: other transactions cannot modify the rows.
    Share,
}

impl From<&'static str> for Sql {
    fn from(standard: &'static str) -> Self {
        Self {
            standard,
            postgres: None,
            mysql: None,
            lock: None,
        }
    }
}

impl Sql {
    /// Interns a statement assembled from fixed fragments for one dialect. Every distinct string is leaked, so it must
    /// not embed values.
    pub(crate) fn interned(text: String) -> Self {
        static INTERNED: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        let mut interned = INTERNED.lock();
        if let Some(existing) = interned.get(text.as_str()) {
            return Self::from(*existing);
        }
        let text: &'static str = text.leak();
        interned.insert(text);
        Self::from(text)
    }

    /// Creates a statement with one form for SQLite and PostgreSQL, and another for MySQL and MariaDB.
    pub(crate) const fn with_mysql(standard: &'static str, mysql: &'static str) -> Self {
        Self {
            standard,
            postgres: None,
            mysql: Some(mysql),
            lock: None,
        }
    }

    /// Creates a statement with a separate form for each dialect. See also `timed!`.
    pub(crate) const fn per_dialect(sqlite: &'static str, postgres: &'static str, mysql: &'static str) -> Self {
        Self {
            standard: sqlite,
            postgres: Some(postgres),
            mysql: Some(mysql),
            lock: None,
        }
    }

    /// Creates a `SELECT` that locks its rows exclusively until the transaction ends. SQLite has a single writer and
    /// needs no lock.
    pub(crate) const fn for_update(standard: &'static str) -> Self {
        Self {
            standard,
            postgres: None,
            mysql: None,
            lock: Some(Lock::Update),
        }
    }

    /// Makes this `SELECT` lock its rows exclusively.
    pub(crate) const fn and_lock(mut self) -> Self {
        self.lock = Some(Lock::Update);
        self
    }

    /// Creates a `SELECT` that takes a shared lock, so its rows cannot change until the transaction ends.
    pub(crate) const fn for_share(standard: &'static str) -> Self {
        Self {
            standard,
            postgres: None,
            mysql: None,
            lock: Some(Lock::Share),
        }
    }

    /// Returns the default form, as written in the source.
    pub(crate) fn standard(self) -> &'static str {
        self.standard
    }

    /// Renders the statement in the dialect for `kind`.
    pub(crate) fn text(self, kind: DatabaseKind) -> String {
        match kind {
            DatabaseKind::Sqlite => self.sqlite().0,
            DatabaseKind::Postgres => self.postgres().0,
            DatabaseKind::Mysql => self.mysql().0,
        }
    }

    pub(super) fn sqlite(self) -> AssertSqlSafe<String> {
        // SQLite recompiles a statement on every execution if its LIMIT is a bare parameter.
        AssertSqlSafe(self.standard.replace("LIMIT ?", "LIMIT 0 + ?"))
    }

    pub(super) fn postgres(self) -> AssertSqlSafe<String> {
        let mut text = number_placeholders(self.postgres.unwrap_or(self.standard));
        text.push_str(self.postgres_lock());
        AssertSqlSafe(text)
    }

    /// Renders the statement for PostgreSQL, but keeps its `?` placeholders.
    pub(super) fn postgres_template(self) -> String {
        [self.postgres.unwrap_or(self.standard), self.postgres_lock()].concat()
    }

    fn postgres_lock(self) -> &'static str {
        match self.lock {
            Some(Lock::Update) => FOR_UPDATE,
            Some(Lock::Share) => " FOR SHARE",
            None => "",
        }
    }

    pub(super) fn mysql(self) -> AssertSqlSafe<String> {
        let mut text = String::from(self.mysql.unwrap_or(self.standard));
        text.push_str(match self.lock {
            Some(Lock::Update) => FOR_UPDATE,
            // MariaDB does not support FOR SHARE.
            Some(Lock::Share) => " LOCK IN SHARE MODE",
            None => "",
        });
        AssertSqlSafe(text)
    }
}

const FOR_UPDATE: &str = " FOR UPDATE";

/// Creates a statement that reads the database clock.
///
/// Each `now` between two literals expands to the Unix time in milliseconds, as in
/// `timed!("UPDATE t SET seen_at = " now " WHERE id = ?")`. If the statement blocks on a lock, the time may predate the
/// wait.
macro_rules! timed {
    ($first:literal $(now $rest:literal)+) => {
        $crate::db::Sql::per_dialect(
            concat!($first, $("CAST(unixepoch('subsec') * 1000 AS integer)", $rest),+),
            concat!($first, $("CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS bigint)", $rest),+),
            concat!($first, $("CAST(UNIX_TIMESTAMP(NOW(6)) * 1000 AS SIGNED)", $rest),+),
        )
    };
}

pub(crate) use timed;

/// Rewrites `?, ?` as `$1, $2` for PostgreSQL. Assumes that no SQL string literal contains a question mark.
pub(super) fn number_placeholders(sql: &str) -> String {
    let mut text = String::with_capacity(sql.len() + 16);
    for (index, part) in sql.split('?').enumerate() {
        if index > 0 {
            text.push('$');
            text.push_str(&index.to_string());
        }
        text.push_str(part);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_render_per_dialect() {
        let sql = Sql::for_update("SELECT a FROM b WHERE c = ? AND d = ?");
        assert_eq!(sql.sqlite().0, "SELECT a FROM b WHERE c = ? AND d = ?");
        assert_eq!(sql.postgres().0, "SELECT a FROM b WHERE c = $1 AND d = $2 FOR UPDATE");
        assert_eq!(sql.mysql().0, "SELECT a FROM b WHERE c = ? AND d = ? FOR UPDATE");
        assert_eq!(Sql::with_mysql("x ?", "y ?").mysql().0, "y ?");
        assert_eq!(Sql::from("x LIMIT ?").sqlite().0, "x LIMIT 0 + ?");
        let sql = Sql::for_share("SELECT a FROM b WHERE c = ?");
        assert_eq!(sql.sqlite().0, "SELECT a FROM b WHERE c = ?");
        assert_eq!(sql.postgres().0, "SELECT a FROM b WHERE c = $1 FOR SHARE");
        assert_eq!(sql.mysql().0, "SELECT a FROM b WHERE c = ? LOCK IN SHARE MODE");
    }

    #[test]
    fn timed_statements_use_dialect_clock_function() {
        let sql = timed!("SELECT " now ", a FROM b WHERE c > " now " AND d = ?").and_lock();
        for (text, clock) in [
            (sql.sqlite().0, "unixepoch("),
            (sql.postgres().0, "clock_timestamp("),
            (sql.mysql().0, "NOW("),
        ] {
            assert_eq!(text.matches(clock).count(), 2, "{text}");
            assert!(text.contains(", a FROM b WHERE c > "), "{text}");
        }
        assert!(sql.postgres().0.ends_with(" AND d = $1 FOR UPDATE"));
    }
}
