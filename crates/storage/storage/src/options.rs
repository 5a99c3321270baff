//! Storage options and database URL parsing.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use i18n::{Text, quoted, text};
use sqlx::ConnectOptions as _;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::postgres::PgConnectOptions;

use crate::db::{Endpoint, encryption};
use crate::{Clock, StorageError, SystemClock};

/// Options for [`crate::Storage::open`].
#[derive(Clone)]
pub struct Options {
    /// Database URL: `sqlite:data/hearth.db`, `sqlite::memory:`, `postgres://…` or `mysql://…`.
    ///
    /// A database server on another machine must present a trusted certificate, unless `sslmode` or `ssl-mode`
    /// overrides this. The URL may list several comma-separated hosts, in which case the one that accepts writes is
    /// used.
    pub url: String,
    /// Maximum total number of connections to PostgreSQL or MySQL; at least [`Options::MIN_CONNECTIONS`]. SQLite always
    /// uses one writer and [`Options::SQLITE_READERS`] readers.
    pub max_connections: u32,
    /// Capacity of the message log's write queue, in messages. New messages are rejected while it is full.
    pub log_queue_rows: usize,
    /// Capacity of the message log's write queue, in bytes.
    pub log_queue_bytes: usize,
    /// The 12-bit node number embedded in message IDs.
    pub node: u16,
    /// Whether to cache credentials in memory (SQLite only). Enable this only if no other process or
    /// [`Storage`](crate::Storage) instance writes to the database, since their account changes would go unnoticed.
    pub cache_logins: bool,
    /// Source of the current time.
    pub clock: Arc<dyn Clock>,
}

impl Options {
    /// Number of read-only SQLite connections.
    pub const SQLITE_READERS: usize = 4;

    /// Minimum number of connections to a database server: two for clustering, one for the message log and two for
    /// everything else.
    pub const MIN_CONNECTIONS: u32 = 5;
    /// Default number of connections. Twelve nodes fit within PostgreSQL's default limit of 100.
    pub const DEFAULT_CONNECTIONS: u32 = 8;

    /// Creates default options for the database at `url`.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            max_connections: Self::DEFAULT_CONNECTIONS,
            log_queue_rows: 50_000,
            log_queue_bytes: crate::log::QUEUE_BYTES,
            node: 0,
            cache_logins: false,
            clock: Arc::new(SystemClock),
        }
    }

    /// Returns the `host:port` of each database server in the URL. Empty for a file, a Unix socket or an invalid URL.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        let Ok(Target::Servers(endpoints)) = self.url.parse() else {
            return Vec::new();
        };
        let tcp_endpoints = endpoints.iter().filter(|endpoint| !endpoint.is_socket());
        tcp_endpoints.map(Endpoint::address).collect()
    }

    /// Returns the path of the SQLite file, or `None` for in-memory and other databases.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        match self.url.parse() {
            Ok(Target::SqliteFile(path)) => Some(path),
            _ => None,
        }
    }
}

impl fmt::Debug for Options {
    /// Omits the URL, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.url.split(':').next().unwrap_or_default();
        f.debug_struct("Options")
            .field("scheme", &scheme)
            .field("max_connections", &self.max_connections)
            .finish_non_exhaustive()
    }
}

/// Supported databases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatabaseKind {
    /// SQLite, in a file or in memory. Limited to a single node.
    Sqlite,
    /// PostgreSQL or a wire-compatible database.
    Postgres,
    /// MySQL or MariaDB.
    Mysql,
}

impl DatabaseKind {
    /// Determines the database kind from a URL's scheme. Returns `None` for an unknown scheme.
    #[must_use]
    pub fn from_url(url: &str) -> Option<Self> {
        match url.split_once(':')?.0 {
            "sqlite" => Some(Self::Sqlite),
            "postgres" | "postgresql" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::Mysql),
            _ => None,
        }
    }

    /// Returns the canonical URL scheme.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sqlite => "sqlite",
            Self::Postgres => "postgres",
            Self::Mysql => "mysql",
        }
    }

    /// Returns `true` if nodes on different machines can share the database.
    #[must_use]
    pub fn is_shared(self) -> bool {
        self != Self::Sqlite
    }
}

/// A parsed database URL.
#[derive(Debug)]
pub(crate) enum Target {
    SqliteFile(PathBuf),
    SqliteMemory,
    /// One or more database server endpoints.
    Servers(Vec<Endpoint>),
}

