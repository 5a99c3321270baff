//! Keeps IDs unique when the database loses commits.
//!
//! A promoted asynchronous standby would reissue the IDs of rows it never received, and any remaining reference to a
//! lost row (a queued message, a running room, a client's roster cache) would then point at unrelated data.
//!
//! A loss may leave no evidence, so this module does not try to detect one. Instead it relies on the fact that commits
//! can only be lost when the database server process (the *instance*) changes, through a failover or a restart. Each
//! such change starts a new *epoch*, in which all ID sequences skip far ahead.
//!
//! **Invariant:** Hearth writes nothing to a new instance until every ID sequence has been advanced.
//!
//! 1. Every new connection compares its instance with the one recorded in `database_epoch`.
//! 2. If they differ, one transaction records the new instance and advances all sequences. Other connections wait for
//!    its row lock.
//! 3. Connections that can outlive a promotion are handled separately: those to a standby are made read-only, and those
//!    through a pooler check the instance whenever they begin a transaction.
//!
//! A second failover may lose the transaction from step 2 as well. With a fixed gap, the next epoch would then start at
//! the same IDs as the lost one, so the gap is random.

use std::sync::atomic::{AtomicBool, Ordering};

use base::failpoint::Failpoint;
use sqlx::AssertSqlSafe;
use tokio::sync::watch;

use super::connection::{Connection, Fetch};
use super::{Db, Sql, args};
use crate::StorageError;

/// Every auto-increment column, as `(table, column)`. The storage contract tests check this list against the schema.
const GENERATED_COLUMNS: &[(&str, &str)] = &[
    ("hosts", "id"),
    ("accounts", "id"),
    ("tokens", "id"),
    ("devices", "id"),
    ("push_services", "id"),
    ("pubsub_nodes", "id"),
    ("pubsub_items", "ordinal"),
    ("roster_groups", "id"),
    ("invitations", "id"),
    ("rooms", "id"),
    ("room_visits", "id"),
    ("past_room_visits", "id"),
    ("property_changes", "id"),
];

/// Smallest gap between the IDs of two epochs. A random 32-bit number is added to it. Even so, IDs stay below 2⁵³, the
/// limit for exact integers in JSON, for more than a million epochs.
const MIN_GAP: i64 = 1 << 30;

/// SQL expression that identifies a PostgreSQL instance by its start time. It is NULL on a standby.
const POSTGRES_INSTANCE: &str =
    "CASE WHEN NOT pg_is_in_recovery() THEN CAST(EXTRACT(EPOCH FROM pg_postmaster_start_time()) AS text) END";
/// SQL expression that identifies a MySQL instance. The upper bits of `UUID_SHORT()` hold the server's start time.
const MYSQL_INSTANCE: &str = "CAST(CONCAT(@@server_id, ':', UUID_SHORT() >> 24) AS BINARY)";

/// This process's view of the current epoch.
#[derive(Default)]
pub(super) struct Epoch {
    /// Whether new connections check the instance. This is `false` until the schema has been migrated, and in processes
    /// that only inspect or restore the database.
    is_enforced: AtomicBool,
    current: watch::Sender<EpochRow>,
}

/// The single row in `database_epoch`.
#[derive(Default, PartialEq, Eq)]
struct EpochRow {
    instance: String,
    /// Lower bound for the version numbers, such as roster versions, that are issued in this epoch.
    version_floor: i64,
}

impl Db {
    /// Enforces the invariant from now on. Call it after the migrations and before any other write.
    pub(crate) async fn enforce_epoch(&self) -> Result<(), StorageError> {
        let Some(primary) = self.primary() else {
            return Ok(());
        };
        primary.epoch.is_enforced.store(true, Ordering::Release);
        self.pool.close_idle().await;
        primary.invalidate(primary.generation());
        self.pool.acquire().await.map(drop)
    }

    /// Calls `on_epoch` whenever this process enters a new epoch, in which earlier commits may be missing. Never completes.
    pub(crate) async fn watch_epochs(&self, on_epoch: impl Fn()) {
        if let Some(primary) = self.primary() {
            let mut epochs = primary.epoch.current.subscribe();
            while epochs.changed().await.is_ok() {
                on_epoch();
            }
        }
        std::future::pending::<()>().await;
    }

