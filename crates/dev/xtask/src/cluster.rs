//! `cargo xtask cluster`: builds the server and runs a development cluster using `local_cluster`.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use testenv::Prerequisite;

use crate::command::{self, cargo};
use crate::install;
use crate::metadata::Metadata;
use crate::run;

/// Arguments for `cargo xtask cluster`.
#[derive(Debug, PartialEq)]
pub(crate) struct Options {
    nodes: u16,
    /// Whether to reuse the data from the previous run.
    keep_data: bool,
    is_release: bool,
}

impl Options {
    /// Parses the arguments, returning `None` if they are invalid.
    pub(crate) fn parse(args: &[&str]) -> Option<Self> {
        let mut options = Self {
            nodes: 3,
            keep_data: false,
            is_release: false,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match *arg {
                "--keep" => options.keep_data = true,
                "--release" => options.is_release = true,
                "--nodes" => options.nodes = args.next()?.parse().ok().filter(|nodes| (1..=9).contains(nodes))?,
                _ => return None,
            }
        }
        Some(options)
    }
}

/// Runs the cluster until interrupted. Returns `false` if the build fails.
pub(crate) fn cluster(options: &Options) -> Result<bool> {
    let target = Metadata::read(&[])?.target_directory;
    let postgres = Prerequisite::Postgres;
    install::provide(postgres, &target)
        .with_context(|| format!("the cluster requires {postgres} ({})", install::hint(postgres)))?;
    run::install_web_assets(&target);
    let mut build = if options.is_release {
        cargo(["build", "--release", "-p", "hearth", "-p", "testkit"])
    } else {
        run::build(&["hearth", "local_cluster"])
    };
    if !command::succeeds(&mut build)? {
        return Ok(false);
    }
    let bin_dir = target.join(if options.is_release { "release" } else { "debug" });
    let data = target.join("cluster");
    if !options.keep_data {
        remove_dir_if_exists(&data)?;
    }
    std::fs::create_dir_all(&data).with_context(|| format!("failed to create {}", data.display()))?;
    let mut cluster = Command::new(bin_dir.join("local_cluster"));
    cluster
        .arg(bin_dir.join("hearth"))
        .arg(&data)
        .arg(options.nodes.to_string())
        .env("PATH", install::search_path(&target)?);
    // Use exec so that Ctrl-C and other signals reach the cluster directly.
    bail!("failed to start the cluster: {}", cluster.exec())
}

fn remove_dir_if_exists(data: &Path) -> Result<()> {
    match std::fs::remove_dir_all(data) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to remove {}", data.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::Options;

    #[test]
    fn parses_valid_options_and_rejects_others() {
        let options = |nodes, keep_data, is_release| {
            Some(Options {
                nodes,
                keep_data,
                is_release,
            })
        };
        for (args, expected) in [
            (&[][..], options(3, false, false)),
            (&["--nodes", "5", "--keep"], options(5, true, false)),
            (&["--release"], options(3, false, true)),
            (&["--nodes"], None),
            (&["--nodes", "0"], None),
            (&["--nodes", "10"], None),
            (&["--hurry"], None),
        ] {
            assert_eq!(Options::parse(args), expected, "{args:?}");
        }
    }
}
