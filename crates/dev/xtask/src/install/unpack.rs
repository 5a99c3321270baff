//! Unpacks Debian packages under `target/tools` without root.
//!
//! apt uses the system's sources, keys and package status, but private lists and caches. It therefore verifies
//! signatures as usual and downloads only the missing dependencies. Maintainer scripts are not run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};

use super::install_once;
use super::path::{Wrapper, entries};
use crate::command;

/// Name prefixes of dependencies to skip. The C library must match the system's dynamic loader, and the rest are large
/// and needed only for JIT compilation, GPU rendering, desktops or service management.
const EXCLUDED_PREFIXES: &[&str] = &[
    "adwaita-icon-theme",
    "libc-",
    "libc6",
    "libgl1-mesa-dri",
    "libllvm",
    "libz3",
    "locales",
    "systemd",
];

/// A directory tree containing unpacked packages and their missing dependencies.
pub(super) struct UnpackedPackages {
    pub(super) root: PathBuf,
}

impl UnpackedPackages {
    /// Unpacks the packages in `target/tools/debian/NAME`, unless they are already there.
    pub(super) fn install(target: &Path, name: &str, packages: &[&str]) -> Result<Self> {
        ensure!(
            command::find_on_path("apt-get").is_some(),
            "{name} is missing or incomplete, and can only be downloaded on apt-based systems"
        );
        let root = target.join("tools/debian").join(name);
        install_once(&root, packages, || {
            let archives = root.join("archives");
            download(&target.join("tools/apt"), packages, &archives)?;
            for archive in entries(&archives) {
                command::output(Command::new("dpkg-deb").arg("-x").arg(archive).arg(&root))?;
            }
            Ok(fs::remove_dir_all(archives)?)
        })?;
        Ok(Self { root })
    }

    /// Creates a wrapper that runs `program` with the unpacked libraries. Relative paths are resolved against `root`.
    pub(super) fn wrapper(&self, program: impl AsRef<Path>) -> Result<Wrapper> {
        let program = self.root.join(program);
        ensure!(program.is_file(), "{} does not exist", program.display());

        let mut libraries = vec![self.root.join("usr/lib")];
        for directory in ["usr/lib", "lib"].iter().flat_map(|lib| entries(&self.root.join(lib))) {
            let name = directory.file_name().unwrap_or_default();
            if name.to_string_lossy().contains("-linux-") {
                // libpulse, which Chromium links, refers to its private directory by an absolute RUNPATH.
                libraries.extend([directory.join("pulseaudio"), directory]);
            }
        }
        libraries.retain(|directory| directory.is_dir());
        Ok(Wrapper::new(program).env("LD_LIBRARY_PATH", std::env::join_paths(libraries)?))
    }
}

fn download(state: &Path, packages: &[&str], archives: &Path) -> Result<()> {
    update_lists(state)?;
    let mut simulate = apt_get(state);
    simulate.args(["install", "--simulate", "--reinstall", "--no-install-recommends"]);
    let plan = command::output(simulate.args(packages))?;

    fs::create_dir_all(archives)?;
    command::output(
        apt_get(state)
            .arg("download")
            .args(planned_packages(&plan))
            .current_dir(archives),
    )
    .map(drop)
}

/// Refreshes the private package lists, once per process.
fn update_lists(state: &Path) -> Result<()> {
    static IS_UPDATED: AtomicBool = AtomicBool::new(false);
    if IS_UPDATED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }

    fs::create_dir_all(state.join("lists/partial"))?;
    fs::create_dir_all(state.join("cache/archives/partial"))?;
    let settings = format!(
        r#"Dir::State::Lists "{state}/lists";
Dir::Cache "{state}/cache";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::srcpkgcache "";
Dir::Log "{state}";
Debug::NoLocking "true";
Acquire::Languages "none";
Acquire::Retries "3";
#clear Acquire::IndexTargets::deb::DEP-11;
#clear APT::Install;
#clear APT::Update;
#clear AptCli::Hooks;
"#,
        state = state.display()
    );
    fs::write(state.join("apt.conf"), settings).context("failed to configure apt")?;

    // A single broken third-party source fails the update, even though the other lists are usable.
    if let Err(error) = command::output(apt_get(state).arg("update")) {
        println!("warning: {error:#}");
    }
    Ok(())
}

fn apt_get(state: &Path) -> Command {
    let mut apt = Command::new("apt-get");
    // Unlike `APT_CONFIG`, this file is read after the system configuration, so it can clear the system's hooks.
    apt.arg("--config-file").arg(state.join("apt.conf"));
    apt
}

/// Extracts the packages to download from the output of `apt-get install --simulate`.
fn planned_packages(plan: &str) -> Vec<&str> {
    plan.lines()
        .filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next())
        .filter(|name| !EXCLUDED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::planned_packages;

    #[test]
    fn plan_includes_new_and_upgraded_packages_except_libc() {
        let plan = "NOTE: This is only a simulation!\n\
                    Remv mysql-client [8.0]\n\
                    Inst libc6 [2.36-8] (2.36-9 Debian:12/stable [amd64])\n\
                    Inst libcurl4 [7.88.1-9] (7.88.1-10 Debian:12/stable [amd64]) []\n\
                    Inst curl (7.88.1-10 Debian:12/stable [amd64])\n\
                    Conf curl (7.88.1-10 Debian:12/stable [amd64])\n";
        assert_eq!(planned_packages(plan), ["libcurl4", "curl"]);
    }
}