    /// Forces a new epoch at the next startup. Needed after a restore, which discards commits without changing the
    /// instance.
    pub(crate) async fn end_epoch(&self) -> Result<(), StorageError> {
        self.execute("UPDATE database_epoch SET instance = '' WHERE id = 1", args![])
            .await
            .map(drop)
    }
}

impl Epoch {
    pub(super) fn is_enforced(&self) -> bool {
        self.is_enforced.load(Ordering::Acquire)
    }

    /// See [`super::Transaction::version_floor`].
    pub(super) fn version_floor(&self) -> i64 {
        self.current.borrow().version_floor
    }

    /// Prepares a new connection to a writable server, starting a new epoch if the instance has changed.
    pub(super) async fn prepare_connection(
        &self,
        connection: &mut Connection,
        is_galera: bool,
    ) -> Result<(), StorageError> {
        if !self.is_enforced() {
            return Ok(());
        }
        let instance = match connection {
            Connection::Sqlite(_) => return Ok(()),
            Connection::Postgres { .. } => POSTGRES_INSTANCE,
            Connection::Mysql(_) if is_galera => &galera_instance(connection).await?,
            Connection::Mysql(_) => MYSQL_INSTANCE,
            Connection::Virtual(_) => "instance_id()",
        };

        let (mut recorded, actual) = read(connection, instance, "").await?;
        if recorded.instance != actual {
            recorded = start_epoch(connection, instance).await?;
        }
        self.current.send_if_modified(|current| {
            let is_new = *current != recorded;
            *current = recorded;
            is_new
        });
        Ok(())
    }

    /// Begins a transaction through a connection pooler by running `script`, and checks the instance in the same round
    /// trip. Returns `false` if the pooler has switched to a primary other than the current epoch's instance.
    pub(super) async fn begin_pooled(&self, connection: &mut Connection, script: &str) -> Result<bool, sqlx::Error> {
        let script = AssertSqlSafe(format!("{script}; SELECT {POSTGRES_INSTANCE}"));
        let row = connection.first_row(script).await?;
        Ok(match row.map(|row| row.maybe_text(0)) {
            Some(Ok(Some(instance))) => instance == self.current.borrow().instance,
            // A transaction that begins on a standby stays read-only.
            Some(Ok(None)) => true,
            Some(Err(_)) | None => false,
        })
    }
}

/// Returns an SQL literal that identifies the Galera cluster. Galera replicates synchronously and accepts writes on
/// every member, so a whole cluster counts as one instance.
async fn galera_instance(connection: &mut Connection) -> Result<String, StorageError> {
    let row = connection
        .first_row("SHOW GLOBAL STATUS LIKE 'wsrep_cluster_state_uuid'")
        .await?;
    let mut uuid = row.map(|row| row.text(1)).transpose()?.unwrap_or_default();
    uuid.retain(|digit| digit.is_ascii_hexdigit());
    Ok(format!("'galera:{uuid}'"))
}

/// Reads the recorded epoch, and evaluates the SQL expression `instance` to identify the actual instance. `lock` is a
/// locking clause, or empty.
async fn read(connection: &mut Connection, instance: &str, lock: &str) -> Result<(EpochRow, String), StorageError> {
    let sql = format!("SELECT instance, version_floor, {instance} FROM database_epoch WHERE id = 1 {lock}");
    let row = connection.first_row(AssertSqlSafe(sql)).await?;
    let row = row.ok_or_else(|| StorageError::corrupt("the database_epoch table is empty"))?;
    let recorded = EpochRow {
        instance: row.text(0)?,
        version_floor: row.int(1)?,
    };
    Ok((recorded, row.maybe_text(2)?.unwrap_or_default()))
}

/// Records the actual instance and advances the sequences, unless another connection got there first.
async fn start_epoch(connection: &mut Connection, instance: &str) -> Result<EpochRow, StorageError> {
    const RECORD: &str = "UPDATE database_epoch SET instance = ?, version_floor = ? WHERE id = 1";
    const SKIP_NODE_IDS: &str = "UPDATE cluster SET next_node_id = next_node_id + ? WHERE id = 1";
    connection.script(connection.begin_script()).await?;
    let lock = match connection {
        Connection::Postgres { .. } | Connection::Mysql(_) => "FOR UPDATE",
        Connection::Sqlite(_) | Connection::Virtual(_) => "",
    };
    let (mut recorded, actual) = read(connection, instance, lock).await?;

    if recorded.instance != actual {
        let is_first = recorded.instance.is_empty();
        // No instance is recorded in a new, upgraded or restored database. The latter two may have lost commits
        // earlier, so only a new database, which has no hosts yet, can leave its sequences alone.
        if !is_first || connection.first_row("SELECT 1 FROM hosts LIMIT 1").await?.is_some() {
            recorded.version_floor = advance_sequences(connection).await?;
        }
        if !is_first {
            connection
                .query(Sql::from(SKIP_NODE_IDS), args![node_id_gap()], Fetch::Count)
                .await?;
        }
        recorded.instance = actual;
        let values = args![recorded.instance.as_str(), recorded.version_floor];
        connection.query(Sql::from(RECORD), values, Fetch::Count).await?;
    }

    connection.script(connection.commit_script()).await?;
    Ok(recorded)
}

