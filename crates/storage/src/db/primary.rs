//! The database server that accepts writes, among the hosts of the URL.
//!
//! Replication and failover are the work of the database. This module only follows them: when the host in use fails, it
//! asks all hosts. All pools of a process share the choice.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use sqlx::ConnectOptions as _;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::postgres::PgConnectOptions;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tracing::warn;

use super::commit_marks::CommitMarks;
use super::connection::Connection;
use super::connection_health::ConnectionHealth;
use super::encryption;
use crate::StorageError;

/// Time for the host in use to accept a connection, before all are asked; and for all to answer then.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after a promotion in which the leases get no connection. Their rules notice a failover that may have lost a commit
/// by a gap of more than 2.4 s in their reads: see the README of `cluster`.
const PROMOTION_GAP: Duration = Duration::from_millis(2_500);
/// Interval at which a node asks whether another host should be used, although the present one works.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);

const FORMER_PRIMARY: &str = "it is a former primary, which lacks the changes since its failover";

/// One host of the URL.
#[derive(Debug, Clone)]
pub(crate) enum Endpoint {
    Postgres {
        options: Box<PgConnectOptions>,
        /// The URL says that a connection keeps its session, even if it leads through a pooler.
        keeps_session: bool,
    },
    Mysql(Box<MySqlConnectOptions>),
}

/// The hosts, and which of them is the primary.
pub(crate) struct Primary {
    url: String,
    endpoints: Vec<Endpoint>,
    choice: Mutex<Choice>,
    generation: watch::Sender<u64>,
    health: Arc<ConnectionHealth>,
    pub(crate) marks: CommitMarks,
}

#[derive(Default)]
struct Choice {
    /// Index of the host in use; `None` before the first connection.
    index: Option<usize>,
    /// The [`Candidate::timeline`] of the host in use.
    timeline: u32,
    /// Time at which a standby was last found to have become the primary.
    promoted_at: Option<Instant>,
    has_pooler: bool,
    /// Result of the last attempt to connect, if that has failed.
    error: Option<StorageError>,
}

/// A new connection, and what its server has said of itself.
struct Candidate {
    index: usize,
    connection: Connection,
    is_writable: bool,
    is_galera: bool,
    /// PostgreSQL's number that grows with each promotion of a standby; 0 if it is not known.
    timeline: u32,
}

impl Primary {
    pub(super) fn new(url: &str, endpoints: Vec<Endpoint>, health: &Arc<ConnectionHealth>) -> Self {
        Self {
            url: url.to_owned(),
            endpoints,
            choice: Mutex::default(),
            generation: watch::Sender::new(0),
            health: Arc::clone(health),
            marks: CommitMarks::default(),
        }
    }

    /// Number that grows when the open connections lead to the wrong server.
    pub(super) fn generation(&self) -> u64 {
        *self.generation.borrow()
    }

    /// Waits until the connections of this generation lead to the wrong server.
    pub(super) async fn moved(&self, generation: u64) {
        // The sender exists as long as `self`.
        let _ = self.generation.subscribe().wait_for(|now| *now != generation).await;
    }

    /// Gives up the connections of a generation, because one of them has been refused a write. Their address may lead to
    /// another server by now.
    pub(super) fn give_up(&self, generation: u64) {
        self.generation.send_if_modified(|now| {
            let is_current = *now == generation;
            *now += u64::from(is_current);
            is_current
        });
    }

    /// Waits until the last promotion of a standby is long enough ago for the leases.
    pub(super) async fn wait_after_promotion(&self) {
        let promoted_at = self.choice.lock().promoted_at;
        if let Some(at) = promoted_at {
            sleep_until(at + PROMOTION_GAP).await;
        }
    }

    /// Reason why the last attempt to connect has failed, if it has.
    pub(super) fn last_error(&self) -> Option<StorageError> {
        self.choice.lock().error.clone()
    }

    /// Address of the host in use, if the URL has several.
    pub(crate) fn chosen(&self) -> Option<String> {
        let index = self.choice.lock().index.filter(|_| self.endpoints.len() > 1)?;
        Some(self.endpoints[index].address())
    }