impl FromStr for Target {
    type Err = StorageError;

    fn from_str(url: &str) -> Result<Self, StorageError> {
        let (scheme, rest) = url
            .split_once(':')
            .ok_or_else(|| invalid_url(&text!("missing scheme")))?;
        match DatabaseKind::from_url(url) {
            Some(DatabaseKind::Sqlite) => parse_sqlite_path(rest),
            Some(kind) => {
                require_database_name(rest)?;
                let parse_endpoint = if kind == DatabaseKind::Postgres {
                    parse_postgres_url
                } else {
                    parse_mysql_url
                };
                let endpoints = split_hosts(url)?.into_iter().map(|url| parse_endpoint(&url));
                endpoints.collect::<Result<_, _>>().map(Self::Servers)
            }
            None => Err(invalid_url(&text!(
                "{scheme} is not a supported database",
                scheme = quoted(scheme)
            ))),
        }
    }
}

/// Splits a libpq-style multi-host URL such as `postgres://user@one:5432,other:5432/database` into one URL per host.
fn split_hosts(url: &str) -> Result<Vec<String>, StorageError> {
    let begin = url.find("//").map_or(0, |slashes| slashes + 2);
    let end = url[begin..].find(['/', '?', '#']).map_or(url.len(), |end| begin + end);
    let (path, parameters) = url[end..].split_once('?').unwrap_or((&url[end..], ""));
    // Reject ambiguous URLs, where a host would be ignored or part of the password would be parsed as a host and leak
    // into errors.
    let has_second_user = url[begin..end].split(',').filter(|part| part.contains('@')).count() > 1;
    let has_list_as_parameter = parameters
        .split('&')
        .any(|parameter| parameter.starts_with("host=") && parameter.contains(','));
    if path.contains('@') || path.contains("://") || has_second_user || has_list_as_parameter {
        return Err(invalid_url(&text!(
            "specify multiple hosts as user:password@host1,host2/database, and encode /, @ and # in a password as \
             %2F, %40 and %23"
        )));
    }

    let begin = url[begin..end].rfind('@').map_or(begin, |at| begin + at + 1);
    let hosts: Vec<&str> = url[begin..end].split(',').collect();
    if hosts.len() > 1 && hosts.contains(&"") {
        return Err(invalid_url(&text!("the host list contains an empty entry")));
    }
    Ok(hosts
        .iter()
        .map(|host| [&url[..begin], host, &url[end..]].concat())
        .collect())
}

fn parse_postgres_url(url: &str) -> Result<Endpoint, StorageError> {
    let (address, parameters) = url.split_once('?').unwrap_or((url, ""));
    // Strip the parameters that the driver does not support. We handle `pooling` ourselves, and ignore
    // `target_session_attrs` because we always select the host that accepts writes.
    let is_ours =
        |parameter: &&str| parameter.starts_with("pooling=") || parameter.starts_with("target_session_attrs=");
    let (ours, others): (Vec<&str>, Vec<&str>) = parameters.split('&').partition(is_ours);
    if ours
        .iter()
        .any(|parameter| parameter.starts_with("pooling=") && *parameter != "pooling=session")
    {
        return Err(invalid_url(&text!(
            "the pooling parameter accepts only the value session"
        )));
    }

    // The driver logs the values of unknown parameters, so drop any that look like secrets.
    let is_unknown_secret = |parameter: &&str| {
        let name = parameter.split('=').next().unwrap_or_default();
        name != "password"
            && ["pass", "pwd", "secret", "token"]
                .iter()
                .any(|word| name.to_lowercase().contains(word))
    };
    let others: Vec<&str> = others
        .into_iter()
        .filter(|parameter| !is_unknown_secret(parameter))
        .collect();

    let url = format!("{address}?{}", others.join("&"));
    let options: PgConnectOptions = url.parse().map_err(|error| invalid_url(&Text::untranslated(error)))?;
    // PgBouncer rejects clients that set `extra_float_digits`, and the schema has no floating-point columns anyway.
    let options = options.application_name("hearth").extra_float_digits(None);
    Ok(Endpoint::Postgres {
        options: Box::new(encryption::apply_postgres_defaults(
            &url,
            options.disable_statement_logging(),
        )),
        keeps_session: ours.contains(&"pooling=session"),
    })
}

