//! Pools of connections.
//!
//! The pool of sqlx is not used. It knows only one host, hides why a connection was refused, and pings each connection
//! after use, which doubles the round trips. Here a connection is tested only if it may be broken.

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

use super::connection::{Answer, Connection, Wanted};
use super::connection_health::ConnectionHealth;
use super::primary::Primary;
use super::{Sql, Value};
use crate::StorageError;

/// Timeout for getting a connection. After it, the database counts as unavailable.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while the database is known to be away. A login must not wait long for each thing that it can do without.
const AWAY_ACQUIRE_TIMEOUT: Duration = Duration::from_millis(250);
/// The same for SQLite's readers. They cannot be away, only busy.
const READER_ACQUIRE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after a database server has refused a connection.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for testing a connection, and for closing one.
const TEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval for checking whether all connections of a closing pool are back.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

const QUEUED_PER_CLIENT: usize = 8;

pub(crate) const CLIENT_SHARE: Limit = Limit {
    name: "database_client_share",
    subject: "Queries of logins and HTTP requests in the queue for a database connection",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Fixed(QUEUED_PER_CLIENT))],
    excess: "They wait outside the queue.",
};

/// The work that a pool is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    General,
    /// Leases and the registry. They find out first that the database is away, and that it is back.
    Cluster,
    /// The writer of the message log.
    Log,
    /// Queries of SQLite.
    Reading,
}

/// The place that connections lead to.
#[derive(Clone)]
pub(super) enum Source {
    Sqlite(Box<SqliteConnectOptions>),
    Server(Arc<Primary>),
}

/// A pool. It opens connections when they are needed. Clones share it.
#[derive(Clone)]
pub(crate) struct Pool(managed::Pool<Opener>);

struct Opener {
    source: Source,
    purpose: Purpose,
    health: Arc<ConnectionHealth>,
    client_shares: Budget<IpAddr>,
}

/// A connection with its history.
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
    /// A statement has not ended.
    Busy,
    InTransaction,
    /// It is broken, leads to the wrong server, or has other settings.
    Unusable,
}

/// A connection that is in use. Dropping it ends its transaction, and returns it to the pool.
pub(crate) struct Pooled {
    /// `None` only while it is dropped.
    slot: Option<Object<Opener>>,
    pool: Pool,
}

/// Numbers of connections and of statements that wait for one.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) open: usize,
    pub(crate) idle: usize,
    pub(crate) waiting: usize,
    pub(crate) max: usize,
}

impl Pool {
    pub(super) fn new(source: Source, purpose: Purpose, max: usize, health: &Arc<ConnectionHealth>) -> Self {
        let opener = Opener {
            source,
            purpose,
            health: Arc::clone(health),
            client_shares: Budget::new(&CLIENT_SHARE, UNLIMITED, QUEUED_PER_CLIENT),
        };
        // The connection that was used last has its statements prepared and its pages cached.
        let builder = managed::Pool::builder(opener).max_size(max).queue_mode(QueueMode::Lifo);
        Self(builder.build().expect("only timeouts can be wrong, and it has none"))
    }

    pub(super) fn source(&self) -> &Source {
        &self.0.manager().source
    }

    /// Whether retried writes need a [replication barrier](super::Transaction::replication_barrier). The lease rules
    /// tolerate lost commits, and a renewal must not hold a lock between round trips.
    pub(super) fn needs_barrier(&self) -> bool {
        match self.source() {
            Source::Sqlite(_) => false,
            Source::Server(primary) => primary.epoch.is_enforced() && self.0.manager().purpose != Purpose::Cluster,
        }
    }

    /// Waits for a connection. If a database server gives none, the error has its reason.
    #[crate::boxed]
    pub(crate) async fn acquire(&self) -> Result<Pooled, StorageError> {
        let (opener, started) = (self.0.manager(), Instant::now());
        let limit = match opener.purpose {
            Purpose::General if opener.health.is_away() => AWAY_ACQUIRE_TIMEOUT,
            Purpose::General | Purpose::Cluster | Purpose::Log => ACQUIRE_TIMEOUT,
            Purpose::Reading => READER_ACQUIRE_TIMEOUT,
        };
        if let Ok(result) = timeout(limit, self.get()).await {
            return result;
        }
        let Source::Server(primary) = &opener.source else {
            return Err(StorageError::timed_out("all connections to it are busy"));
        };
        if limit == ACQUIRE_TIMEOUT {
            opener.health.record_timeout(started);
        }
        Err(primary.last_error().unwrap_or_else(|| {
            StorageError::timed_out("it does not answer, or all connections of database.max_connections are busy")
        }))
    }

