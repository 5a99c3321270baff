//! The migrations embedded in this binary.
//!
//! To change the schema, add one file per supported database, their checksums to `migrations/SHA256SUMS`, and an entry
//! here. See `migrations/README.md` for the rules.

use sha2::{Digest as _, Sha256};

use crate::DatabaseKind;

/// A migration, with its SQL for each database.
pub(super) struct Migration {
    pub(super) version: i64,
    pub(super) name: &'static str,
    /// The oldest release that is compatible with the resulting schema.
    pub(super) needs: Release,
    pub(super) sqlite: &'static str,
    pub(super) postgres: &'static str,
    pub(super) mysql: &'static str,
}

/// A Hearth release and the schema versions it supports.
#[derive(Clone, Copy)]
pub(super) struct Release {
    /// Name of the release, for error messages.
    pub(super) release: &'static str,
    /// The latest migration included in the release.
    pub(super) schema_version: i64,
    /// The oldest schema version whose backups can be restored directly into this release's schema.
    pub(super) oldest_backup: i64,
}

const HEARTH_0_1_0: Release = Release {
    release: "0.1.0",
    schema_version: 1,
    oldest_backup: 1,
};

const HEARTH_0_2_0: Release = Release {
    // COMPAT(Hearth, 0.1.0): on finding this schema, 0.1.0 prints "Run Hearth {release} or newer". Embedding the
    // instructions in the release name is the only way to show them to its operator. The name must fit in a
    // 64-character column.
    release: "0.2.0-dev (offline upgrade: stop all 0.1.0 servers first)",
    schema_version: 28,
    oldest_backup: 1,
};

macro_rules! migration {
    ($version:literal, $name:literal, $file:literal, needs $release:expr) => {
        Migration {
            version: $version,
            name: $name,
            needs: $release,
            sqlite: include_str!(concat!("../../../../../migrations/sqlite/", $file)),
            postgres: include_str!(concat!("../../../../../migrations/postgres/", $file)),
            mysql: include_str!(concat!("../../../../../migrations/mysql/", $file)),
        }
    };
}

/// All migrations, in version order.
pub(super) const MIGRATIONS: &[Migration] = &[
    migration!(1, "first tables", "0001_first_tables.sql", needs HEARTH_0_1_0),
    migration!(2, "granted affiliations", "0002_granted_affiliations.sql", needs HEARTH_0_1_0),
    migration!(3, "blocklist", "0003_blocklist.sql", needs HEARTH_0_1_0),
    migration!(4, "archive indexes", "0004_archive_indexes.sql", needs HEARTH_0_1_0),
    migration!(5, "account origins", "0005_account_origins.sql", needs HEARTH_0_1_0),
    migration!(6, "held messages", "0006_held_messages.sql", needs HEARTH_0_1_0),
    migration!(7, "correspondents", "0007_correspondents.sql", needs HEARTH_0_1_0),
    migration!(8, "room occupants", "0008_room_occupants.sql", needs HEARTH_0_1_0),
    migration!(9, "room members", "0009_room_members.sql", needs HEARTH_0_1_0),
    migration!(10, "sleeping sessions", "0010_sleeping_sessions.sql", needs HEARTH_0_1_0),
    migration!(11, "push devices", "0011_push_devices.sql", needs HEARTH_0_1_0),
    migration!(12, "message traces", "0012_message_traces.sql", needs HEARTH_0_1_0),
    migration!(13, "failover", "0013_failover.sql", needs HEARTH_0_1_0),
    migration!(14, "account sources", "0014_account_sources.sql", needs HEARTH_0_1_0),
    migration!(15, "room services", "0015_room_services.sql", needs HEARTH_0_1_0),
    migration!(16, "compliance archive", "0016_compliance_archive.sql", needs HEARTH_0_1_0),
    migration!(17, "openfire", "0017_openfire.sql", needs HEARTH_0_1_0),
    migration!(18, "integrations", "0018_integrations.sql", needs HEARTH_0_1_0),
    migration!(19, "outages", "0019_outages.sql", needs HEARTH_0_1_0),
    migration!(20, "backups", "0020_backups.sql", needs HEARTH_0_1_0),
    migration!(21, "self tests", "0021_self_tests.sql", needs HEARTH_0_1_0),
    migration!(22, "people", "0022_people.sql", needs HEARTH_0_1_0),
    migration!(23, "database epoch", "0023_database_epoch.sql", needs HEARTH_0_1_0),
    migration!(24, "clock checks", "0024_clock_checks.sql", needs HEARTH_0_1_0),
    migration!(25, "change journal", "0025_change_journal.sql", needs HEARTH_0_1_0),
    migration!(26, "grant parents", "0026_grant_parents.sql", needs HEARTH_0_1_0),
    migration!(27, "recovery", "0027_recovery.sql", needs HEARTH_0_1_0),
    migration!(28, "offline upgrade", "0028_offline_upgrade.sql", needs HEARTH_0_2_0),
    migration!(29, "conditional writes", "0029_conditional_writes.sql", needs HEARTH_0_2_0),
    migration!(30, "phrase search", "0030_phrase_search.sql", needs HEARTH_0_2_0),
    migration!(31, "full names", "0031_full_names.sql", needs HEARTH_0_2_0),
    migration!(32, "covering archive indexes", "0032_covering_archive_indexes.sql", needs HEARTH_0_2_0),
];

impl Migration {
    pub(super) fn sql(&self, kind: DatabaseKind) -> &'static str {
        match kind {
            DatabaseKind::Sqlite => self.sqlite,
            DatabaseKind::Postgres => self.postgres,
            DatabaseKind::Mysql => self.mysql,
        }
    }

    /// Returns the SHA-256 of the migration file, in `sha256sum` format.
    pub(super) fn checksum(&self, kind: DatabaseKind) -> String {
        let digest = Sha256::digest(self.sql(kind));
        digest.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Returns the schema version that results from applying all of `migrations`.
pub(super) fn last_version(migrations: &[Migration]) -> i64 {
    migrations.last().map_or(0, |migration| migration.version)
}

/// Returns the migrations up to and including `version`.
pub(super) fn migrations_up_to(migrations: &[Migration], version: i64) -> &[Migration] {
    &migrations[..migrations.partition_point(|migration| migration.version <= version)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_migration_has_been_edited() {
        let kinds = [
            (DatabaseKind::Mysql, "mysql"),
            (DatabaseKind::Postgres, "postgres"),
            (DatabaseKind::Sqlite, "sqlite"),
        ];
        let mut found = String::new();
        for migration in MIGRATIONS {
            let file = format!("{:04}_{}.sql", migration.version, migration.name.replace(' ', "_"));
            for (kind, directory) in kinds {
                found += &format!("{}  {directory}/{file}\n", migration.checksum(kind));
            }
        }
        assert_eq!(
            found,
            include_str!("../../../../../migrations/SHA256SUMS"),
            "databases record these checksums, so never edit a migration; add a new one along with its checksums"
        );
    }

    #[test]
    fn migrations_are_sequential_and_never_require_later_version() {
        for (migration, number) in MIGRATIONS.iter().zip(1..) {
            assert_eq!(migration.version, number);
            assert!((1..=number).contains(&migration.needs.schema_version));
        }
    }
}
