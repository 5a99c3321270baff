//! Installs prebuilt tools from conda-forge when Debian does not package them.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::install_once;
use crate::command;

/// Creates a conda environment under `target/tools` and returns its `bin` directory.
///
/// Each entry pairs an executable with a package spec, such as `("helm", "kubernetes-helm=4.2.0")`. The environment is
/// named after the first executable.
///
/// # Errors
///
/// Fails if the packages need installing and micromamba is missing or reports an error.
pub(crate) fn conda(target: &Path, needed: &[(&str, &str)]) -> Result<PathBuf> {
    let (name, _) = needed.first().context("no packages specified")?;
    let environment = target.join("tools/conda").join(name);
    let packages: Vec<&str> = needed.iter().map(|(_, package)| *package).collect();
    install_once(&environment, &packages, || {
        let micromamba = command::find_on_path("micromamba");
        let micromamba = micromamba.context("micromamba not found; install it and add it to PATH")?;
        // micromamba rejects an existing directory that is not an environment.
        std::fs::remove_dir(&environment)?;
        let mut create = Command::new(micromamba);
        redirect_home(&mut create, &target.join("tools/micromamba"))?;
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
        command::output(create.arg(&environment).args(&packages))?;
        Ok(())
    })?;
    Ok(environment.join("bin"))
}

/// Gives micromamba a private home directory so that it does not register environments in `~/.conda`, while keeping the
/// user's mirror and proxy settings.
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
