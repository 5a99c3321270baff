//! Locates external programs without assuming one distribution's layout.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Finds a program that `cargo xtask` has provided, or else one that is installed on the host.
///
/// # Errors
///
/// Fails if there is neither.
pub fn find(name: &str) -> Result<PathBuf> {
    let provided = tools_directory().map(|tools| tools.join("bin"));
    provided
        .into_iter()
        .chain(host_directories())
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
        .with_context(|| format!("{name} is not on PATH: install it, or let `cargo xtask test [--full]` provide it"))
}

/// The directory `target/tools`, if it exists. `HEARTH_TEST_TOOLS` overrides it.
#[must_use]
pub fn tools_directory() -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os("HEARTH_TEST_TOOLS") {
        return Some(directory.into());
    }
    // Binaries are in target/PROFILE, tests one level deeper.
    let executable = std::env::current_exe().ok()?;
    executable
        .ancestors()
        .skip(2)
        .take(2)
        .map(|directory| directory.join("tools"))
        .find(|tools| tools.is_dir())
}

/// `PATH`, followed by the directories in which distributions keep servers out of an ordinary user's `PATH`.
#[must_use]
pub fn host_directories() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let sbin = std::env::split_paths(&path)
        .filter(|directory| directory.ends_with("bin"))
        .map(|directory| directory.with_file_name("sbin"));
    let postgres = std::env::split_paths(&path).filter_map(|directory| newest_postgres(directory.parent()?));
    std::env::split_paths(&path).chain(sbin).chain(postgres).collect()
}

/// Debian and Ubuntu install each major version in `PREFIX/lib/postgresql/VERSION`.
fn newest_postgres(prefix: &Path) -> Option<PathBuf> {
    let versions = prefix.join("lib/postgresql").read_dir().ok()?.flatten();
    versions
        .filter(|version| version.path().join("bin/initdb").is_file())
        .max_by_key(|version| version.file_name().to_string_lossy().parse::<u32>().ok())
        .map(|version| version.path().join("bin"))
}
