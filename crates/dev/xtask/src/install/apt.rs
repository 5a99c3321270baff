//! Installs Debian packages system-wide. This is the only installer that modifies the system, so it requires consent.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command;

/// Whether the user has agreed to install system packages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Prompt the user, or fail if stdin is not a terminal.
    #[default]
    Ask,
    /// The user passed `--yes`.
    Given,
}

/// Installs any missing packages, leaving their services stopped and disabled.
///
/// Each entry in `needed` pairs an executable name or absolute file path with the package that provides it.
pub(crate) fn apt(needed: &[(&str, &str)], consent: Consent) -> Result<()> {
    install_packages(&missing_packages(needed), consent)
}

/// Returns the packages whose executable or file is missing.
pub(super) fn missing_packages<'a>(needed: &[(&str, &'a str)]) -> Vec<&'a str> {
    let missing = needed.iter().filter(|(program, _)| !is_installed(program));
    missing.map(|(_, package)| *package).collect()
}

pub(super) fn install_packages(packages: &[&str], consent: Consent) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let names = packages.join(" ");
    let mut shell = root_shell()
        .with_context(|| format!("installing system packages requires apt-get and root or sudo; missing: {names}"))?;
    if consent == Consent::Ask {
        confirm(&names)?;
    }

    println!("installing system packages: {names}");
    shell.args(["-c", include_str!("apt.sh"), "install"]).args(packages);
    ensure!(command::succeeds(&mut shell)?, "failed to install {names}");
    Ok(())
}

fn confirm(names: &str) -> Result<()> {
    ensure!(
        std::io::stdin().is_terminal(),
        "missing system packages: {names}\nInstall them manually, or pass --yes to install them with apt."
    );
    eprintln!("These system packages are missing: {names}");
    eprint!("Install them and their dependencies with apt? Their services stay disabled. [y/N] ");

    let mut response = String::new();
    std::io::stdin().read_line(&mut response)?;
    ensure!(
        matches!(response.trim().to_lowercase().as_str(), "y" | "yes"),
        "installation declined"
    );
    Ok(())
}

/// Returns whether `program` exists on `PATH` or in `/usr/sbin`, which holds daemons but is only on root's `PATH`. An
/// absolute path is checked directly.
fn is_installed(program: &str) -> bool {
    command::find_on_path(program).is_some() || Path::new("/usr/sbin").join(program).exists()
}

/// Builds a root shell command, or returns `None` if apt or sudo is needed but missing. sudo may prompt for a password
/// only on a terminal.
fn root_shell() -> Option<Command> {
    command::find_on_path("apt-get")?;
    if command::output(Command::new("id").arg("-u")).ok()?.trim() == "0" {
        return Some(Command::new("sh"));
    }
    let mut sudo = Command::new(command::find_on_path("sudo")?);
    if !std::io::stdin().is_terminal() {
        sudo.arg("-n");
    }
    sudo.arg("sh");
    Some(sudo)
}