fn parse_mysql_url(url: &str) -> Result<Endpoint, StorageError> {
    let options: MySqlConnectOptions = url.parse().map_err(|error| invalid_url(&Text::untranslated(error)))?;
    Ok(Endpoint::Mysql(Box::new(encryption::apply_mysql_defaults(
        url,
        options.disable_statement_logging(),
    ))))
}

fn parse_sqlite_path(rest: &str) -> Result<Target, StorageError> {
    let path = rest.strip_prefix("//").unwrap_or(rest);
    match path {
        ":memory:" => Ok(Target::SqliteMemory),
        "" => Err(invalid_url(&text!("missing file name"))),
        _ if path.contains('?') => Err(invalid_url(&text!("SQLite URLs do not accept parameters"))),
        _ => Ok(Target::SqliteFile(PathBuf::from(path))),
    }
}

/// Rejects a URL without a database name, since the drivers would silently default to the username or to no database.
fn require_database_name(rest: &str) -> Result<(), StorageError> {
    let address = rest
        .strip_prefix("//")
        .ok_or_else(|| invalid_url(&text!("missing \"//\" after the scheme")))?;
    let path = address.split('?').next().and_then(|address| address.split_once('/'));
    match path {
        Some((_, name)) if !name.is_empty() => Ok(()),
        _ => Err(invalid_url(&text!("missing database name"))),
    }
}

/// Builds an error for an invalid URL. The message omits the URL itself, which may contain a password.
fn invalid_url(reason: &Text) -> StorageError {
    StorageError::Url(text!(
        "invalid database URL: {reason}; use sqlite:<file>, sqlite::memory:, \
         postgres://<user>:<password>@<host>:<port>/<database> or \
         mysql://<user>:<password>@<host>:<port>/<database>"
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parses_urls_for_all_databases() {
        for (url, expected) in [
            ("sqlite:data/hearth.db", "SqliteFile(\"data/hearth.db\")"),
            ("sqlite:/var/lib/hearth.db", "SqliteFile(\"/var/lib/hearth.db\")"),
            ("sqlite:///var/lib/hearth.db", "SqliteFile(\"/var/lib/hearth.db\")"),
            ("sqlite::memory:", "SqliteMemory"),
            ("postgres://hearth:secret@db/hearth", "Servers([Postgres"),
            ("postgresql://db/hearth?sslmode=require", "Servers([Postgres"),
            ("mysql://hearth:secret@db:3306/hearth", "Servers([Mysql"),
            ("mariadb://db/hearth", "Servers([Mysql"),
        ] {
            let target = format!("{:?}", url.parse::<Target>().unwrap());
            assert!(target.starts_with(expected), "{url}: {target}");
        }
    }

    #[test]
    fn addresses_lists_every_tcp_host() {
        for (url, expected) in [
            (
                "postgres://hearth:a%40b@db.example:6432/hearth",
                &["db.example:6432"][..],
            ),
            (
                "postgres://hearth:a,b@one,two:5433/x?target_session_attrs=read-write",
                &["one:5432", "two:5433"],
            ),
            (
                "mysql://root@one,[fd00::7],three:1/hearth",
                &["one:3306", "[fd00::7]:3306", "three:1"],
            ),
            ("postgres:///hearth?host=/run/postgresql", &[]),
            ("postgres://%2Frun%2Fpostgresql/hearth", &[]),
            ("mysql://root@localhost/x?socket=/run/x", &[]),
            ("sqlite:data/hearth.db", &[]),
        ] {
            assert_eq!(Options::new(url).addresses(), expected, "{url}");
        }
    }

    #[test]
    fn errors_list_valid_formats_and_hide_password() {
        for url in [
            "",
            "data/hearth.db",
            "sqlite:",
            "sqlite:a.db?mode=ro",
            "oracle://hearth:secret@db/x",
            "postgres:hearth",
            "postgres://hearth:secret@db",
            "postgres://hearth:secret@db/",
            "mysql://hearth:secret@db:port/x",
            "postgres://hearth:secret@one,/x",
            "postgres://hearth:a@b/secret@db/x",
            "postgres://hearth:secret@one,hearth:secret@two/x",
            "postgres://one/x,postgres://two/x",
            "postgres:///x?host=one,two",
            "postgres://hearth:secret@one,two:port/x",
            "postgres://hearth:secret@db/x?pooling=yes",
        ] {
            let text = url.parse::<Target>().unwrap_err().to_string();
            assert!(
                text.contains("sqlite:<file>") && !text.contains("secret@"),
                "{url}: {text}"
            );
        }
    }
}
