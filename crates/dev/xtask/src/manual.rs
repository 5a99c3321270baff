//! `cargo xtask manual`: builds the manual in `web/manual` with mdBook.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::metadata::Metadata;
use crate::{command, install};

const MDBOOK_VERSION: &str = "0.5.2";
/// Output path within the target directory, where the server looks for the manual relative to its own binary.
const DIRECTORY: &str = "share/hearth/manual";

/// Builds the manual and prints its location.
pub(crate) fn manual() -> Result<bool> {
    let directory = build(&Metadata::read(&[])?.target_directory)?;
    println!("manual written to {}", directory.join("index.html").display());
    Ok(true)
}

/// Builds the manual under `target`, installing mdBook if necessary, and returns the output directory.
pub(crate) fn build(target: &Path) -> Result<PathBuf> {
    let directory = target.join(DIRECTORY);
    let mut build = Command::new(mdbook(target)?);
    build.arg("build").arg(command::root().join("web/manual"));
    command::output(build.arg("--dest-dir").arg(&directory)).context("failed to build the manual")?;
    Ok(directory)
}

/// Installs mdBook and returns its path. Uses a prebuilt binary if micromamba is available, since compiling takes
/// several minutes.
fn mdbook(target: &Path) -> Result<PathBuf> {
    if command::find_on_path("micromamba").is_some() {
        match install::conda(target, &[("mdbook", &format!("mdbook={MDBOOK_VERSION}"))]) {
            Ok(bin_dir) => return Ok(bin_dir.join("mdbook")),
            Err(error) => println!("{error:#}"),
        }
    }
    let directory = target.join("tools/mdbook");
    let package = format!("mdbook@{MDBOOK_VERSION}");
    install::install_once(&directory, &[&package], || {
        let mut install = command::cargo(["install", &package, "--locked", "--debug"]);
        // Omit the `serve` and `watch` subcommands.
        install.args(["--no-default-features", "--features", "search", "--root"]);
        command::output(install.arg(&directory)).map(drop)
    })?;
    Ok(directory.join("bin/mdbook"))
}
