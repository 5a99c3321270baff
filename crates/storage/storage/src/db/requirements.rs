//! Startup checks of the database settings that a session cannot override. `Connection::configure` sets the others.

use std::collections::HashMap;

use i18n::{Text, text};
use tracing::warn;

use super::{Connection, Db, args};
use crate::tables::TABLES;
use crate::{DatabaseKind, StorageError};

/// A constraint on a database server variable. If it is violated, the error message suggests the bound as the new
/// value.
#[derive(Clone, Copy)]
enum Constraint {
    AtLeast(u64),
    AtMost(u64),
    Off,
}

/// Constraints for MySQL and MariaDB. A variable that the server does not have is skipped.
const MYSQL_CONSTRAINTS: &[(&str, Constraint)] = &[
    // Stanzas can be up to 10 MiB. The server drops the connection on an oversized packet, which looks like an outage.
    ("max_allowed_packet", Constraint::AtLeast(16 << 20)),
    // Index keys can be up to 3,072 bytes long.
    ("innodb_page_size", Constraint::AtLeast(16 << 10)),
    // The shortest and longest tokens that `log::full_text` indexes.
    ("innodb_ft_min_token_size", Constraint::AtMost(6)),
    ("innodb_ft_max_token_size", Constraint::AtLeast(80)),
    ("transaction_read_only", Constraint::Off),
    ("tx_read_only", Constraint::Off),
];

/// Fails with [`StorageError::Unsupported`] if Hearth cannot work on this database.
pub(super) async fn check(db: &Db) -> Result<(), StorageError> {
    let settings = Settings::read(db).await?;
    match db.kind() {
        DatabaseKind::Sqlite => Ok(()),
        DatabaseKind::Postgres => settings.check_postgres().map_err(StorageError::Unsupported),
        DatabaseKind::Mysql => {
            settings.check_mysql().map_err(StorageError::Unsupported)?;
            check_engines(db).await
        }
    }
}

/// Rejects an old PostgreSQL server before it can fail on an unrecognized session setting.
pub(super) fn check_postgres_version(connection: &Connection) -> Result<(), StorageError> {
    if let Connection::Postgres { connection, .. } = connection
        && let Some(number) = connection.server_version_num()
    {
        // Version 12 added `tcp_user_timeout` and `WITH … AS MATERIALIZED`.
        check_version("PostgreSQL", &(number / 10_000).to_string(), "12").map_err(StorageError::Unsupported)?;
    }
    Ok(())
}

/// Warns about each setting that lets a crash lose commits. These are not errors, because they are legitimate in tests
/// and on some storage systems.
pub(crate) async fn warn_unless_durable(db: &Db) -> Result<(), StorageError> {
    for fix in Settings::read(db).await?.durability_fixes() {
        warn!("acknowledged messages can be lost if the database server crashes; set {fix} in its configuration");
    }
    Ok(())
}

/// The database server's variables, by name.
struct Settings(HashMap<String, String>);

