//! Provides database servers, the browser and utilities, preferring system installations over unpacked Debian packages.
//!
//! Tools whose versions must match, such as Chromium and its driver, always come from the same source.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::path::{Wrapper, entries, find, find_all};
use super::unpack::UnpackedPackages;
use crate::command;

const POSTGRES_BINARIES: &[&str] = &["postgres", "initdb", "pg_isready", "psql", "pg_dump", "pg_basebackup"];
/// Parent directory and name prefix of the per-version directories used by the PGDG RPMs and Homebrew.
const POSTGRES_LOCATIONS: &[(&str, &str)] = &[
    ("/usr", "pgsql-"),
    ("/opt/homebrew/opt", "postgresql@"),
    ("/usr/local/opt", "postgresql@"),
];
const MARIADB_SERVER: &[&str] = &["mariadbd", "mariadb-install-db"];
const MARIADB_CLIENTS: &[&str] = &["mariadb", "mariadb-admin", "mariadb-dump"];
const BROWSERS: &[&str] = &[
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
    "/Applications/Chromium.app/Contents/MacOS/Chromium",
    "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
];
/// Debian packages for Chromium, its driver and fonts. On Ubuntu, `chromium` is only a stub that installs a snap.
/// Listing `chromium-common`, which Ubuntu lacks, makes apt fail there instead of downloading the stub.
const CHROMIUM_PACKAGES: &[&str] = &[
    "chromium",
    "chromium-common",
    "chromium-driver",
    "fontconfig-config",
    "fonts-dejavu-core",
    "fonts-liberation",
];

pub(super) fn postgres(target: &Path) -> Result<()> {
    if let Some(directory) = host_postgres(target) {
        return POSTGRES_BINARIES
            .iter()
            .try_for_each(|name| Wrapper::new(directory.join(name)).expose(target, name));
    }

    let unpacked = UnpackedPackages::install(target, "postgresql", &["postgresql"])?;
    ensure!(
        Path::new("/usr/share/zoneinfo/UTC").exists(),
        "PostgreSQL requires the system time zone database; install tzdata"
    );
    let directory = newest_version(entries(&unpacked.root.join("usr/lib/postgresql")), "")
        .context("no PostgreSQL server found in the unpacked packages")?;
    // LLVM is not unpacked. PostgreSQL disables JIT if this module is absent, but queries fail if it is present and
    // cannot be loaded.
    let jit = directory.join("lib/llvmjit.so");
    if jit.exists() {
        fs::remove_file(jit)?;
    }

    for name in POSTGRES_BINARIES {
        let mut program = directory.join("bin").join(name);
        if !program.exists() {
            // apt skipped the client package because this version is already installed.
            program = Path::new("/").join(program.strip_prefix(&unpacked.root)?);
        }
        unpacked.wrapper(program)?.expose(target, name)?;
    }
    Ok(())
}

/// Returns the first system directory that contains all required PostgreSQL binaries.
fn host_postgres(target: &Path) -> Option<PathBuf> {
    let on_path =
        find_all(target, "postgres").filter_map(|server| Some(server.canonicalize().ok()?.parent()?.to_owned()));
    let configured =
        command::output(Command::new("pg_config").arg("--bindir")).map(|directory| PathBuf::from(directory.trim()));
    let packaged = POSTGRES_LOCATIONS.iter().filter_map(|(parent, prefix)| {
        let mut versions = entries(Path::new(parent));
        versions.retain(|version| version.join("bin/postgres").is_file());
        Some(newest_version(versions, prefix)?.join("bin"))
    });
    on_path
        .chain(configured)
        .chain(packaged)
        .find(|directory| POSTGRES_BINARIES.iter().all(|name| directory.join(name).is_file()))
}

/// Returns the directory with the highest version number after `prefix`.
fn newest_version(directories: Vec<PathBuf>, prefix: &str) -> Option<PathBuf> {
    let versions = directories.into_iter().filter_map(|directory| {
        let version: u32 = directory.file_name()?.to_str()?.strip_prefix(prefix)?.parse().ok()?;
        Some((version, directory))
    });
    versions.max().map(|(_, directory)| directory)
}

