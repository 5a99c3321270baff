//! Prebuilt programs that Debian does not have, from conda-forge.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::install_once;
use crate::command;

/// Installs programs below `target/tools`, and returns their directory. Each pair has a program and its package, with
/// the version: `("helm", "kubernetes-helm=4.2.0")`. The first program names the environment.
///
/// # Errors
/// If they are not installed yet, and micromamba is missing or fails.
pub(crate) fn conda(target: &Path, needed: &[(&str, &str)]) -> Result<PathBuf> {
    let (name, _) = needed.first().context("no program is named")?;
    let environment = target.join("tools/conda").join(name);
    let packages: Vec<&str> = needed.iter().map(|(_, package)| *package).collect();
    install_once(&environment, &packages, || {
        let micromamba = command::on_path("micromamba");
        let micromamba = micromamba.context("micromamba is missing: install it, so that it is in PATH")?;
        if environment.exists() {
            std::fs::remove_dir_all(&environment)?;
        }
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        command::output(create.arg(&environment).args(&packages))?;
        Ok(())
    })?;
    Ok(environment.join("bin"))
}
