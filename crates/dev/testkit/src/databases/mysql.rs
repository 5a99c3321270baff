//! Oracle MySQL, which replaces MariaDB when `HEARTH_TEST_MYSQL_BIN` names the directory of its binaries.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::server::Instance;
use super::{Durability, mariadb};

/// Returns the path of a MySQL binary, or `None` if this test run uses MariaDB.
pub(super) fn binary_path(name: &str) -> Option<PathBuf> {
    std::env::var_os("HEARTH_TEST_MYSQL_BIN").map(|directory| Path::new(&directory).join(name))
}

/// Initializes the data directory if necessary and returns the command that runs the server.
pub(super) fn prepare(mysqld: &Path, instance: &Instance, durability: Durability) -> Result<Command> {
    if !instance.has_data_file("mysql") {
        let mut initialize = instance.command(mysqld);
        initialize.args(["--no-defaults", "--initialize-insecure", mariadb::NO_SYNC]);
        initialize.arg(format!("--datadir={}", instance.data.display()));
        initialize.arg("--innodb-log-writer-threads=OFF");
        initialize.arg(mariadb::private_tmpdir(instance));
        Instance::run(initialize)?;
    }

    let mut server = mariadb::server_command(mysqld, instance, durability);
    // The conda-forge build has a different default character set from Oracle's.
    server.args([
        "--mysqlx=OFF",
        "--character-set-server=utf8mb4",
        "--collation-server=utf8mb4_0900_ai_ci",
    ]);
    if durability == Durability::Relaxed {
        // Every test creates a hundred tables, so DDL dominates the run time.
        server.args([
            "--sync-binlog=0",
            "--innodb-doublewrite=OFF",
            "--innodb-log-writer-threads=OFF",
            "--innodb-stats-persistent=OFF",
            "--performance-schema=OFF",
        ]);
    }
    Ok(server)
}
