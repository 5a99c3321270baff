//! Installs the external tools that tasks depend on.
//!
//! Invariant: only functions that take a [`Consent`] modify the system. All others run unprivileged and write only to
//! the target directory, package caches and temporary directories.

mod apt;
mod cargo_tools;
mod conda;
mod java;
mod javascript;
mod path;
mod prerequisite;
mod programs;
mod python;
mod system;
mod unpack;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

pub(crate) use self::apt::{Consent, apt};
pub(crate) use self::cargo_tools::{cargo_deny, nextest};
pub(crate) use self::conda::conda;
pub(crate) use self::javascript::Node;
pub(crate) use self::path::search_path;
pub(crate) use self::prerequisite::{hint, provide};

/// Stamp file that lists the packages installed in its directory.
const INSTALLED_LIST: &str = "installed.txt";

/// Installs the extra dependencies of `cargo xtask test --full`: system packages, ejabberd, large Python packages
/// and Java libraries.
pub(crate) fn install_full_tier(target: &Path, consent: Consent) -> Result<()> {
    system::install(consent)?;
    programs::ejabberd(target)?;
    python::install_full_tier(target)?;
    java::install(&target.join("tools"))
}

/// Empties the directory and runs `install`, unless these packages are already installed there.
///
/// The list of packages is written last, so an interrupted installation starts over.
pub(crate) fn install_once(directory: &Path, packages: &[&str], install: impl FnOnce() -> Result<()>) -> Result<()> {
    let list = directory.join(INSTALLED_LIST);
    // Shebangs and links contain absolute paths, so an installation does not survive a move.
    let contents = format!("{}\n{}", directory.display(), packages.join("\n"));
    if fs::read_to_string(&list).is_ok_and(|installed| installed == contents) {
        return Ok(());
    }

    let names = packages.join(", ");
    println!("installing {names} in {}", directory.display());
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("failed to remove {}", directory.display()))?;
    }
    fs::create_dir_all(directory).with_context(|| format!("failed to create {}", directory.display()))?;
    install().with_context(|| format!("failed to install {names}"))?;
    Ok(fs::write(&list, contents)?)
}
