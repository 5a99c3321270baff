//! System-wide installation of Debian packages. This is the only installer that changes the host, so it needs consent.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command;

/// Whether the user has agreed to install system packages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Prompt on the terminal, and fail without one.
    #[default]
    Ask,
    /// The user passed `--yes`.
    Given,
}

/// Installs the packages of missing programs, leaving their services stopped and disabled. Each pair has a program, or
/// the absolute path of a file, and its package.
pub(crate) fn apt(needed: &[(&str, &str)], consent: Consent) -> Result<()> {
    apt_packages(&missing_packages(needed), consent)
}

/// The packages of the programs and files that are missing.
pub(super) fn missing_packages<'a>(needed: &[(&str, &'a str)]) -> Vec<&'a str> {
    let missing = needed.iter().filter(|(program, _)| !is_installed(program));
    missing.map(|(_, package)| *package).collect()
}

pub(super) fn apt_packages(packages: &[&str], consent: Consent) -> Result<()> {
    if packages.is_empty() {
        return Ok(());
    }
    let names = packages.join(" ");
    let mut shell = root_shell()
        .with_context(|| format!("installing system packages requires apt-get and root or sudo; missing: {names}"))?;
    if consent == Consent::Ask {
        ask(&names)?;
    }

    println!("installing system packages: {names}");
    shell.args(["-c", include_str!("apt.sh"), "install"]).args(packages);
    ensure!(command::succeeds(&mut shell)?, "cannot install {names}");
    Ok(())
}

fn ask(names: &str) -> Result<()> {
    ensure!(
        std::io::stdin().is_terminal(),
        "system packages are missing: {names}\nInstall them, or pass --yes to let apt do it."
    );
    eprintln!("These system packages are missing: {names}");
    eprint!("Install them and their dependencies with apt? Their services stay disabled. [y/N] ");

    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(
        matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"),
        "installation declined"
    );
    Ok(())
}

/// Servers are in /usr/sbin, which only root has in `PATH`. An absolute path replaces that directory.
fn is_installed(program: &str) -> bool {
    command::on_path(program).is_some() || Path::new("/usr/sbin").join(program).exists()
}

/// A shell as root. sudo asks for a password only on a terminal.
fn root_shell() -> Option<Command> {
    command::on_path("apt-get")?;
    if command::output(Command::new("id").arg("-u")).ok()?.trim() == "0" {
        return Some(Command::new("sh"));
    }
    let mut sudo = Command::new(command::on_path("sudo")?);
    if !std::io::stdin().is_terminal() {
        sudo.arg("-n");
    }
    sudo.arg("sh");
    Some(sudo)
}
