//! Debian packages, by apt.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::Command;

use crate::command;

/// Installs packages without starting their services: `invoke-rc.d` and systemd ask policy-rc.d, which refuses
/// meanwhile. An existing policy-rc.d is restored afterwards.
const INSTALL: &str = r#"
set -eu
exec 9>/run/lock/hearth-test-packages
flock 9
policy=/usr/sbin/policy-rc.d
kept=$policy.kept-by-hearth
restore() { rm -f "$policy"; [ ! -e "$kept" ] || mv "$kept" "$policy"; }
[ -e "$kept" ] || [ ! -e "$policy" ] || mv "$policy" "$kept"
trap restore EXIT
trap 'exit 1' HUP INT TERM
printf '#!/bin/sh\nexit 101\n' >"$policy"
chmod 755 "$policy"
export DEBIAN_FRONTEND=noninteractive
apt-get -o DPkg::Lock::Timeout=600 -qq update
apt-get -o DPkg::Lock::Timeout=600 -qq --yes --no-install-recommends install "$@" >/dev/null
"#;

/// Installs the packages of the programs that are missing. Each pair has a program, or the absolute path of a file, and
/// its package. If that is not possible, it prints the names of the packages.
pub(crate) fn apt(needed: &[(&str, &str)]) {
    apt_packages(&missing_packages(needed));
}

/// The packages of the programs and files that are missing.
pub(crate) fn missing_packages<'a>(needed: &[(&str, &'a str)]) -> Vec<&'a str> {
    let missing = needed.iter().filter(|(program, _)| !is_installed(program));
    missing.map(|(_, package)| *package).collect()
}

/// Installs these packages. If that is not possible, it prints their names.
pub(crate) fn apt_packages(packages: &[&str]) {
    if packages.is_empty() {
        return;
    }
    let names = packages.join(" ");
    println!("installing {names}");
    let Some(mut shell) = root_shell() else {
        println!("cannot install them: apt-get and root or sudo are needed. Please install them yourself.");
        return;
    };
    match shell.args(["-c", INSTALL, "install"]).args(packages).status() {
        Ok(status) if status.success() => {}
        Ok(status) => println!("cannot install {names}: apt-get ended with {status}"),
        Err(error) => println!("cannot install {names}: cannot start a shell as root: {error}"),
    }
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
