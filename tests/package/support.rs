//! Locates release artifacts and builds clean Debian root file systems.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use tests::support::{child, tools};

/// Debian 12, the oldest system that the packages support.
const SUITE: &str = "bookworm";

/// Finds the release artifact whose name ends in `suffix`, in `HEARTH_PACKAGES` or `target/package`.
pub(crate) fn artifact(suffix: &str) -> Result<PathBuf> {
    let default = || Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("package");
    let directory = std::env::var_os("HEARTH_PACKAGES").map_or_else(default, PathBuf::from);
    let mut files = directory.read_dir().into_iter().flatten().flatten();
    let file = files.find(|file| file.file_name().to_string_lossy().ends_with(suffix));
    file.map(|file| file.path())
        .with_context(|| format!("{} has no *{suffix}: run `cargo xtask package`", directory.display()))
}

/// Resolves `path` against the repository root.
pub(crate) fn repository(path: &str) -> PathBuf {
    tools::source("..").join(path)
}

/// Returns a tarball of a minimal Debian system with `packages` added, building it on first use.
pub(crate) fn debian_root(packages: &[&str]) -> Result<PathBuf> {
    let name = [&[SUITE], packages].concat().join("_");
    let archive = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.tar"));
    if !archive.exists() {
        let incomplete = archive.with_extension("new.tar");
        let mut mmdebstrap = Command::new("mmdebstrap");
        mmdebstrap.arg("--variant=minbase");
        mmdebstrap.args(packages.iter().map(|package| format!("--include={package}")));
        child::run(mmdebstrap.arg(SUITE).arg(&incomplete), "")?;
        fs::rename(incomplete, &archive)?;
    }
    Ok(archive)
}

/// Returns the path to a Debian package, downloading it on first use.
pub(crate) fn downloaded_package(name: &str) -> Result<PathBuf> {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{SUITE}_{name}.download"));
    fs::create_dir_all(&directory)?;
    if directory.read_dir()?.next().is_none() {
        child::run(
            Command::new("apt-get").args(["download", name]).current_dir(&directory),
            "",
        )?;
    }
    Ok(directory
        .read_dir()?
        .next()
        .context("apt-get did not download a file")??
        .path())
}

/// Runs a future on a new runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Runtime::new()?.block_on(future)
}
