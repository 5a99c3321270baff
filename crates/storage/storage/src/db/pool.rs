//! Connection pooling.
//!
//! We don't use sqlx's pool because it supports only one endpoint, hides the cause of connection failures, and pings
//! every connection after use, doubling the round trips. This pool pings a connection only if it may be broken.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::limits::{Bound, Budget, Limit, UNLIMITED, Unit};
use deadpool::managed::{self, Metrics, Object, PoolError, QueueMode, RecycleError, RecycleResult};
use sqlx::ConnectOptions as _;
use sqlx::sqlite::SqliteConnectOptions;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::connection::{Connection, Fetch, QueryOutput};
use super::connection_health::ConnectionHealth;
use super::pipeline::Pipeline;
use super::primary::Primary;
use super::{Row, Sql, Value};
use crate::StorageError;

/// Time to wait for a connection before treating the database as unavailable.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);
/// Acquire timeout during a known outage. Kept short so that a login does not stall on each optional query.
const OUTAGE_ACQUIRE_TIMEOUT: Duration = Duration::from_millis(250);
/// Acquire timeout for SQLite readers, which can be busy but never unreachable.
const READER_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay before retrying a failed connection attempt.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for pinging or closing a connection.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// Polling interval while a closing pool waits for its connections to be returned.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of queries from one client IP address that may be queued for a connection.
const QUEUED_PER_CLIENT: usize = 8;

pub(crate) const CLIENT_QUOTA: Limit = Limit {
    name: "database_client_share",
    subject: "Queries from logins and HTTP requests that are queued for a database connection",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Fixed(QUEUED_PER_CLIENT))],
    when_exceeded: "Additional queries wait to enter the queue.",
};

/// The workload that a pool serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    General,
    /// The cluster lease and node heartbeats. These run constantly, so they are the first to detect an outage and its
    /// end.
    Cluster,
    /// The message log writer.
    Log,
    /// Read-only SQLite queries.
    ReadOnly,
}

/// The database that a pool connects to.
#[derive(Clone)]
pub(super) enum Source {
    Sqlite(Box<SqliteConnectOptions>),
    Server(Arc<Primary>),
}

/// A connection pool that connects on demand. Clones share the same connections.
#[derive(Clone)]
pub(crate) struct Pool(managed::Pool<Connector>);

struct Connector {
    source: Source,
    purpose: Purpose,
    health: Arc<ConnectionHealth>,
    client_quotas: Budget<IpAddr>,
}

/// A connection and the pool's bookkeeping for it.
struct Slot {
    connection: Connection,
    /// See [`Primary::generation`].
    generation: u64,
    used_at: Instant,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Ready,
    /// A statement is in flight, or was canceled before it completed.
    Busy,
    InTransaction,
    /// The connection is broken, points at the wrong server or has modified session settings.
    Unusable,
}

/// A checked-out connection. Dropping it rolls back any open transaction and returns it to the pool.
pub(crate) struct PooledConnection {
    /// `None` only during `drop`.
    slot: Option<Object<Connector>>,
    pool: Pool,
}

/// Pool occupancy: connection counts and the number of waiting callers.
#[derive(Clone, Copy, Default)]
pub(crate) struct PoolCounts {
    pub(crate) open: usize,
    pub(crate) idle: usize,
    pub(crate) waiting: usize,
    pub(crate) max: usize,
}

impl Pool {
    pub(super) fn new(source: Source, purpose: Purpose, max: usize, health: &Arc<ConnectionHealth>) -> Self {
        let connector = Connector {
            source,
            purpose,
            health: Arc::clone(health),
            client_quotas: Budget::new(&CLIENT_QUOTA, UNLIMITED, QUEUED_PER_CLIENT),
        };
        // LIFO, because the most recently used connection has its statements prepared and its pages cached.
        let builder = managed::Pool::builder(connector)
            .max_size(max)
            .queue_mode(QueueMode::Lifo);
        Self(builder.build().expect("building a pool without timeouts cannot fail"))
    }

    pub(super) fn source(&self) -> &Source {
        &self.0.manager().source
    }

