//! Real databases for tests: each test gets its own, either empty ([`fresh()`]) or with the current schema
//! ([`migrated()`]).
//!
//! PostgreSQL and MariaDB run as an unprivileged user in a temporary directory and
//! listen only on a socket in it. They end with the process that started them, even if it is killed.
//!
//! `HEARTH_TEST_POSTGRES_BIN` and `HEARTH_TEST_MYSQL_BIN` select other binaries, as `cargo xtask test --full` does.
//!
//! A test process starts its own server when it needs one. A test runner with one process per test starts a single
//! [`Server`] for all of them and passes its address on: [`Kind::variable`] = [`Server::url`].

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

/// A kind of database.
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
    /// All kinds of database.
    pub const ALL: [Self; 3] = [Self::Sqlite, Self::Postgres, Self::Mysql];

    /// The server software that this kind needs.
    #[must_use]
    pub const fn prerequisite(self) -> Option<Prerequisite> {
        match self {
            Self::Sqlite => None,
            Self::Postgres => Some(Prerequisite::Postgres),
            Self::Mysql => Some(Prerequisite::MariaDb),
        }
    }

    /// Environment variable with the URL of a server that runs already. Its user must be allowed to create databases.
    #[must_use]
    pub const fn variable(self) -> Option<&'static str> {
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
            Self::Mysql if mysql::program("mysqld").is_some() => "MySQL",
            Self::Mysql => "MariaDB",
        })
    }
}