pub(super) fn mariadb(target: &Path) -> Result<()> {
    if expose_from_host(target, &[MARIADB_SERVER, MARIADB_CLIENTS].concat())? {
        return Ok(());
    }

    let packages = ["mariadb-server-core", "mariadb-client-core", "mariadb-client"];
    let unpacked = UnpackedPackages::install(target, "mariadb", &packages)?;
    // The server derives its plugin, message and character set directories from this one.
    let basedir = format!("--basedir={}", unpacked.root.join("usr").display());
    unpacked
        .wrapper("usr/sbin/mariadbd")?
        .prepend(&basedir)
        .expose(target, "mariadbd")?;
    // COMPAT(MariaDB, 10.11): this script breaks on spaces in the base directory, so pass a relative path.
    unpacked
        .wrapper("usr/bin/mariadb-install-db")?
        .current_dir(&unpacked.root)
        .prepend("--basedir=./usr")
        .expose(target, "mariadb-install-db")?;
    for name in MARIADB_CLIENTS {
        unpacked.wrapper(format!("usr/bin/{name}"))?.expose(target, name)?;
    }
    Ok(())
}

pub(super) fn chromium(target: &Path) -> Result<()> {
    // Chromium writes crash reports to `~/.config` regardless of its profile directory.
    let config = target.join("tools/chromium-config");
    let find_unconfined = |name| find_all(target, name).find(|program| !is_snap(program));
    if let Some(browser) = BROWSERS.iter().copied().find_map(find_unconfined)
        && let Some(driver) = find_unconfined("chromedriver")
    {
        Wrapper::new(browser)
            .env("CHROME_CONFIG_HOME", &config)
            .expose(target, "chromium")?;
        return Wrapper::new(driver).expose(target, "chromedriver");
    }

    let unpacked = UnpackedPackages::install(target, "chromium", CHROMIUM_PACKAGES)?;
    fs::write(unpacked.root.join("fonts.conf"), include_str!("fonts.conf"))?;
    // Bypass Debian's launcher script in `usr/bin`, which hardcodes absolute paths.
    unpacked
        .wrapper("usr/lib/chromium/chromium")?
        .env("FONTCONFIG_PATH", &unpacked.root)
        .env("CHROME_CONFIG_HOME", &config)
        .expose(target, "chromium")?;
    unpacked.wrapper("usr/bin/chromedriver")?.expose(target, "chromedriver")
}

/// Returns whether this is a snap or Ubuntu's stub script for one. Snaps cannot read the tests' temporary directories.
fn is_snap(program: &Path) -> bool {
    let is_small = program.metadata().is_ok_and(|file| file.len() < 64 * 1024);
    let is_stub = is_small && fs::read_to_string(program).is_ok_and(|script| script.contains("/snap/bin/"));
    is_stub || program.canonicalize().is_ok_and(|file| file.ends_with("snap"))
}

pub(super) fn sendxmpp(target: &Path) -> Result<()> {
    if expose_from_host(target, &["sendxmpp"])? {
        return Ok(());
    }

    let unpacked = UnpackedPackages::install(target, "sendxmpp", &["sendxmpp"])?;
    // Mirror the system interpreter's module directories, whose names include its version and architecture.
    let system_directories = command::output(Command::new("/usr/bin/perl").args(["-le", "print for @INC"]))?;
    let directories = system_directories
        .lines()
        .map(|directory| unpacked.root.join(directory.trim_start_matches('/')));
    unpacked
        .wrapper("usr/bin/sendxmpp")?
        .env("PERL5LIB", std::env::join_paths(directories)?)
        .expose(target, "sendxmpp")
}

/// Unpacks ejabberd for `bench peers`, which finds it by this name. Installing it would add a system user and services.
pub(super) fn ejabberd(target: &Path) -> Result<()> {
    UnpackedPackages::install(target, "ejabberd", &["ejabberd", "erlang-p1-pgsql"]).map(drop)
}

/// Provides a tool that has no runtime dependencies other than shared libraries.
pub(super) fn utility(target: &Path, name: &str, package: &str) -> Result<()> {
    if expose_from_host(target, &[name])? {
        return Ok(());
    }
    let unpacked = UnpackedPackages::install(target, name, &[package])?;
    unpacked.wrapper(format!("usr/bin/{name}"))?.expose(target, name)
}

/// Makes the named system executables available on the tests' `PATH`. Returns `false` if any of them is missing.
fn expose_from_host(target: &Path, names: &[&str]) -> Result<bool> {
    let programs: Vec<PathBuf> = names.iter().filter_map(|name| find(target, name)).collect();
    if programs.len() < names.len() {
        return Ok(false);
    }
    for (name, program) in names.iter().zip(programs) {
        Wrapper::new(program).expose(target, name)?;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn postgres_versions_are_compared_numerically() {
        let directories = ["/usr/pgsql-9", "/usr/pgsql-17", "/usr/share"].map(PathBuf::from);
        assert_eq!(
            newest_version(directories.to_vec(), "pgsql-"),
            Some("/usr/pgsql-17".into())
        );
        assert_eq!(newest_version(directories.to_vec(), ""), None);
    }
}
