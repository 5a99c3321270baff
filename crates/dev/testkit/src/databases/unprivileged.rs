//! Runs database servers as `nobody` when the tests run as root, which PostgreSQL does not allow.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use nix::unistd::{Uid, User};

/// The `nobody` user, which exists even if no database package is installed.
pub(super) struct UnprivilegedUser {
    user: User,
    /// Linux capability, if any, that the server needs in order to reach a checkout in a private directory such as
    /// `/root`.
    capability: Option<&'static str>,
}

impl UnprivilegedUser {
    /// Returns the user with the least privilege needed to access `directories`, or `None` if this process is not root.
    pub(super) fn if_root(directories: &[&Path]) -> Result<Option<Self>> {
        if !Uid::effective().is_root() {
            return Ok(None);
        }
        let user = User::from_name("nobody")?.context("user `nobody` not found")?;

        // Containers usually grant `dac_override` but not the narrower `dac_read_search`.
        for capability in [None, Some("dac_read_search"), Some("dac_override")] {
            let candidate = Self {
                user: user.clone(),
                capability,
            };
            if directories.iter().all(|directory| candidate.can_enter(directory)) {
                return Ok(Some(candidate));
            }
        }
        bail!("setpriv is missing or user `nobody` cannot read target/; run the tests as a non-root user")
    }

    fn can_enter(&self, directory: &Path) -> bool {
        let outcome = self.command(Path::new("ls")).arg(directory).output();
        outcome.is_ok_and(|output| output.status.success())
    }

    /// Builds a command that runs `program` as this user.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("setpriv");
        command.arg(format!("--reuid={}", self.user.uid));
        command.arg(format!("--regid={}", self.user.gid));
        if let Some(capability) = self.capability {
            command.arg(format!("--inh-caps=+{capability}"));
            command.arg(format!("--ambient-caps=+{capability}"));
            // Without this bit, access(2) ignores capabilities.
            command.arg("--securebits=+no_setuid_fixup");
        }
        command.args(["--clear-groups", "--no-new-privs", "--"]).arg(program);
        command
    }

    /// Changes ownership recursively, because a persistent data directory may have been created by another user.
    pub(super) fn take_ownership(&self, directory: &Path) -> Result<()> {
        let mut chown = Command::new("chown");
        chown
            .arg("-R")
            .arg(format!("{}:{}", self.user.uid, self.user.gid))
            .arg(directory);
        super::server::Instance::run(chown)
    }
}
