//! Builds the binary tarball, which runs from any location. Its systemd unit assumes installation in `/usr/local`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{Stage, copy, create_empty_dir};
use crate::command;

/// Builds the tarball and returns its path.
pub(super) fn build(stage: &Stage) -> Result<PathBuf> {
    let name = format!("hearth-{}-linux-{}", stage.version, stage.architecture);
    let parent = stage.target.join("packaging/tarball");
    let directory = parent.join(&name);
    let debian = command::root().join("docker/debian");
    create_empty_dir(&parent)?;
    copy(&stage.directory, &directory)?;
    copy(&debian.join("hearth.toml"), &directory.join("share/hearth/hearth.toml"))?;
    let unit = fs::read_to_string(debian.join("hearth.service"))?.replace("/usr/bin/", "/usr/local/bin/");
    let units = directory.join("lib/systemd/system");
    fs::create_dir_all(&units)?;
    fs::write(units.join("hearth.service"), unit)?;

    let tarball = stage.output.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args([
        "--sort=name",
        "--owner=root:0",
        "--group=root:0",
        "--mode=a+rX,go-w",
        "-czf",
    ]);
    command::output(tar.arg(&tarball).arg(name).current_dir(parent))?;
    Ok(tarball)
}