    async fn get(&self) -> Result<Pooled, StorageError> {
        // The queue is FIFO, so a flood from one address would starve all others. The share is held only while
        // waiting: on an idle server, one address can still use every connection.
        let _share = match base::limits::current_client() {
            Some(client) => Some(self.0.manager().client_shares.take(client, 1).await),
            None => None,
        };
        loop {
            match self.0.get().await {
                Ok(slot) => {
                    let mut pooled = Pooled {
                        slot: Some(slot),
                        pool: self.clone(),
                    };
                    // Usually a task has done that.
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

    pub(crate) fn counts(&self) -> Counts {
        let status = self.0.status();
        Counts {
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
            let _ = timeout(TEST_TIMEOUT, slot.connection.close()).await;
        }
    }

    /// Closes the connections. Waits a moment for those that are in use. Later statements fail.
    pub(super) async fn close(&self) {
        let mut slots = Vec::new();
        let all_back = async {
            loop {
                slots.extend(self.0.retain(|_, _| false).removed);
                if self.0.status().size == 0 {
                    return;
                }
                sleep(CLOSE_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(TEST_TIMEOUT, all_back).await;
        self.0.close();
        // An error does not matter: an idle connection has nothing to save. SQLite's last one writes its checkpoint.
        for Slot { connection, .. } in slots {
            match connection {
                Connection::Sqlite(_) => _ = connection.close().await,
                _ => _ = timeout(TEST_TIMEOUT, connection.close()).await,
            }
        }
    }
}

impl managed::Manager for Opener {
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
            // The writer's statements are planned once. PostgreSQL might plan to read the whole table, because the table
            // is small at first.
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
            return Err(RecycleError::message("the database has moved"));
        }
        let needs_test = self.health.needs_test(slot.used_at.elapsed());
        if needs_test && !matches!(timeout(TEST_TIMEOUT, slot.connection.ping()).await, Ok(Ok(()))) {
            self.health.record_failure();
            return Err(RecycleError::message("the connection is broken"));
        }
        Ok(())
    }
}

impl Pooled {
    /// The driver's connection. Unless it is in a transaction, call [`Pooled::finish`] after its use.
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

    /// Notes the end of a statement, and returns its result.
    pub(crate) fn finish<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let pool = self.pool.clone();
        let (opener, slot) = (pool.0.manager(), self.slot());
        match (&result, &opener.source) {
            (Err(error), Source::Server(primary)) if error.is_transient() && !error.is_contention() => {
                slot.state = State::Unusable;
                opener.health.record_failure();
                if error.is_not_primary() {
                    primary.give_up(slot.generation);
                }
            }
            (Ok(_), _) if slot.state == State::Busy => slot.state = State::Ready,
            _ => {}
        }
        result
    }

    /// Runs a statement, with a timeout.
    pub(super) async fn query(&mut self, sql: Sql, args: &[Value<'_>], wanted: Wanted) -> Result<Answer, StorageError> {
        let pool = self.pool.clone();
        let result = pool
            .0
            .manager()
            .health
            .within(self.connection().query(sql, args, wanted))
            .await;
        self.finish(result)
    }

    /// Starts a transaction with this script.
    pub(super) async fn begin(&mut self, script: &'static str) -> Result<(), StorageError> {
        let slot = self.slot();
        if slot.state != State::Unusable {
            slot.state = State::InTransaction;
        }
        let pool = self.pool.clone();
        match pool.source() {
            Source::Server(primary) if self.has_pooler() && primary.epoch.is_enforced() => {
                let begin = primary.epoch.begin_pooled(self.connection(), script);
                let result = match pool.0.manager().health.within(begin).await {
                    Ok(false) => {
                        primary.give_up(self.slot().generation);
                        // Callers retry a broken connection on a new one.
                        Err(sqlx::Error::Io(io::Error::other("the pooler has switched to another server")).into())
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

    /// Notes that the transaction has ended.
    pub(super) fn set_committed(&mut self) {
        let slot = self.slot();
        if slot.state == State::InTransaction {
            slot.state = State::Ready;
        }
    }

    /// Has the connection closed after this use, because it gets other settings.
    pub(crate) fn use_once(&mut self) {
        self.slot().state = State::Unusable;
    }

    async fn script(&mut self, script: &'static str) -> Result<(), StorageError> {
        let pool = self.pool.clone();
        let result = pool.0.manager().health.within(self.connection().script(script)).await;
        self.finish(result)
    }

    /// Ends what the last user has left unfinished. Returns whether the connection can be used.
    async fn reset(&mut self) -> bool {
        if self.slot().state == State::Ready {
            return true;
        }
        let pool = self.pool.clone();
        let (opener, slot) = (pool.0.manager(), self.slot());
        let (state, connection) = (slot.state, &mut slot.connection);
        let ending = async {
            match state {
                State::InTransaction => connection.roll_back().await,
                _ => connection.ping().await,
            }
        };
        let is_ready = match (&opener.source, opener.purpose) {
            (Source::Sqlite(_), _) => ending.await.is_ok(),
            // A few connections that hang would block this small pool.
            (_, Purpose::Cluster) => matches!(timeout(TEST_TIMEOUT, ending).await, Ok(Ok(()))),
            // The database goes on with a slow statement anyway. Another connection would only add to its load.
            _ => opener.health.within(ending).await.is_ok(),
        };
        slot.state = if is_ready { State::Ready } else { State::Unusable };
        is_ready
    }

    fn slot(&mut self) -> &mut Slot {
        self.slot.as_mut().expect("only `drop` takes it")
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        let Some(mut slot) = self.slot.take() else { return };
        slot.used_at = Instant::now();
        match (slot.state, Handle::try_current()) {
            (State::Unusable, _) => drop(Object::take(slot)),
            // A transaction must release its locks now, not at the next use of its connection.
            (State::Busy | State::InTransaction, Ok(runtime)) => {
                let mut resetting = Resetting(Self {
                    slot: Some(slot),
                    pool: self.pool.clone(),
                });
                runtime.spawn(async move { resetting.run().await });
            }
            _ => {}
        }
    }
}

/// A connection in the task that resets it. If the runtime cancels that task, no further one is started.
struct Resetting(Pooled);

impl Resetting {
    async fn run(&mut self) {
        self.0.reset().await;
    }
}

impl Drop for Resetting {
    fn drop(&mut self) {
        self.0.slot.take_if(|slot| slot.state != State::Unusable);
    }
}
