//! Python virtual environments under `target/tools`. All packages are prebuilt wheels.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::path::{Wrapper, entries, find};
use super::unpack::UnpackedPackages;
use super::{conda, install_once};
use crate::command;

const ENVIRONMENT: &str = "tools/python";
/// Oldest Python version supported for the test clients, as `major.minor`.
const MIN_VERSION: &str = "3.15";
/// Packages for the default test tier (`cargo xtask test`).
const DEFAULT_TIER_PACKAGES: &[&str] = &["openfire-restapi==1.0.0", "slixmpp==1.18.0", "standardwebhooks==1.4.2"];
/// Additional packages for the full test tier (`cargo xtask test --full`).
const FULL_TIER_PACKAGES: &[&str] = &["aioice==0.16.0", "aiortc==1.18.2", "slidge==0.5.3"];

/// Installs the default tier's client libraries, and provides `python3` if the system lacks it.
pub(super) fn install(target: &Path) -> Result<()> {
    let environment = target.join(ENVIRONMENT);
    install_once(&environment, DEFAULT_TIER_PACKAGES, || {
        let python = recent_interpreter(target)?;
        command::output(Command::new(python).args(["-m", "venv"]).arg(&environment))?;
        pip_install(&environment, DEFAULT_TIER_PACKAGES)
    })?;
    let python = find(target, "python3").unwrap_or_else(|| environment.join("bin/python"));
    Wrapper::new(python).expose(target, "python3")
}

/// Adds the full tier's packages. They have their own stamp file, so switching tiers reinstalls nothing.
pub(super) fn install_full_tier(target: &Path) -> Result<()> {
    install(target)?;
    let environment = target.join(ENVIRONMENT);
    install_once(&environment.join("full-tier"), FULL_TIER_PACKAGES, || {
        pip_install(&environment, &[DEFAULT_TIER_PACKAGES, FULL_TIER_PACKAGES].concat())
    })
}

/// Returns the system Python if it is at least [`MIN_VERSION`] and can create virtual environments. Otherwise, installs
/// that version from conda-forge.
fn recent_interpreter(target: &Path) -> Result<PathBuf> {
    let minimum = MIN_VERSION.replace('.', ", ");
    let check = format!("import sys; sys.exit(sys.version_info < ({minimum}))");
    if has_venv() && command::output(Command::new("python3").args(["-c", &check])).is_ok() {
        return Ok("python3".into());
    }
    let bin = conda(target, &[("python", &format!("python={MIN_VERSION}"))]);
    let bin =
        bin.with_context(|| format!("Python {MIN_VERSION} or later is not on PATH and could not be installed"))?;
    Ok(bin.join("python3"))
}

/// Creates a virtual environment with these packages, unless it already exists. Uses any Python version, so it suits
/// wheels that only carry executables.
pub(super) fn install_environment(target: &Path, environment: &Path, packages: &[&str]) -> Result<()> {
    install_once(environment, packages, || {
        if has_venv() {
            command::output(Command::new("python3").args(["-m", "venv"]).arg(environment))?;
        } else {
            create_from_debian(target, environment)?;
        }
        pip_install(environment, packages)
    })
}

/// Returns whether the system Python can create virtual environments. Debian's `python3` ships `venv` without the
/// `ensurepip` module it depends on.
pub(super) fn has_venv() -> bool {
    command::output(Command::new("python3").args(["-c", "import venv, ensurepip"])).is_ok()
}

/// Creates a virtual environment on a system that lacks pip, or Python altogether.
fn create_from_debian(target: &Path, environment: &Path) -> Result<()> {
    let python = environment.join("bin/python");
    let venv = ["-m", "venv", "--without-pip"];
    if let Some(host) = find(target, "python3") {
        command::output(Command::new(host).args(venv).arg(environment))?;
    } else {
        let unpacked = UnpackedPackages::install(target, "python", &["python3"])?;
        let base = unpacked.root.join("python3");
        unpacked.wrapper("usr/bin/python3")?.write(&base)?;
        command::output(Command::new(base).args(venv).arg(environment))?;
        // Python detects a virtual environment from its invocation path, so run the symlink inside the environment.
        unpacked.wrapper(environment.join("bin/python3"))?.write(&python)?;
    }

    // Debian's ensurepip is not relocatable, but pip can run directly from its wheel.
    let unpacked = UnpackedPackages::install(target, "pip", &["python3-pip-whl"])?;
    let wheel = entries(&unpacked.root.join("usr/share/python-wheels"))
        .pop()
        .context("python3-pip-whl contains no wheel")?;
    Wrapper::new(python)
        .prepend(wheel.join("pip"))
        .write(&environment.join("bin/pip"))
}

fn pip_install(environment: &Path, packages: &[&str]) -> Result<()> {
    let mut pip = Command::new(environment.join("bin/pip"));
    pip.args([
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--only-binary=:all:",
    ]);
    command::output(pip.args(packages)).map(drop)
}
