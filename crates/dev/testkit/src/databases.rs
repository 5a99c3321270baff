//! Real databases for tests: each test gets its own, either empty ([`fresh()`]) or with the current schema
//! ([`migrated()`]).
//!
//! PostgreSQL and MariaDB run as an unprivileged user in a temporary directory and listen only on a Unix socket there.
//! They shut down with the process that started them, even if that process is killed.
//!
//! `HEARTH_TEST_POSTGRES_BIN` and `HEARTH_TEST_MYSQL_BIN` select alternative binaries, as used by
//! `cargo xtask test --full`.
//!
//! By default, a test process starts its own server on demand. A runner that uses one process per test instead starts a
//! single shared [`Server`] and exports [`Server::url`] in the environment variable named by [`Kind::env_var`].

mod fresh;
mod mariadb;
mod migrated;
mod mysql;
mod mysql_pool;
mod postgres;
mod replicated;
mod server;
mod session;
mod unprivileged;

use std::fmt;

use testenv::Prerequisite;

pub use fresh::{AccountsLock, TestDatabase, fresh};
pub use migrated::{copy_sqlite_template, migrated};
pub use postgres::copy_postgres;
pub use replicated::{Galera, PostgresPair, start_pgbouncer};
pub use server::{Durability, Network, Server};
pub use session::Session;

/// A database engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// SQLite: one file per test.
    Sqlite,
    /// PostgreSQL.
    Postgres,
    /// MariaDB or MySQL.
    Mysql,
}

impl Kind {
    /// All supported engines.
    pub const ALL: [Self; 3] = [Self::Sqlite, Self::Postgres, Self::Mysql];

    /// Returns the server software that must be installed, or `None` for SQLite.
    #[must_use]
    pub const fn prerequisite(self) -> Option<Prerequisite> {
        match self {
            Self::Sqlite => None,
            Self::Postgres => Some(Prerequisite::Postgres),
            Self::Mysql => Some(Prerequisite::MariaDb),
        }
    }

    /// Returns the environment variable that holds the URL of an already running server. The user in that URL must be
    /// allowed to create databases.
    #[must_use]
    pub const fn env_var(self) -> Option<&'static str> {
        match self {
            Self::Sqlite => None,
            Self::Postgres => Some("HEARTH_TEST_POSTGRES"),
            Self::Mysql => Some("HEARTH_TEST_MYSQL"),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "PostgreSQL",
            Self::Mysql if mysql::binary_path("mysqld").is_some() => "MySQL",
            Self::Mysql => "MariaDB",
        })
    }
}
