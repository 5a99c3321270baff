//! A single database endpoint, and the probes that each new connection runs against it.

use sqlx::ConnectOptions as _;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::postgres::PgConnectOptions;

use crate::db::{Connection, encryption, virtual_database};

/// Selects PostgreSQL's timeline ID, which is the first eight hex digits of the current WAL file name.
pub(super) const TIMELINE: &str = "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";

/// One of the database servers listed in the URL.
#[derive(Debug, Clone)]
pub(crate) enum Endpoint {
    Postgres {
        options: Box<PgConnectOptions>,
        /// Whether the database URL declares that each connection keeps its session state. This overrides the detection
        /// of connection poolers such as PgBouncer.
        keeps_session: bool,
    },
    Mysql(Box<MySqlConnectOptions>),
}

/// A new connection and the replication state that its server reported.
pub(in crate::db) struct Candidate {
    /// The endpoint's position in the database URL.
    pub(super) index: usize,
    pub(super) connection: Connection,
    pub(super) is_writable: bool,
    pub(super) is_galera: bool,
    /// PostgreSQL's timeline ID, which increases with each standby promotion, or 0 if unknown.
    pub(super) timeline: u32,
}

impl Candidate {
    /// Returns whether commits have been waiting several seconds for a synchronous standby. Each such commit ties up a
    /// server connection, even after we disconnect.
    pub(super) async fn has_stuck_commits(&mut self) -> Result<bool, sqlx::Error> {
        const STUCK: &str = "SELECT wait_event FROM pg_stat_activity WHERE wait_event = 'SyncRep' \
                             AND application_name = 'hearth' AND query_start < now() - interval '3 seconds' LIMIT 1";
        Ok(self.timeline != 0 && optional_text(&mut self.connection, STUCK, 0).await?.is_some())
    }
}

impl Endpoint {
    /// Connects and probes the server. `index` is this endpoint's position in the URL.
    pub(in crate::db) async fn open(&self, index: usize) -> Result<Candidate, sqlx::Error> {
        if let Some(database) = virtual_database::installed() {
            let connection = database.connect(index).await?;
            let timeline = connection.timeline();
            return Ok(Candidate {
                index,
                connection: Connection::Virtual(connection),
                is_writable: timeline.is_some(),
                is_galera: false,
                timeline: timeline.unwrap_or(0),
            });
        }
        match self {
            Self::Postgres { options, keeps_session } => open_postgres(index, options, *keeps_session).await,
            Self::Mysql(options) => open_mysql(index, options).await,
        }
    }

    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Postgres { options, .. } => options.get_host(),
            Self::Mysql(options) => options.get_host(),
        }
    }

    /// Returns whether this endpoint is a Unix socket.
    pub(crate) fn is_socket(&self) -> bool {
        self.host().starts_with('/')
            || match self {
                Self::Postgres { options, .. } => options.get_socket().is_some(),
                Self::Mysql(options) => options.get_socket().is_some(),
            }
    }

    /// Formats the endpoint as `host:port`.
    pub(crate) fn address(&self) -> String {
        let port = match self {
            Self::Postgres { options, .. } => options.get_port(),
            Self::Mysql(options) => options.get_port(),
        };
        match self.host() {
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }
}

async fn open_postgres(
    index: usize,
    options: &PgConnectOptions,
    keeps_session: bool,
) -> Result<Candidate, sqlx::Error> {
    // Detect a connection pooler. On a direct connection, `application_name` arrives as a startup parameter, so
    // PostgreSQL reports its `source` as `client`. A pooler sets it with a separate statement instead.
    const STATE: &str = "SELECT current_setting('transaction_read_only'), \
                         (SELECT source FROM pg_settings WHERE name = 'application_name')";
    let mut connection = Connection::Postgres {
        connection: encryption::with_current_certificates(options).connect().await?,
        has_pooler: false,
    };
    let state = connection.first_row(STATE).await?;
    let text = |column| state.as_ref()?.maybe_text(column).ok()?;
    let is_writable = text(0).as_deref() != Some("on");
    if let Connection::Postgres { has_pooler, .. } = &mut connection {
        *has_pooler = !keeps_session && text(1).is_some_and(|source| source != "client");
    }
    let timeline = match is_writable {
        true => optional_text(&mut connection, TIMELINE, 0).await?,
        false => None,
    };
    Ok(Candidate {
        index,
        connection,
        is_writable,
        is_galera: false,
        timeline: timeline.and_then(|hex| u32::from_str_radix(&hex, 16).ok()).unwrap_or(0),
    })
}

async fn open_mysql(index: usize, options: &MySqlConnectOptions) -> Result<Candidate, sqlx::Error> {
    const READ_ONLY: &str = "SHOW GLOBAL VARIABLES LIKE 'read_only'";
    const GALERA_STATE: &str = "SHOW GLOBAL STATUS LIKE 'wsrep_local_state_comment'";
    let mut connection = Connection::Mysql(encryption::connect_mysql(options).await?);
    let read_only = optional_text(&mut connection, READ_ONLY, 1).await?;
    let galera = optional_text(&mut connection, GALERA_STATE, 1).await?;
    // A Galera member in the `Donor` state keeps serving queries while it transfers data to another member.
    let is_in_cluster = galera
        .as_ref()
        .is_none_or(|state| state == "Synced" || state.starts_with("Donor"));
    Ok(Candidate {
        index,
        connection,
        is_writable: is_in_cluster && read_only.is_none_or(|value| value == "OFF"),
        is_galera: galera.is_some(),
        timeline: 0,
    })
}

/// Reads one column of a query's first row. Returns `None` if there is no row or the server does not support the query.
async fn optional_text(
    connection: &mut Connection,
    sql: &'static str,
    column: usize,
) -> Result<Option<String>, sqlx::Error> {
    match connection.first_row(sql).await {
        Ok(row) => Ok(row.and_then(|row| row.maybe_text(column).ok()?)),
        Err(error) if error.as_database_error().is_some() => Ok(None),
        Err(error) => Err(error),
    }
}