impl Settings {
    async fn read(db: &Db) -> Result<Self, StorageError> {
        let rows = match db.kind() {
            // SQLite is compiled in, and `connect` sets its pragmas.
            DatabaseKind::Sqlite => Vec::new(),
            DatabaseKind::Postgres => db.rows("SELECT name, setting FROM pg_settings", args![]).await?,
            DatabaseKind::Mysql => db.rows("SHOW GLOBAL VARIABLES", args![]).await?,
        };
        let mut settings = HashMap::new();
        for row in rows {
            let value = row.maybe_bytes(1)?.unwrap_or_default();
            settings.insert(row.text(0)?, String::from_utf8_lossy(&value).into_owned());
        }
        Ok(Self(settings))
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn check_postgres(&self) -> Result<(), Text> {
        match self.get("server_encoding") {
            // SQL_ASCII, the default under the C locale, stores UTF-8 unchanged.
            "UTF8" | "SQL_ASCII" => Ok(()),
            encoding => Err(text!(
                "the database encoding {encoding} cannot store all Unicode characters. Create a new database with \
                 {statement}, and copy any existing data to it with pg_dump",
                statement = "CREATE DATABASE … ENCODING 'UTF8' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0"
            )),
        }
    }

    fn check_mysql(&self) -> Result<(), Text> {
        // Older versions reuse AUTO_INCREMENT values after a restart.
        let version = self.get("version");
        if version.contains("MariaDB") {
            check_version("MariaDB", version, "10.3")?;
        } else {
            check_version("MySQL", version, "8.0")?;
        }

        // InnoDB does not support statement-based binary logging under READ COMMITTED.
        if self.get("log_bin") == "ON" && self.get("binlog_format") == "STATEMENT" {
            return Err(wrong_setting("binlog_format", "STATEMENT", "ROW"));
        }

        for &(name, constraint) in MYSQL_CONSTRAINTS {
            let found = self.get(name);
            let fix = match (constraint, found.parse::<u64>()) {
                (Constraint::AtLeast(min), Ok(number)) if number < min => min.to_string(),
                (Constraint::AtMost(max), Ok(number)) if number > max => max.to_string(),
                (Constraint::Off, _) if found == "ON" => "OFF".to_owned(),
                _ => continue,
            };
            return Err(wrong_setting(name, found, &fix));
        }
        Ok(())
    }

    fn durability_fixes(&self) -> Vec<String> {
        let mut fixes = Vec::new();
        for name in ["fsync", "full_page_writes", "synchronous_commit"] {
            if self.get(name) == "off" {
                fixes.push(format!("{name} = on"));
            }
        }
        if matches!(self.get("innodb_flush_log_at_trx_commit"), "0" | "2") {
            fixes.push("innodb_flush_log_at_trx_commit = 1".to_owned());
        }
        if self.get("log_bin") == "ON" && self.get("sync_binlog") != "1" {
            fixes.push("sync_binlog = 1".to_owned());
        }
        fixes
    }
}

fn check_version(product: &str, found: &str, minimum: &str) -> Result<(), Text> {
    let numbers = |version: &str| -> Vec<u32> {
        let parts = version.split(|character: char| !character.is_ascii_digit());
        parts.map_while(|part| part.parse().ok()).collect()
    };
    if numbers(found) < numbers(minimum) {
        return Err(text!(
            "{product} {found} is too old. Upgrade the database server to version {minimum} or later"
        ));
    }
    Ok(())
}

fn wrong_setting(name: &str, found: &str, fix: &str) -> Text {
    text!("Hearth cannot work with {name} = {found}. Set {name} = {fix} in the database server's configuration")
}

/// Checks that all tables use InnoDB. The migrations specify it, but a table may since have been converted or reloaded
/// from a dump.
async fn check_engines(db: &Db) -> Result<(), StorageError> {
    const NOT_INNODB: &str =
        "SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE() AND engine <> 'InnoDB'";
    for row in db.rows(NOT_INNODB, args![]).await? {
        let table = row.text(0)?;
        if TABLES.iter().any(|schema_table| schema_table.name == table) {
            return Err(StorageError::Unsupported(text!(
                "the table {table} uses an unsupported storage engine. Run ALTER TABLE {table} ENGINE = InnoDB"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(list: &str) -> Settings {
        let pairs = list.split(' ').filter_map(|pair| pair.split_once('='));
        Settings(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn mysql_errors_suggest_fix() {
        for (list, fix) in [
            ("version=5.7.44-log", "version 8.0"),
            ("version=10.2.44-MariaDB", "version 10.3"),
            ("log_bin=ON binlog_format=STATEMENT", "binlog_format = ROW"),
            ("innodb_page_size=8192", "innodb_page_size = 16384"),
            ("innodb_ft_min_token_size=7", "innodb_ft_min_token_size = 6"),
            ("transaction_read_only=ON", "transaction_read_only = OFF"),
        ] {
            let error = settings(&format!("version=8.4.2 {list}"))
                .check_mysql()
                .expect_err(list);
            assert!(error.to_string().contains(fix), "{error}");
        }
    }

    #[test]
    fn binlog_settings_are_ignored_without_binlog() {
        let without_binlog = settings("version=10.11.19-MariaDB log_bin=OFF binlog_format=STATEMENT sync_binlog=0");
        assert_eq!(without_binlog.check_mysql(), Ok(()));
        assert!(without_binlog.durability_fixes().is_empty());
        assert_eq!(
            settings("log_bin=ON sync_binlog=0").durability_fixes(),
            ["sync_binlog = 1"]
        );
    }
}
