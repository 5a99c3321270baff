//! Schema compatibility errors.

use i18n::{Text, Translatable, text};

/// The database schema is incompatible with this binary.
///
/// The message explains the cause and the remedy. The database has not been modified.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// A newer release has made incompatible schema changes.
    TooNew {
        /// Schema version of the database.
        found: i64,
        /// The oldest release that supports this schema.
        release: String,
    },
    /// This binary can use the newer schema, but its backups would omit the new tables and columns.
    TooNewForBackup {
        /// Schema version of the database.
        found: i64,
    },
    /// An applied migration's checksum differs from that of the copy in this binary.
    ChecksumMismatch {
        /// Version of the mismatched migration.
        version: i64,
    },
    /// The schema was created by a development build that predates immutable migrations.
    UnreleasedSchema {
        /// A table that differs from the released schema.
        table: String,
    },
    /// The database has no schema version, but contains a table whose name conflicts with one of Hearth's.
    ConflictingTable {
        /// The conflicting table.
        table: String,
    },
    /// A 0.1.0 node is using the database.
    NeedsOfflineUpgrade {
        /// Name of the node.
        server: String,
    },
    /// A 0.1.0 node is registered but has stopped sending heartbeats. It may have crashed, or be suspended or
    /// partitioned.
    UnconfirmedShutdown {
        /// Name of the node.
        server: String,
        /// The node's ID in the registry.
        id: i64,
    },
    /// The pending migrations would break a running node.
    OldNodeRunning {
        /// Name of the node.
        server: String,
        /// The oldest release that supports the new schema.
        release: &'static str,
    },
}

impl Translatable for SchemaError {
    fn text(&self) -> Text {
        match self {
            Self::TooNew { found, release } => text!(
                "a newer version of Hearth has upgraded the database to schema version {found}, which this version \
                 does not support. Run Hearth {release} or newer, or restore a pre-upgrade backup into an empty \
                 database"
            ),
            Self::TooNewForBackup { found } => text!(
                "a newer version of Hearth has upgraded the database to schema version {found}, so a backup \
                 created by this version would be incomplete. Create the backup on a node running the newer version"
            ),
            Self::ChecksumMismatch { version } => text!(
                "the checksum of migration {version} differs between this binary and the database, so one of them \
                 comes from modified source code. Run the binary that created the database, or restore a backup \
                 into an empty database"
            ),
            Self::UnreleasedSchema { table } => text!(
                "this database was created by a development version older than Hearth 0.1.0 and cannot be upgraded: \
                 the table {table} differs. Export the accounts with that version (hearth account export), and \
                 import them into an empty database"
            ),
            Self::ConflictingTable { table } => text!(
                "the database contains a table named {table} that Hearth did not create. Set database.url to an \
                 empty database"
            ),
            Self::NeedsOfflineUpgrade { server } => text!(
                "node {server} is running Hearth 0.1.0 on this database, or was until a few seconds ago. This \
                 version requires an offline upgrade: stop all 0.1.0 nodes, install the new version on each, then \
                 start them"
            ),
            Self::UnconfirmedShutdown { server, id } => text!(
                "node {server} did not shut down cleanly and may still be running Hearth 0.1.0. This version \
                 requires an offline upgrade: stop all 0.1.0 nodes. Once you are sure that this one has exited, \
                 run this SQL statement: DELETE FROM cluster_node WHERE id = {id}"
            ),
            Self::OldNodeRunning { server, release } => text!(
                "node {server} is using this database, or was until a few seconds ago, and does not support the \
                 upgraded schema. First stop all nodes, or upgrade them all to Hearth {release}"
            ),
        }
    }
}

i18n::impl_display!(SchemaError);
