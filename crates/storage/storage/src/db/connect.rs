//! Opens a database and divides the connection budget between pools.

use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use i18n::text;
use sqlx::ConnectOptions;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use tokio::time::{Instant, sleep};

use super::connection_health::ConnectionHealth;
use super::pool::{Pool, Purpose, Source};
use super::primary::Primary;
use super::{Db, requirements, virtual_database};
use crate::options::Target;
use crate::{DatabaseKind, Options, StorageError};

/// Time to wait for SQLite's write lock while another process holds it, such as a CLI command run alongside the server.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Number of database server connections per workload. The total is [`Options::max_connections`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PoolSizes {
    general: usize,
    /// For leases and the registry, which must never wait behind other work.
    cluster: usize,
    /// For PostgreSQL's `LISTEN`. If zero, changes are detected by polling alone.
    pub(super) notifications: usize,
}

impl PoolSizes {
    /// Connections reserved for the message log writer.
    const LOG: usize = 1;

    fn new(kind: DatabaseKind, max: u32) -> Self {
        let max = max.max(Options::MIN_CONNECTIONS) as usize;
        let cluster = (max / 4).clamp(2, 4);
        let notifications = usize::from(kind == DatabaseKind::Postgres && max > Options::MIN_CONNECTIONS as usize);
        Self {
            general: max - cluster - notifications - Self::LOG,
            cluster,
            notifications,
        }
    }
}

impl Db {
    /// Connects and validates the database server's settings. For SQLite, creates the file and its directory if
    /// necessary.
    pub(crate) async fn connect(options: &Options) -> Result<Self, StorageError> {
        let health = Arc::new(ConnectionHealth::default());
        let target: Target = options.url.parse()?;
        let configured_kind = DatabaseKind::from_url(&options.url).expect("the URL was parsed");
        let kind = match virtual_database::installed() {
            Some(_) => DatabaseKind::Sqlite,
            None => configured_kind,
        };
        let pool_sizes = PoolSizes::new(kind, options.max_connections);
        let sqlite = |options, purpose, max| Pool::new(Source::Sqlite(Box::new(options)), purpose, max, &health);
        let (pool, readers) = match target {
            Target::SqliteMemory => (sqlite(memory_options(), Purpose::General, 1), None),
            Target::SqliteFile(path) => {
                create_private_file(&path)?;
                let readers = sqlite(file_options(&path), Purpose::ReadOnly, Options::SQLITE_READERS);
                (sqlite(writer_options(&path), Purpose::General, 1), Some(readers))
            }
            Target::Servers(endpoints) => {
                let source = Source::Server(Arc::new(Primary::new(&options.url, endpoints, &health)));
                (Pool::new(source, Purpose::General, pool_sizes.general, &health), None)
            }
        };
        open_first_connection(&pool).await?;
        let db = Self {
            kind,
            configured_kind,
            pool,
            readers,
            pool_sizes,
            health,
            stats: Arc::default(),
            changed: Arc::default(),
        };
        requirements::check(&db).await?;
        Ok(db)
    }

    /// Returns a handle with a dedicated pool for cluster operations. SQLite keeps using the main pool.
    pub(crate) fn for_cluster(&self) -> Self {
        self.with_dedicated_pool(Purpose::Cluster, self.pool_sizes.cluster)
    }

    /// Returns a handle with a dedicated connection for the log writer. SQLite keeps using the main pool.
    pub(crate) fn for_log(&self) -> Self {
        self.with_dedicated_pool(Purpose::Log, PoolSizes::LOG)
    }

    fn with_dedicated_pool(&self, purpose: Purpose, max: usize) -> Self {
        let mut db = self.clone();
        if self.is_shared() {
            db.pool = Pool::new(self.pool.source().clone(), purpose, max, &self.health);
        }
        db
    }

    /// Creates a single-connection pool on the SQLite file for one long transaction. Returns `None` for other
    /// databases.
    pub(super) fn dedicated_sqlite_pool(&self, options: &Options) -> Option<Pool> {
        let source = Source::Sqlite(Box::new(file_options(&options.file()?)));
        Some(Pool::new(source, Purpose::General, 1, &self.health))
    }
}

/// Opens the first connection, retrying on `SQLITE_BUSY` because SQLite ignores the busy timeout while switching a new
/// file to WAL mode.
async fn open_first_connection(pool: &Pool) -> Result<(), StorageError> {
    let deadline = Instant::now() + BUSY_TIMEOUT;
    loop {
        match pool.acquire().await.map(drop) {
            Err(error) if error.is_sqlite_busy() && Instant::now() < deadline => sleep(BUSY_RETRY_DELAY).await,
            result => return result,
        }
    }
}

fn memory_options() -> SqliteConnectOptions {
    let options = SqliteConnectOptions::new().filename(":memory:").in_memory(true);
    options.foreign_keys(true).disable_statement_logging()
}

fn file_options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .journal_mode(SqliteJournalMode::Wal)
        // An acknowledged message must be durable. With NORMAL, a power failure could lose the last commits.
        .synchronous(SqliteSynchronous::Full)
        .foreign_keys(true)
        .busy_timeout(BUSY_TIMEOUT)
        .disable_statement_logging()
}

fn writer_options(path: &Path) -> SqliteConnectOptions {
    file_options(path)
        // A negative size is in KiB, so this is 8 MiB. Each account's latest messages are on a separate database page,
        // and these pages should stay cached.
        .pragma("cache_size", "-8192")
        // Checkpoint after 16 MiB of WAL, so that hot pages are rewritten less often.
        .pragma("wal_autocheckpoint", "4000")
}

/// Creates the file and its directory, if missing, with owner-only permissions because the database contains keys.
/// SQLite gives its `-wal` and `-shm` files the same permissions.
fn create_private_file(path: &Path) -> Result<(), StorageError> {
    let create_error = |target: &Path, error: io::Error| {
        StorageError::Url(text!("cannot create {path}: {error}", path = target.display()))
    };
    if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
        let mut builder = std::fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder
            .create(directory)
            .map_err(|error| create_error(directory, error))?;
    }
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path);
    file.map(|_| ()).map_err(|error| create_error(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_sizes_sum_to_max_connections() {
        for kind in [DatabaseKind::Postgres, DatabaseKind::Mysql] {
            for max in Options::MIN_CONNECTIONS..100 {
                let PoolSizes {
                    general,
                    cluster,
                    notifications,
                } = PoolSizes::new(kind, max);
                assert_eq!(general + cluster + notifications + PoolSizes::LOG, max as usize);
                // A migration needs a second connection, and a backup holds one for a long time.
                assert!(general >= 2, "{max}");
            }
        }
    }
}