/// Advances all sequences in one round trip, and returns the first sequence's new value.
///
/// The caller uses that value as the version floor. Backups preserve sequences, so it keeps increasing after a restore.
async fn advance_sequences(connection: &mut Connection) -> Result<i64, StorageError> {
    let gap = if Failpoint::ReuseIds.is_active() {
        0
    } else {
        MIN_GAP + i64::from(u32::from_be_bytes(base::random::bytes()))
    };
    let is_mysql = matches!(connection, Connection::Mysql(_));
    let advance = match connection {
        Connection::Postgres { .. } => advance_postgres,
        Connection::Mysql(_) => advance_mysql,
        Connection::Sqlite(_) | Connection::Virtual(_) => advance_sqlite,
    };

    let mut script: String = GENERATED_COLUMNS
        .iter()
        .map(|(table, column)| advance(table, column, gap))
        .collect();
    if is_mysql {
        script = format!("SET foreign_key_checks = 0; {script} SET foreign_key_checks = 1");
    }
    let position = connection.first_row(AssertSqlSafe(script)).await?;
    position
        .ok_or_else(|| StorageError::corrupt("an ID sequence is missing"))?
        .int(0)
}

fn advance_postgres(table: &str, column: &str, gap: i64) -> String {
    let sequence = format!("pg_get_serial_sequence('{table}', '{column}')");
    format!("SELECT setval({sequence}, nextval({sequence}) + {gap});")
}

/// SQLite creates a table's sequence only with its first row.
fn advance_sqlite(table: &str, _column: &str, gap: i64) -> String {
    format!(
        "INSERT INTO sqlite_sequence SELECT '{table}', 0 WHERE '{table}' NOT IN (SELECT name FROM sqlite_sequence); \
         UPDATE sqlite_sequence SET seq = seq + {gap} WHERE name = '{table}' RETURNING seq;"
    )
}

/// Builds a script that reads and advances a table's `AUTO_INCREMENT` counter by inserting and deleting placeholder
/// rows, which no other transaction sees. `ALTER TABLE … AUTO_INCREMENT` would commit implicitly, and would wait for
/// any dump that is running on the promoted replica.
fn advance_mysql(table: &str, column: &str, gap: i64) -> String {
    format!(
        "INSERT IGNORE INTO {table} () VALUES (); \
         SET @id = IF(ROW_COUNT() = 1, LAST_INSERT_ID(), NULL); \
         DELETE FROM {table} WHERE {column} = @id; \
         INSERT IGNORE INTO {table} ({column}) VALUES (@id + {gap}); \
         DELETE FROM {table} WHERE {column} = @id + {gap}; \
         SELECT CAST(@id + {gap} AS SIGNED);"
    )
}

/// Returns a random gap for node IDs. It is smaller than other gaps because administrators have to read these IDs.
///
/// A stanza ID combines the time with the low 12 bits of the node ID. If the clock steps back, only those bits keep
/// stanza IDs unique, so the gap must change them too. It adds just 100 to 355 to them, so that they do not wrap around
/// and collide with those of a running node.
fn node_id_gap() -> i64 {
    let [high, low] = base::random::bytes().map(i64::from);
    ((4 + high) << 12) + 100 + low
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn epochs_from_same_state_differ_in_stanza_id_bits() {
        let low_bits: BTreeSet<i64> = (0..100).map(|_| node_id_gap() & 0xfff).collect();
        assert!(low_bits.len() > 10, "{low_bits:?}");
        assert!(low_bits.iter().all(|gap| (100..512).contains(gap)), "{low_bits:?}");
    }
}