    /// Returns whether a retried write must wait for the standbys, using a [replication
    /// barrier](super::Transaction::replication_barrier).
    ///
    /// The cluster pool is exempt. Its lease protocol tolerates lost commits, and the barrier needs a transaction,
    /// whereas a lease renewal must not hold a lock between round trips.
    pub(super) fn needs_barrier(&self) -> bool {
        match self.source() {
            Source::Sqlite(_) => false,
            Source::Server(primary) => primary.epoch.is_enforced() && self.0.manager().purpose != Purpose::Cluster,
        }
    }

    /// Waits for a connection. On timeout, returns the last connection error if there is one.
    #[crate::boxed]
    pub(crate) async fn acquire(&self) -> Result<PooledConnection, StorageError> {
        let connector = self.0.manager();
        let started = Instant::now();
        let limit = match connector.purpose {
            Purpose::General if connector.health.is_unavailable() => OUTAGE_ACQUIRE_TIMEOUT,
            Purpose::General | Purpose::Cluster | Purpose::Log => ACQUIRE_TIMEOUT,
            Purpose::ReadOnly => READER_ACQUIRE_TIMEOUT,
        };
        if let Ok(result) = timeout(limit, self.get()).await {
            return result;
        }
        let Source::Server(primary) = &connector.source else {
            return Err(StorageError::timed_out("all connections are busy"));
        };
        if limit == ACQUIRE_TIMEOUT {
            connector.health.record_timeout(started);
        }
        Err(primary.last_error().unwrap_or_else(|| {
            StorageError::timed_out("no response, or all connections allowed by database.max_connections are busy")
        }))
    }

    async fn get(&self) -> Result<PooledConnection, StorageError> {
        // The queue is FIFO, so a flood from one IP address would starve all others. The permit is held only while
        // waiting, so on an idle node one client can still use every connection.
        let _permit = match base::limits::current_client() {
            Some(client) => Some(self.0.manager().client_quotas.acquire(client, 1).await),
            None => None,
        };
        loop {
            match self.0.get().await {
                Ok(slot) => {
                    let mut pooled = PooledConnection {
                        slot: Some(slot),
                        pool: self.clone(),
                    };
                    // Usually a no-op, because the task spawned on drop has already reset the connection.
                    if pooled.reset().await {
                        return Ok(pooled);
                    }
                }
                Err(PoolError::Backend(error))
                    if error.is_transient() && matches!(self.source(), Source::Server(_)) =>
                {
                    sleep(RETRY_DELAY).await;
                }
                Err(PoolError::Backend(error)) => return Err(error),
                Err(_) => return Err(StorageError::Closed),
            }
        }
    }