    /// Options for a connection that waits for notifications; `None` if there can be none.
    pub(super) fn for_notifications(&self) -> Option<PgConnectOptions> {
        let choice = self.choice.lock();
        match &self.endpoints[choice.index?] {
            Endpoint::Postgres { options, .. } if !choice.has_pooler => Some(PgConnectOptions::clone(options)),
            _ => None,
        }
    }

    /// Opens a connection to the primary. Also returns its generation. The only host of a URL may be a standby.
    pub(super) async fn connect(&self) -> Result<(Connection, u64), StorageError> {
        let connecting = async {
            let mut found = self.find().await?;
            found.connection.configure().await?;
            if found.is_writable {
                self.marks.check(&mut found.connection, &self.health).await?;
            }
            Ok((self.choose(&found)?, found.connection))
        };
        let result: Result<_, StorageError> = connecting.await;
        self.choice.lock().error = result.as_ref().err().cloned();
        result.map(|(generation, connection)| (connection, generation))
    }

    async fn find(&self) -> Result<Candidate, StorageError> {
        if self.endpoints.len() == 1 {
            return self.open(0).await;
        }
        let in_use = self.choice.lock().index;
        if let Some(index) = in_use
            && let Ok(Ok(found)) = timeout(ANSWER_TIMEOUT, self.open_writable(index)).await
        {
            return Ok(found);
        }
        self.ask_all(in_use).await
    }

    /// Asks all hosts at once. Of several that accept writes, the one that was promoted last is taken; then the one in
    /// use; then the first in the URL.
    async fn ask_all(&self, in_use: Option<usize>) -> Result<Candidate, StorageError> {
        let ask = |index| async move { (index, self.open_writable(index).await) };
        let mut asking: FuturesUnordered<_> = (0..self.endpoints.len()).map(ask).collect();
        let (mut found, mut errors) = (Vec::new(), vec![None; self.endpoints.len()]);
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let patience = |found: &[Candidate]| {
            if found.is_empty() {
                ANSWER_TIMEOUT / 2
            } else {
                Duration::ZERO
            }
        };
        // A host that hangs must not hide a standby that is promoted later. The pool tries again.
        while let Ok(Some((index, result))) = timeout_at(deadline + patience(&found), asking.next()).await {
            match result {
                Ok(candidate) => found.push(candidate),
                Err(error) => errors[index] = Some(error),
            }
        }
        found.sort_by_key(|one| (one.timeline, Some(one.index) == in_use, std::cmp::Reverse(one.index)));
        let best = found.pop();
        for other in found {
            // Otherwise MariaDB logs an aborted connection.
            let _ = timeout(ANSWER_TIMEOUT, other.connection.close()).await;
        }
        best.ok_or_else(|| self.no_primary(errors))
    }

    /// The error if no host accepts writes: a mistake in the configuration, or else what each host has said.
    fn no_primary(&self, errors: Vec<Option<StorageError>>) -> StorageError {
        let is_first = self.choice.lock().index.is_none();
        if let Some(mistake) = errors.iter().flatten().find(|error| is_first && !error.is_transient()) {
            return mistake.clone();
        }
        let reasons = self.endpoints.iter().zip(errors).map(|(endpoint, error)| {
            let reason = error.map_or_else(|| "no answer".to_owned(), |error| error.reason());
            format!("{}: {reason}", endpoint.address())
        });
        StorageError::unavailable(format!(
            "none of its hosts is the primary ({})",
            reasons.collect::<Vec<_>>().join("; ")
        ))
    }

    async fn open_writable(&self, index: usize) -> Result<Candidate, StorageError> {
        let candidate = self.open(index).await?;
        let reason = if !candidate.is_writable {
            "it is a standby, or does not accept writes now"
        } else if candidate.timeline < self.choice.lock().timeline {
            FORMER_PRIMARY
        } else {
            return Ok(candidate);
        };
        let _ = candidate.connection.close().await;
        Err(StorageError::unavailable(reason.to_owned()))
    }

