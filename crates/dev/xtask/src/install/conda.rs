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
        // micromamba refuses an existing directory that is not an environment.
        std::fs::remove_dir(&environment)?;
        let mut create = Command::new(micromamba);
        redirect_home(&mut create, &target.join("tools/micromamba"))?;
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        command::output(create.arg(&environment).args(&packages))?;
        Ok(())
    })?;
    Ok(environment.join("bin"))
}

/// micromamba registers every environment in `~/.conda`, so it gets a private home directory. It still reads the user's
/// mirror and proxy settings.
fn redirect_home(micromamba: &mut Command, home: &Path) -> Result<()> {
    std::fs::create_dir_all(home)?;
    micromamba.env("HOME", home).env("MAMBA_ROOT_PREFIX", home.join("root"));
    for (variable, file) in [("CONDARC", ".condarc"), ("MAMBARC", ".mambarc")] {
        if std::env::var_os(variable).is_none()
            && let Some(user_home) = std::env::home_dir()
            && user_home.join(file).exists()
        {
            micromamba.env(variable, user_home.join(file));
        }
    }
    Ok(())
}