    pub(crate) fn counts(&self) -> PoolCounts {
        let status = self.0.status();
        PoolCounts {
            open: status.size,
            idle: status.available,
            waiting: status.waiting,
            max: status.max_size,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Closes the idle connections cleanly. The pool opens new ones on demand.
    pub(super) async fn close_idle(&self) {
        for slot in self.0.retain(|_, _| false).removed {
            let _ = timeout(PING_TIMEOUT, slot.connection.close()).await;
        }
    }

    /// Closes the pool, waiting briefly for checked-out connections. Subsequent statements fail.
    pub(super) async fn close(&self) {
        let mut slots = Vec::new();
        let all_returned = async {
            loop {
                slots.extend(self.0.retain(|_, _| false).removed);
                if self.0.status().size == 0 {
                    return;
                }
                sleep(CLOSE_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(PING_TIMEOUT, all_returned).await;
        self.0.close();
        // Ignore errors, since idle connections have nothing to flush. SQLite gets no timeout because closing its last
        // connection checkpoints the WAL.
        for Slot { connection, .. } in slots {
            match connection {
                Connection::Sqlite(_) => _ = connection.close().await,
                _ => _ = timeout(PING_TIMEOUT, connection.close()).await,
            }
        }
    }
}

impl managed::Manager for Connector {
    type Type = Slot;
    type Error = StorageError;

    async fn create(&self) -> Result<Slot, StorageError> {
        let (mut connection, generation) = match &self.source {
            Source::Sqlite(options) => (Connection::Sqlite(options.connect().await?), 0),
            Source::Server(primary) => primary.connect().await?,
        };
        if let (Purpose::Cluster, Source::Server(primary)) = (self.purpose, &self.source) {
            primary.wait_after_promotion().await;
        }
        if self.purpose == Purpose::Log && matches!(connection, Connection::Postgres { has_pooler: false, .. }) {
            // PostgreSQL plans the log writer's prepared statements only once. If the table is still small at that
            // point, it might pick a sequential scan and keep using it as the table grows.
            connection.script("SET enable_seqscan = off").await?;
        }
        Ok(Slot {
            connection,
            generation,
            used_at: Instant::now(),
            state: State::Ready,
        })
    }

    async fn recycle(&self, slot: &mut Slot, _: &Metrics) -> RecycleResult<StorageError> {
        let Source::Server(primary) = &self.source else {
            return Ok(());
        };
        if slot.generation != primary.generation() {
            return Err(RecycleError::message("the database primary has changed"));
        }
        let needs_ping = self.health.needs_ping(slot.used_at.elapsed());
        if needs_ping && !matches!(timeout(PING_TIMEOUT, slot.connection.ping()).await, Ok(Ok(()))) {
            self.health.record_failure();
            return Err(RecycleError::message("the connection is broken"));
        }
        Ok(())
    }
}

impl PooledConnection {
    /// Returns the underlying connection. Outside a transaction, call [`PooledConnection::finish`] after using it.
    pub(crate) fn connection(&mut self) -> &mut Connection {
        let slot = self.slot();
        if slot.state == State::Ready {
            slot.state = State::Busy;
        }
        &mut slot.connection
    }

    pub(crate) fn has_pooler(&self) -> bool {
        self.slot.as_ref().is_some_and(|slot| slot.connection.has_pooler())
    }

    /// Returns whether the connection accepts a [`Pipeline`]. Behind a pooler, `BEGIN` needs its own round trip to check
    /// the epoch.
    pub(super) fn can_pipeline(&self) -> bool {
        let connection = self.slot.as_ref().map(|slot| &slot.connection);
        matches!(connection, Some(Connection::Postgres { has_pooler: false, .. }))
    }

    /// Updates the connection's state from a statement's result, and passes the result through.
    pub(crate) fn finish<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let pool = self.pool.clone();
        let connector = pool.0.manager();
        let slot = self.slot();
        match (&result, &connector.source) {
            (Err(error), Source::Server(primary)) if error.is_transient() && !error.is_contention() => {
                slot.state = State::Unusable;
                connector.health.record_failure();
                if error.is_not_primary() {
                    primary.invalidate(slot.generation);
                }
            }
            (Ok(_), _) if slot.state == State::Busy => slot.state = State::Ready,
            _ => {}
        }
        result
    }

    /// Runs a statement, with a timeout.
    pub(super) async fn query(
        &mut self,
        sql: Sql,
        args: &[Value<'_>],
        fetch: Fetch,
    ) -> Result<QueryOutput, StorageError> {
        let pool = self.pool.clone();
        let connector = pool.0.manager();
        let health = &connector.health;
        let yields_to_lock = connector.purpose == Purpose::General
            && matches!(connector.source, Source::Server(_))
            && sql.standard().contains("message_log");
        if yields_to_lock {
            health.log_lock.check()?;
        }
        let result = tokio::select! {
            biased;
            result = health.with_timeout(self.connection().query(sql, args, fetch)) => result,
            error = health.log_lock.detected(), if yields_to_lock => Err(error),
        };
        self.finish(result)
    }

    /// Runs a pipeline, with a timeout.
    pub(super) async fn run_pipeline(&mut self, pipeline: Pipeline) -> Result<Vec<Vec<Row>>, StorageError> {
        let pool = self.pool.clone();
        let health = &pool.0.manager().health;
        let result = health.with_timeout(pipeline.run(self.connection())).await;
        self.finish(result)
    }

    /// Records that a transaction is about to begin, so that dropping the connection rolls it back.
    pub(super) fn set_in_transaction(&mut self) {
        let slot = self.slot();
        if slot.state != State::Unusable {
            slot.state = State::InTransaction;
        }
    }

    /// Begins a transaction by running `script`.
    pub(super) async fn begin(&mut self, script: &'static str) -> Result<(), StorageError> {
        self.set_in_transaction();
        let pool = self.pool.clone();
        match pool.source() {
            Source::Server(primary) if self.has_pooler() && primary.epoch.is_enforced() => {
                let begin = primary.epoch.begin_pooled(self.connection(), script);
                let result = match pool.0.manager().health.with_timeout(begin).await {
                    Ok(false) => {
                        primary.invalidate(self.slot().generation);
                        // Report a broken connection, so that the caller retries on a new one.
                        Err(sqlx::Error::Io(io::Error::other(
                            "the pooler has switched to a different database server",
                        ))
                        .into())
                    }
                    result => result.map(drop),
                };
                self.finish(result)
            }
            Source::Server(_) | Source::Sqlite(_) => self.script(script).await,
        }
    }

    /// Commits the transaction, with a timeout.
    pub(super) async fn commit(&mut self) -> Result<(), StorageError> {
        let script = self.slot().connection.commit_script();
        self.script(script).await?;
        self.set_committed();
        Ok(())
    }

    /// Records that the transaction has been committed.
    pub(super) fn set_committed(&mut self) {
        let slot = self.slot();
        if slot.state == State::InTransaction {
            slot.state = State::Ready;
        }
    }

    /// Marks the connection to be closed instead of reused. Call this when changing its session settings.
    pub(crate) fn close_on_drop(&mut self) {
        self.slot().state = State::Unusable;
    }

    async fn script(&mut self, script: &'static str) -> Result<(), StorageError> {
        let pool = self.pool.clone();
        let result = pool
            .0
            .manager()
            .health
            .with_timeout(self.connection().script(script))
            .await;
        self.finish(result)
    }

    /// Rolls back or drains whatever the previous caller left unfinished. Returns whether the connection is usable.
    async fn reset(&mut self) -> bool {
        if self.slot().state == State::Ready {
            return true;
        }
        let pool = self.pool.clone();
        let connector = pool.0.manager();
        let slot = self.slot();
        let state = slot.state;
        let connection = &mut slot.connection;
        let cleanup = async {
            match state {
                State::InTransaction => connection.roll_back().await,
                _ => connection.ping().await,
            }
        };
        let is_ready = match (&connector.source, connector.purpose) {
            (Source::Sqlite(_), _) => cleanup.await.is_ok(),
            // Use a short timeout, because a few hung connections would exhaust this small pool.
            (_, Purpose::Cluster) => matches!(timeout(PING_TIMEOUT, cleanup).await, Ok(Ok(()))),
            // The database keeps running a slow statement regardless, so replacing the connection would only add load.
            _ => tokio::select! {
                biased;
                result = connector.health.with_timeout(cleanup) => result.is_ok(),
                _ = connector.health.log_lock.detected() => false,
            },
        };
        slot.state = if is_ready { State::Ready } else { State::Unusable };
        is_ready
    }

    fn slot(&mut self) -> &mut Slot {
        self.slot.as_mut().expect("the slot is only taken on drop")
    }
}

impl Drop for PooledConnection {
    fn drop(&mut self) {
        let Some(mut slot) = self.slot.take() else { return };
        slot.used_at = Instant::now();
        match (slot.state, Handle::try_current()) {
            (State::Unusable, _) => drop(Object::take(slot)),
            // Reset in the background so that locks are released now rather than on the connection's next use.
            (State::Busy | State::InTransaction, Ok(runtime)) => {
                let mut guard = ResetGuard(Self {
                    slot: Some(slot),
                    pool: self.pool.clone(),
                });
                runtime.spawn(async move { guard.run().await });
            }
            _ => {}
        }
    }
}

/// Owns a connection during its background reset, and keeps `PooledConnection::drop` from spawning another task if the runtime
/// cancels this one.
struct ResetGuard(PooledConnection);

impl ResetGuard {
    async fn run(&mut self) {
        self.0.reset().await;
    }
}

impl Drop for ResetGuard {
    fn drop(&mut self) {
        self.0.slot.take_if(|slot| slot.state != State::Unusable);
    }
}