    async fn open(&self, index: usize) -> Result<Candidate, StorageError> {
        let endpoint = &self.endpoints[index];
        let opened = match endpoint {
            Endpoint::Postgres { options, keeps_session } => open_postgres(index, options, *keeps_session).await,
            Endpoint::Mysql(options) => open_mysql(index, options).await,
        };
        opened.map_err(|error| match self.choice.lock().index {
            None => encryption::explain(&self.url, endpoint.host(), error),
            Some(_) => error.into(),
        })
    }

    /// Makes a host the one in use. Returns the generation of its connections.
    fn choose(&self, found: &Candidate) -> Result<u64, StorageError> {
        let mut choice = self.choice.lock();
        // Another task may have found a newer primary meanwhile. A single address may lead to a new copy of the database.
        if found.timeline < choice.timeline && self.endpoints.len() > 1 {
            return Err(StorageError::unavailable(FORMER_PRIMARY.to_owned()));
        }
        choice.has_pooler = found.connection.has_pooler();
        let has_new_timeline = found.timeline != 0 && found.timeline != choice.timeline;
        if has_new_timeline {
            choice.timeline = found.timeline;
        }
        let before = choice.index.replace(found.index);
        if let Some(before) = before.filter(|before| *before != found.index || has_new_timeline) {
            let (from, to) = (self.endpoints[before].address(), self.endpoints[found.index].address());
            warn!(from, to, "the primary of the database is now another host");
            monitoring::DATABASE_FAILOVERS.increment();
            choice.promoted_at = (!found.is_galera).then(Instant::now);
            self.generation.send_modify(|generation| *generation += 1);
            self.health.record_recovery();
        }
        Ok(self.generation())
    }

    /// Looks for a better host from time to time, so that all nodes use the same one. Never returns.
    ///
    /// PostgreSQL: a standby may be promoted although the primary still answers. Galera: on different members, the
    /// transactions of the nodes would not wait for each other, and fail at the commit. So the first one that works is used.
    pub(super) async fn review(&self) -> std::convert::Infallible {
        loop {
            sleep(REVIEW_INTERVAL).await;
            let in_use = self.choice.lock().index.unwrap_or(0);
            let may_be_better = |index: &usize| match self.endpoints[*index] {
                Endpoint::Postgres { .. } => *index != in_use,
                Endpoint::Mysql(_) => *index < in_use,
            };
            for index in (0..self.endpoints.len()).filter(may_be_better) {
                let Ok(Ok(found)) = timeout(ANSWER_TIMEOUT, self.open_writable(index)).await else {
                    continue;
                };
                let is_better = found.is_galera || found.timeline > self.choice.lock().timeline;
                let is_chosen = is_better && self.choose(&found).is_ok();
                let _ = timeout(ANSWER_TIMEOUT, found.connection.close()).await;
                if is_chosen {
                    break;
                }
            }
        }
    }
}

impl Endpoint {
    fn host(&self) -> &str {
        match self {
            Self::Postgres { options, .. } => options.get_host(),
            Self::Mysql(options) => options.get_host(),
        }
    }

    /// Whether it is reached by a Unix socket.
    pub(crate) fn is_socket(&self) -> bool {
        self.host().starts_with('/')
            || match self {
                Self::Postgres { options, .. } => options.get_socket().is_some(),
                Self::Mysql(options) => options.get_socket().is_some(),
            }
    }

    /// Host and port.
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
    // A pooler does not pass on the parameters of a client's start. It sets them later, so they have another source.
    const STATE: &str = "SELECT current_setting('transaction_read_only'), \
                         (SELECT source FROM pg_settings WHERE name = 'application_name')";
    // The name of a WAL file begins with its timeline.
    const TIMELINE: &str = "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";
    let mut connection = Connection::Postgres {
        connection: options.connect().await?,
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
    let mut connection = Connection::Mysql(options.connect().await?);
    let read_only = optional_text(&mut connection, READ_ONLY, 1).await?;
    let galera = optional_text(&mut connection, GALERA_STATE, 1).await?;
    // A donor fills another member, and goes on working.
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

/// A column of a query that only some database servers understand.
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
