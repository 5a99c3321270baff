//! Writes a batch to the log: in one transaction, or in one statement, which needs only one round trip.

use std::time::Instant;

use sqlx::{PgConnection, PgPool, SqlitePool};

use super::batch::{Notes, Seen};
use super::read::GET;
use super::sized::Sized;
use super::{LogOwner, StoredMessage, arrays};
use crate::db::{Begun, Db, Pools, Transaction, args};
use crate::{AccountId, LogId, StorageError};

/// Statements of the writer.
pub(super) struct Statements {
    db: Db,
    sized: Sized,
    /// Connection that only the log uses. Returning it to the pool after each commit would cost two more round trips.
    postgres: Option<PgConnection>,
}

impl Statements {
    pub(super) fn new(db: Db) -> Self {
        Self {
            sized: Sized::new(),
            db,
            postgres: None,
        }
    }

    /// Whether other processes write to the same tables at the same time.
    pub(super) fn has_other_writers(&self) -> bool {
        !matches!(self.db.pools, Pools::Sqlite { .. })
    }

    /// Writes rows and notes in one transaction.
    pub(super) async fn write(&mut self, rows: &[StoredMessage], notes: &Notes) -> Result<(), StorageError> {
        if rows.is_empty() && notes.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let result = match &self.db.pools {
            _ if rows.iter().any(|row| row.stranger.is_some()) => self.write_transaction(rows, notes).await,
            Pools::Postgres(pool) if notes.seen.is_empty() && notes.forgotten.is_empty() => {
                let pool = pool.clone();
                self.write_arrays(&pool, rows, &notes.acknowledged).await
            }
            Pools::Sqlite { writer, .. } if notes.is_empty() && Sized::is_one_statement(rows) => {
                self.insert(writer, rows).await
            }
            _ => self.write_transaction(rows, notes).await,
        };
        self.db.stats.took("a commit of the message log", started);
        result
    }

    async fn write_arrays(
        &mut self,
        pool: &PgPool,
        rows: &[StoredMessage],
        acknowledged: &[(LogOwner, LogId)],
    ) -> Result<(), StorageError> {
        if let Some(mut connection) = self.postgres.take() {
            match arrays::write(&self.db, &mut connection, rows, acknowledged).await {
                // The connection was probably lost while it was idle. A new one is opened below.
                Err(error) if error.is_broken_connection() => {}
                result => {
                    self.postgres = Some(connection);
                    return result;
                }
            }
        }
        let mut connection = self.db.within(pool.acquire()).await?.detach();
        arrays::prepare(&self.db, &mut connection).await?;
        arrays::write(&self.db, &mut connection, rows, acknowledged).await?;
        self.postgres = Some(connection);
        Ok(())
    }

    /// Inserts rows without an explicit transaction. `BEGIN` and `COMMIT` would each cost a switch to SQLite's thread
    /// and back.
    async fn insert(&self, writer: &SqlitePool, rows: &[StoredMessage]) -> Result<(), StorageError> {
        let work = async {
            let mut connection = {
                let _waits = self.db.stats.waits();
                writer.acquire().await?
            };
            self.sized.insert(&mut connection, rows).await
        };
        self.db.within(work).await
    }

    async fn write_transaction(&self, rows: &[StoredMessage], notes: &Notes) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        if !notes.forgotten.is_empty() {
            // `delete_log` needs this lock. All others take it before they lock messages, so there are no deadlocks.
            tx.lock_words().await?;
        }
        match &mut tx.begun {
            Begun::Sqlite(tx) => self.sized.write_sqlite(&self.db, tx, rows, &notes.acknowledged).await?,
            Begun::Mysql(tx) => self.sized.write_mysql(&self.db, tx, rows, &notes.acknowledged).await?,
            Begun::Postgres(tx) => arrays::write(&self.db, tx, rows, &notes.acknowledged).await?,
        }
        tx.mark_strangers(rows).await?;
        for (account, seen) in &notes.seen {
            record_seen(&mut tx, *account, seen).await?;
        }
        for account in &notes.forgotten {
            tx.delete_log(*account).await?;
        }
        tx.commit().await
    }

    /// Whether the log has this row with the same content, delivered or not.
    pub(super) async fn is_written(&self, row: &StoredMessage) -> Result<bool, StorageError> {
        let (kind, number) = row.owner.columns();
        let found = self.db.row(GET, args![row.id, kind, number]).await?;
        let found = found.map(|found| StoredMessage::read(row.owner, &found)).transpose()?;
        Ok(found.is_some_and(|found| found.peer == row.peer && found.stanza == row.stanza))
    }
}

async fn record_seen(tx: &mut Transaction, account: AccountId, seen: &Seen) -> Result<(), StorageError> {
    const RECORD: &str = "UPDATE accounts SET last_login = COALESCE(?, last_login), \
                          last_logout = COALESCE(?, last_logout), last_status = COALESCE(?, last_status) WHERE id = ?";
    let logout = seen.logout.as_ref();
    let values = args![
        seen.login,
        logout.map(|(at, _)| *at),
        logout.map(|(_, status)| status.as_str()),
        account
    ];
    tx.execute(RECORD, values).await.map(|_| ())
}
