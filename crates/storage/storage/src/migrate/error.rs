//! Reasons why this program cannot use the tables of a database.

use i18n::{Text, Translatable, text};

/// The tables do not fit this program. Its message says why, and what to do. The database is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// A newer program has changed the tables so that this one cannot use them.
    TooNew {
        /// Schema version of the database.
        found: i64,
        /// The oldest release that can use it.
        release: String,
    },
    /// This program can use the newer tables, but a backup by it would lack their new parts.
    TooNewForBackup {
        /// Schema version of the database.
        found: i64,
    },
    /// The database got another text of this migration than the program has.
    Edited {
        /// Number of the migration.
        version: i64,
    },
    /// A development version made the tables, at a time when migrations were still edited.
    Unreleased {
        /// A table that differs.
        table: String,
    },
    /// The database has no schema version, but a table with a name that Hearth needs.
    Foreign {
        /// Name of the table.
        table: String,
    },
    /// A 0.1.0 server is using the database.
    NeedsOfflineUpgrade {
        /// Name of the server.
        server: String,
    },
    /// A 0.1.0 server is registered but silent. It may have crashed, or be suspended or partitioned.
    UnconfirmedShutdown {
        /// Name of the server.
        server: String,
        /// Its ID in the server registry.
        id: i64,
    },
    /// A running server could not use the tables after the missing migrations.
    OldServerRuns {
        /// Name of the server.
        server: String,
        /// The oldest release that can use the new tables.
        release: &'static str,
    },
}

impl Translatable for SchemaError {
    fn text(&self) -> Text {
        match self {
            Self::TooNew { found, release } => text!(
                "a newer version of Hearth has upgraded the database to schema version {found}, which this program \
                 cannot use. Run Hearth {release} or newer, or restore the backup from before the upgrade into an empty \
                 database"
            ),
            Self::TooNewForBackup { found } => text!(
                "a newer version of Hearth has upgraded the database to schema version {found}, so a backup by this \
                 program would be incomplete. Make the backup on a server with the newer version"
            ),
            Self::Edited { version } => text!(
                "the checksum of migration {version} differs between this program and the database, so one of them \
                 comes from modified source code. Run the program that created the database, or restore a backup \
                 into an empty database"
            ),
            Self::Unreleased { table } => text!(
                "this database was created by a development version older than Hearth 0.1.0 and cannot be upgraded: \
                 the table {table} differs. Export the accounts with that version (hearth account export), and \
                 import them into an empty database"
            ),
            Self::Foreign { table } => text!(
                "the database has a table {table} that Hearth did not make. Set database.url to an empty database"
            ),
            Self::NeedsOfflineUpgrade { server } => text!(
                "the server {server} runs Hearth 0.1.0 on this database, or did so a few seconds ago. This version \
                 needs an offline upgrade: stop all 0.1.0 servers, install the new version on each, then start them"
            ),
            Self::UnconfirmedShutdown { server, id } => text!(
                "the server {server} did not shut down cleanly and may still be running Hearth 0.1.0. This version \
                 needs an offline upgrade: stop all 0.1.0 servers. Once you are sure that this one has exited, run \
                 this SQL statement: DELETE FROM cluster_node WHERE id = {id}"
            ),
            Self::OldServerRuns { server, release } => text!(
                "the server {server} uses this database, or did so a few seconds ago, and could not use it after the \
                 upgrade. Stop all servers first, or upgrade all of them to Hearth {release} first"
            ),
        }
    }
}

i18n::impl_display!(SchemaError);
