//! The staging tree from which all artifacts are built.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};

use super::{copy, create_empty_dir, licenses};
use crate::command::{self, cargo};
use crate::{manual, web_client};

/// The `strip` options that Debian's tools use.
const STRIP_ARGS: [&str; 2] = ["--remove-section=.comment", "--remove-section=.note"];
/// Shell completion locations, as `(shell, directory under share, file name)`.
const COMPLETIONS: [(&str, &str, &str); 3] = [
    ("bash", "bash-completion/completions", "hearth"),
    ("fish", "fish/vendor_completions.d", "hearth.fish"),
    ("zsh", "zsh/site-functions", "_hearth"),
];

/// Files and directories in `docker/` that ship as deployment examples.
const EXAMPLES: [&str; 8] = [
    "compose.cluster.yaml",
    "compose.yaml",
    "grafana",
    "haproxy.cfg",
    "helm",
    "nginx.conf",
    "postgres-init.sql",
    "prometheus",
];

/// The binary and its supporting files, laid out as they would be under `/usr`.
pub(super) struct Stage {
    /// Root of the tree, containing `bin` and `share`.
    pub(super) directory: PathBuf,
    pub(super) version: &'static str,
    /// CPU architecture, in Debian and OCI naming.
    pub(super) architecture: &'static str,
    /// Cargo's target directory.
    pub(super) target: PathBuf,
    /// Output directory for the artifacts.
    pub(super) output: PathBuf,
}

impl Stage {
    /// Populates the tree with `binary`, or with a fresh release build if none is given.
    pub(super) fn build(target: &Path, binary: Option<&Path>) -> Result<Self> {
        let stage = Self {
            directory: target.join("packaging/stage"),
            version: env!("CARGO_PKG_VERSION"),
            architecture: architecture()?,
            target: target.to_owned(),
            output: target.join("package"),
        };
        create_empty_dir(&stage.directory)?;
        stage.add_web_client_and_docs()?;
        match binary {
            Some(binary) => stage.add_binary(binary)?,
            None => stage.add_binary(&release_build(target)?)?,
        }
        // Normalize permissions so that they do not depend on the build's umask.
        command::output(Command::new("chmod").args(["-R", "a+rX,go-w"]).arg(&stage.directory))?;
        Ok(stage)
    }

    /// Returns the path to the staged binary.
    pub(super) fn binary(&self) -> PathBuf {
        self.directory.join("bin/hearth")
    }

    fn add_web_client_and_docs(&self) -> Result<()> {
        let share = self.directory.join("share");
        let documents = self.directory.join("share/doc/hearth");
        web_client::install(&self.target)?;
        let client_path = "hearth/web-client";
        copy(&self.target.join("share").join(client_path), &share.join(client_path))?;
        let manual = manual::build(&self.target)?;
        copy(&manual, &share.join("hearth/manual"))?;
        for name in ["LICENSE", "CHANGELOG.md"] {
            copy(&command::root().join(name), &documents.join(name))?;
        }
        for name in EXAMPLES {
            let example = command::root().join("docker").join(name);
            copy(&example, &documents.join("examples").join(name))?;
        }
        let mut rustc = Command::new("rustc");
        let sysroot = command::output(rustc.args(["--print", "sysroot"]).current_dir(command::root()))?;
        let library = Path::new(sysroot.trim_end()).join("share/doc/rust/COPYRIGHT-library.html");
        copy(&library, &documents.join("rust-library-licenses.html"))?;
        let licenses = licenses::render(&self.target, &manual)?;
        Ok(fs::write(documents.join("third-party-licenses.txt"), licenses)?)
    }

    /// Adds the stripped binary, along with the man pages and shell completions it generates.
    fn add_binary(&self, binary: &Path) -> Result<()> {
        copy(binary, &self.binary())?;
        command::output(Command::new("strip").args(STRIP_ARGS).arg(self.binary()))?;
        let pages = self.directory.join("share/man/man1");
        command::output(Command::new(self.binary()).arg("man-pages").arg(pages))?;
        for (shell, directory, name) in COMPLETIONS {
            let script = command::output(Command::new(self.binary()).args(["completions", shell]))?;
            let directory = self.directory.join("share").join(directory);
            fs::create_dir_all(&directory)?;
            fs::write(directory.join(name), script)?;
        }
        Ok(())
    }
}

fn architecture() -> Result<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => bail!("unsupported architecture {other}; packages can only be built on amd64 and arm64"),
    }
}

fn release_build(target: &Path) -> Result<PathBuf> {
    let mut build = cargo(["build", "--release", "--locked", "-p", "hearth"]);
    ensure!(command::succeeds(&mut build)?, "the release build failed");
    Ok(target.join("release/hearth"))
}
