//! Locates external executables without assuming a particular distribution's layout.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Finds an executable, preferring one provided by `cargo xtask` over a system installation.
///
/// # Errors
///
/// Fails if the executable is not found.
pub fn find(name: &str) -> Result<PathBuf> {
    let provided = tools_directory().map(|tools| tools.join("bin"));
    provided
        .into_iter()
        .chain(host_directories())
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
        .with_context(|| format!("{name} not found on PATH; install it, or let `cargo xtask test [--full]` provide it"))
}

/// Returns `HEARTH_TEST_TOOLS` if set, and otherwise `target/tools` if it exists.
#[must_use]
pub fn tools_directory() -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os("HEARTH_TEST_TOOLS") {
        return Some(directory.into());
    }
    Some(profile_directory()?.with_file_name("tools")).filter(|tools| tools.is_dir())
}

/// Returns the directory that holds the binaries of the running executable's Cargo profile, such as `target/debug`.
///
/// Test executables are somewhere below it, at a depth that depends on the Cargo version.
#[must_use]
pub fn profile_directory() -> Option<PathBuf> {
    let executable = std::env::current_exe().ok()?;
    let mut directories = executable.ancestors().skip(1);
    directories
        .find(|directory| directory.join("build").is_dir())
        .map(Path::to_owned)
}

/// Returns the `PATH` entries, followed by the directories where distributions install daemons outside a regular user's
/// `PATH`.
#[must_use]
pub fn host_directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let sbin = std::env::split_paths(&path)
        .filter(|directory| directory.ends_with("bin"))
        .map(|directory| directory.with_file_name("sbin"));
    let postgres = std::env::split_paths(&path).filter_map(|directory| newest_postgres(directory.parent()?));
    std::env::split_paths(&path).chain(sbin).chain(postgres).collect()
}

/// Returns the newest `PREFIX/lib/postgresql/VERSION/bin` directory, following the Debian and Ubuntu layout.
fn newest_postgres(prefix: &Path) -> Option<PathBuf> {
    let versions = prefix.join("lib/postgresql").read_dir().ok()?.flatten();
    versions
        .filter(|version| version.path().join("bin/initdb").is_file())
        .max_by_key(|version| version.file_name().to_string_lossy().parse::<u32>().ok())
        .map(|version| version.path().join("bin"))
}
