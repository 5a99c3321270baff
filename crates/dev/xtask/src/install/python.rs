//! Python virtual environments under `target/tools`. All packages are prebuilt wheels.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::install_once;
use super::path::{Wrapper, entries, find};
use super::unpack::Unpacked;
use crate::command;

const ENVIRONMENT: &str = "tools/python";
const DEFAULT_TIER: &[&str] = &["openfire-restapi==1.0.0", "slixmpp==1.17.0", "standardwebhooks==1.4.2"];
const FULL_TIER: &[&str] = &["aioice==0.15.1", "aiortc==1.17.2", "slidge==0.4.2"];

/// Installs the default tier's client libraries, and provides `python3` if the host has none.
pub(super) fn install(target: &Path) -> Result<()> {
    let environment = target.join(ENVIRONMENT);
    install_environment(target, &environment, DEFAULT_TIER)?;
    let python = find(target, "python3").unwrap_or_else(|| environment.join("bin/python"));
    Wrapper::new(python).expose(target, "python3")
}

/// Adds the full tier's packages. They have their own list, so switching tiers reinstalls nothing.
pub(super) fn install_full_tier(target: &Path) -> Result<()> {
    install(target)?;
    let environment = target.join(ENVIRONMENT);
    install_once(&environment.join("full-tier"), FULL_TIER, || {
        pip_install(&environment, &[DEFAULT_TIER, FULL_TIER].concat())
    })
}

/// Creates a virtual environment with these packages, unless it already exists.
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

/// Debian's python3 contains `venv`, but not `ensurepip`, which it needs.
pub(super) fn has_venv() -> bool {
    command::output(Command::new("python3").args(["-c", "import venv, ensurepip"])).is_ok()
}

/// Creates a virtual environment on a host that lacks pip, or Python altogether.
fn create_from_debian(target: &Path, environment: &Path) -> Result<()> {
    let python = environment.join("bin/python");
    let venv = ["-m", "venv", "--without-pip"];
    if let Some(host) = find(target, "python3") {
        command::output(Command::new(host).args(venv).arg(environment))?;
    } else {
        let unpacked = Unpacked::install(target, "python", &["python3"])?;
        let base = unpacked.root.join("python3");
        unpacked.wrapper("usr/bin/python3")?.write(&base)?;
        command::output(Command::new(base).args(venv).arg(environment))?;
        // Python detects the environment from the path it was started by, so the wrapper runs the link in there.
        unpacked.wrapper(environment.join("bin/python3"))?.write(&python)?;
    }

    // Debian's ensurepip is not relocatable, but pip can run directly from its wheel.
    let unpacked = Unpacked::install(target, "pip", &["python3-pip-whl"])?;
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
