//! Usage statistics, with one row per host and UTC day. All nodes contribute to the current day's row.

use jiff::Timestamp;

use crate::clock::TimeSlots;
use crate::db::{Db, Row, Sql, args};
use crate::{Cutoff, HostId, StorageError};

/// A host's usage on one day.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DayStatistics {
    /// Start of the day, UTC.
    pub at: Timestamp,
    /// Accounts that logged in.
    pub active_accounts: u64,
    /// Accounts created.
    pub new_accounts: u64,
    /// Messages sent by the host's users.
    pub messages: u64,
    /// Peak number of concurrent client sessions.
    pub sessions: u64,
}

/// Converts between timestamps and the day numbers stored in the `day` column.
const DAYS: TimeSlots = TimeSlots(crate::days(1));

/// Store for daily per-host statistics.
#[derive(Clone)]
pub struct Statistics {
    db: Db,
}

impl Statistics {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Adds to the message count for the day containing `at`.
    #[crate::boxed]
    pub async fn add_messages(&self, host: HostId, at: Timestamp, messages: u64) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO host_statistics (host_id, day, active_accounts, new_accounts, messages, sessions) \
             VALUES (?, ?, 0, 0, ?, 0) ON CONFLICT (host_id, day) DO UPDATE \
             SET messages = host_statistics.messages + excluded.messages",
            "INSERT INTO host_statistics (host_id, day, active_accounts, new_accounts, messages, sessions) \
             VALUES (?, ?, 0, 0, ?, 0) ON DUPLICATE KEY UPDATE messages = messages + VALUES(messages)",
        );
        let messages = i64::try_from(messages).unwrap_or(i64::MAX);
        let mut tx = self.db.begin().await?;
        tx.execute(ADD, args![host.get(), DAYS.number_at(at), messages]).await?;
        tx.commit().await
    }

    /// Records the account and session counts for the day containing `at`. Repeated calls keep the maximum of each
    /// value.
    #[crate::boxed]
    pub async fn record(&self, host: HostId, at: Timestamp, sessions: u64) -> Result<(), StorageError> {
        // MySQL indexes the plain column, whereas the other databases use an expression index.
        const ACTIVE: Sql = Sql::with_mysql(
            "SELECT COUNT(*) FROM accounts WHERE host_id = ? AND COALESCE(last_login, 0) >= ?",
            "SELECT COUNT(*) FROM accounts WHERE host_id = ? AND last_login >= ?",
        );
        const NEW: &str = "SELECT COUNT(*) FROM accounts WHERE host_id = ? AND created_at >= ?";
        const RECORD: Sql = Sql::per_dialect(
            "INSERT INTO host_statistics (host_id, day, active_accounts, new_accounts, messages, sessions) \
             VALUES (?, ?, ?, ?, 0, ?) ON CONFLICT (host_id, day) DO UPDATE SET \
             active_accounts = MAX(host_statistics.active_accounts, excluded.active_accounts), \
             new_accounts = MAX(host_statistics.new_accounts, excluded.new_accounts), \
             sessions = MAX(host_statistics.sessions, excluded.sessions)",
            "INSERT INTO host_statistics (host_id, day, active_accounts, new_accounts, messages, sessions) \
             VALUES (?, ?, ?, ?, 0, ?) ON CONFLICT (host_id, day) DO UPDATE SET \
             active_accounts = GREATEST(host_statistics.active_accounts, excluded.active_accounts), \
             new_accounts = GREATEST(host_statistics.new_accounts, excluded.new_accounts), \
             sessions = GREATEST(host_statistics.sessions, excluded.sessions)",
            "INSERT INTO host_statistics (host_id, day, active_accounts, new_accounts, messages, sessions) \
             VALUES (?, ?, ?, ?, 0, ?) ON DUPLICATE KEY UPDATE \
             active_accounts = GREATEST(active_accounts, VALUES(active_accounts)), \
             new_accounts = GREATEST(new_accounts, VALUES(new_accounts)), \
             sessions = GREATEST(sessions, VALUES(sessions))",
        );

        let day = DAYS.number_at(at);
        let mut counts = [0, 0];
        for (count, sql) in counts.iter_mut().zip([ACTIVE, NEW.into()]) {
            let row = self.db.row(sql, args![host.get(), DAYS.start_time(day)]).await?;
            *count = row.map_or(Ok(0), |row| row.int(0))?;
        }
        let [active, new] = counts;
        let sessions = i64::try_from(sessions).unwrap_or(i64::MAX);
        let values = args![host.get(), day, active, new, sessions];
        self.db.execute(RECORD, values).await.map(|_| ())
    }

    /// Returns a host's daily statistics since `from`, oldest first. Days on which no node was running are omitted.
    #[crate::boxed]
    pub async fn since(&self, host: HostId, from: Timestamp) -> Result<Vec<DayStatistics>, StorageError> {
        const SINCE: &str = "SELECT day, active_accounts, new_accounts, messages, sessions FROM host_statistics \
                             WHERE host_id = ? AND day >= ? ORDER BY day";
        let values = args![host.get(), DAYS.number_at(from)];
        let rows = self.db.rows(SINCE, values).await?;
        rows.iter().map(DayStatistics::read).collect()
    }

    /// Deletes all hosts' statistics for days before the cutoff and returns the number of rows deleted.
    #[crate::boxed]
    pub async fn prune(&self, before: Cutoff) -> Result<u64, StorageError> {
        let prune = "DELETE FROM host_statistics WHERE day < ?";
        self.db.execute(prune, args![DAYS.number_at(before.time())]).await
    }
}

impl DayStatistics {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let count = |column| Ok::<_, StorageError>(u64::try_from(row.int(column)?).unwrap_or(0));
        Ok(Self {
            at: DAYS.start_time(row.int(0)?),
            active_accounts: count(1)?,
            new_accounts: count(2)?,
            messages: count(3)?,
            sessions: count(4)?,
        })
    }
}
