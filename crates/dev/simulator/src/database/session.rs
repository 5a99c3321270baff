//! The server side of a database connection.
//!
//! SQLite has a single writer, whereas a real server locks rows. If a paused node could hold the write lock, it would
//! stall the whole cluster. A transaction that falls idle is therefore *suspended*: it is rolled back, and replayed
//! when its next statement arrives. If the replay gives different results, it fails with a serialization error.
//!
//! **Invariant:** transactions are serializable, in commit order.

use std::{
    pin::pin,
    time::{Duration, UNIX_EPOCH},
};

use sim::Fault;
use storage::virtual_database::{Output, Statement, VirtualError};
use tokio::{
    sync::{OwnedMutexGuard, mpsc::UnboundedReceiver},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::{Database, Request};
use crate::environment::Machine;

/// Longer than a round trip without faults.
const SUSPEND_AFTER: Duration = Duration::from_millis(5);
/// The value to which Hearth sets `idle_in_transaction_session_timeout`.
const IDLE_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Session {
    database: Database,
    client: Machine,
    /// The statements of the open transaction.
    transaction: Option<Vec<Executed>>,
    write_lock: Option<OwnedMutexGuard<()>>,
}

struct Executed {
    statement: Statement,
    time: Duration,
    output: Output,
}

impl Session {
    pub(super) fn new(database: Database, client: Machine) -> Self {
        Self {
            database,
            client,
            transaction: None,
            write_lock: None,
        }
    }

    pub(super) async fn serve(mut self, mut inbox: UnboundedReceiver<Request>, server_exit: CancellationToken) {
        tokio::select! {
            biased;
            () = server_exit.cancelled() => {}
            _ = self.serve_requests(&mut inbox) => {}
        }
        self.release_write_lock();
        // A client that is cut off does not see the connection close.
        self.database.transmit(self.client).await;
    }

    /// Returns when the connection ends.
    async fn serve_requests(&mut self, inbox: &mut UnboundedReceiver<Request>) -> Option<()> {
        let database = self.database.clone();
        loop {
            let (statement, reply) = self.idle(inbox.recv()).await??;
            self.idle(database.transmit(self.client)).await?;
            database.environment.lock().trace((self.client, &statement.sql));

            let result = self.execute(statement).await;
            if result == Err(VirtualError::Disconnected) {
                return None;
            }
            self.idle(database.transmit(self.client)).await?;
            // The client may have stopped waiting.
            let _ = reply.send(result);
        }
    }

    /// Waits for the client or the network. Returns `None` if the open transaction times out.
    async fn idle<T>(&mut self, event: impl Future<Output = T>) -> Option<T> {
        if self.transaction.is_none() {
            return Some(event.await);
        }
        let mut event = pin!(event);
        if let Ok(value) = timeout(SUSPEND_AFTER, &mut event).await {
            return Some(value);
        }
        self.release_write_lock();
        timeout(IDLE_TRANSACTION_TIMEOUT, event).await.ok()
    }

    async fn execute(&mut self, statement: Statement) -> Result<Output, VirtualError> {
        let time = UNIX_EPOCH.elapsed().unwrap_or_default();
        tracing::trace!(target: "sql", client = self.client, ?statement);
        match statement.sql.as_str() {
            "BEGIN" | "BEGIN IMMEDIATE" => self.transaction = Some(Vec::new()),
            "COMMIT" => self.commit().await?,
            "ROLLBACK" => self.end_transaction(),
            _ if self.transaction.is_some() => return self.write(statement, time).await,
            sql if self.database.engine.lock().is_query(sql) => {
                return self.database.engine.lock().read(&statement, time);
            }
            _ => {
                let output = self
                    .write(statement, time)
                    .await
                    .inspect_err(|_| self.end_transaction())?;
                self.commit().await?;
                return Ok(output);
            }
        }
        Ok(Output::default())
    }

    async fn write(&mut self, statement: Statement, time: Duration) -> Result<Output, VirtualError> {
        // As in PostgreSQL, small updates such as heartbeats still find room in existing pages.
        if self.database.environment.has(Fault::DatabaseFull) && statement.sql.starts_with("INSERT") {
            return Err(rejection("53100", "could not extend file: No space left on device"));
        }
        self.acquire_write_lock().await?;
        let output = self.database.engine.lock().write(&statement, time)?;
        if let Some(transaction) = &mut self.transaction {
            let output = output.clone();
            transaction.push(Executed {
                statement,
                time,
                output,
            });
        }
        Ok(output)
    }

    async fn commit(&mut self) -> Result<(), VirtualError> {
        let result = self.acquire_write_lock().await.and_then(|()| {
            self.maybe_disconnect("connection lost before a commit")?;
            self.database.engine.lock().commit()?;
            self.maybe_disconnect("connection lost after a commit")
        });
        self.end_transaction();
        result
    }

    fn maybe_disconnect(&self, path: &'static str) -> Result<(), VirtualError> {
        let mut state = self.database.environment.lock();
        if state.faults.contains(&Fault::UnknownCommits) && state.rng.u8(..10) == 0 {
            state.count(path);
            return Err(VirtualError::Disconnected);
        }
        Ok(())
    }

    /// Takes the write lock unless this session holds it, and resumes the transaction if it was suspended.
    async fn acquire_write_lock(&mut self) -> Result<(), VirtualError> {
        if self.write_lock.is_some() {
            return Ok(());
        }
        self.write_lock = Some(self.database.write_lock.clone().lock_owned().await);

        let is_repeatable = |earlier: &Executed| {
            self.database
                .engine
                .lock()
                .write(&earlier.statement, earlier.time)
                .as_ref()
                == Ok(&earlier.output)
        };
        if !self.transaction.iter().flatten().all(is_repeatable) {
            self.release_write_lock();
            return Err(rejection(
                "40001",
                "could not serialize access due to concurrent update",
            ));
        }
        Ok(())
    }

    fn end_transaction(&mut self) {
        self.transaction = None;
        self.release_write_lock();
    }

    fn release_write_lock(&mut self) {
        if let Some(_guard) = self.write_lock.take() {
            self.database.engine.lock().roll_back();
        }
    }
}

fn rejection(sqlstate: &'static str, message: &str) -> VirtualError {
    VirtualError::Rejected {
        sqlstate,
        message: message.to_owned(),
    }
}
