//! `cargo xtask manual`: builds the manual in `web/manual` with mdBook.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::metadata::Metadata;
use crate::{command, install};

/// Version of mdBook.
const MDBOOK: &str = "0.5.2";
/// Directory of the manual below the target directory. The server looks for it there, from its own directory.
const DIRECTORY: &str = "share/hearth/manual";

/// Builds the manual for the programs in the target directory; true if that succeeds.
pub(crate) fn manual() -> Result<bool> {
    let directory = build(&Metadata::read(&[])?.target_directory)?;
    println!("the manual is in {}", directory.join("index.html").display());
    Ok(true)
}

/// Builds the manual for the programs in the target directory, and returns its directory. Installs mdBook if needed.
pub(crate) fn build(target: &Path) -> Result<PathBuf> {
    let directory = target.join(DIRECTORY);
    let mut build = Command::new(mdbook(target)?);
    build.arg("build").arg(command::root().join("web/manual"));
    command::output(build.arg("--dest-dir").arg(&directory)).context("cannot build the manual")?;
    Ok(directory)
}

/// Installs mdBook: prebuilt if micromamba is there. Otherwise Cargo compiles it, which takes some minutes.
fn mdbook(target: &Path) -> Result<PathBuf> {
    if command::on_path("micromamba").is_some() {
        match install::conda(target, &[("mdbook", &format!("mdbook={MDBOOK}"))]) {
            Ok(programs) => return Ok(programs.join("mdbook")),
            Err(error) => println!("{error:#}"),
        }
    }
    let (directory, package) = (target.join("tools/mdbook"), format!("mdbook@{MDBOOK}"));
    install::install_once(&directory, &[&package], || {
        let mut install = command::cargo(["install", &package, "--locked", "--debug"]);
        // Without the commands `serve` and `watch`.
        install.args(["--no-default-features", "--features", "search", "--root"]);
        command::output(install.arg(&directory)).map(drop)
    })?;
    Ok(directory.join("bin/mdbook"))
}
