//! Builds the Debian package with cargo-deb, using the files in `docker/debian`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{Stage, copy, create_empty_dir};
use crate::command::{self, cargo};
use crate::install;

const CARGO_DEB: &str = "cargo-deb@3.8.0";
/// The maintainer's name. The project has no email address, so the packager supplies one in `DEBEMAIL`, as with
/// Debian's own tools.
const MAINTAINER: &str = "The Hearth authors";

/// Shell script that applies Debian Policy §12: documentation is compressed, and `copyright` refers to the system copy
/// of the license.
const APPLY_POLICY: &str = "
cd usr/share
rm doc/hearth/LICENSE
mv doc/hearth/CHANGELOG.md doc/hearth/changelog
gzip -9n doc/hearth/changelog doc/hearth/*.txt man/man1/*
mv zsh/site-functions zsh/vendor-completions
";

/// Builds the package and returns its path.
pub(super) fn build(stage: &Stage) -> Result<PathBuf> {
    let directory = stage.target.join("packaging/deb");
    create_empty_dir(&directory)?;
    copy(&command::root().join("docker/debian/."), &directory)?;
    copy(&stage.directory, &directory.join("usr"))?;
    command::output(Command::new("sh").args(["-ec", APPLY_POLICY]).current_dir(&directory))?;
    // Debian marks prereleases with a tilde, which sorts before the final release.
    let version = format!("{}-1", stage.version.replace('-', "~"));
    let maintainer = format!("{MAINTAINER} <{}>", std::env::var("DEBEMAIL").unwrap_or_default());
    fs::write(directory.join("changelog"), changelog(&version, &maintainer)?)?;
    let settings = fs::read_to_string(directory.join("cargo-deb.toml"))?;
    fs::write(directory.join("Cargo.toml"), manifest(stage.version, &settings))?;

    let package = stage
        .output
        .join(format!("hearth_{version}_{}.deb", stage.architecture));
    let mut pack = Command::new(cargo_deb(&stage.target)?);
    // The system xz is many times faster than the one in a debug build of cargo-deb.
    pack.args(["--no-build", "--no-strip", "--compress-system"])
        .args(["--deb-version", &version, "--maintainer", &maintainer, "--output"])
        .arg(&package);
    command::output(pack.current_dir(&directory))?;
    Ok(package)
}

/// Renders a dummy crate manifest for cargo-deb, which reads the list of files to package from `Cargo.toml`. The
/// server's real manifest cannot list them, because their paths depend on the location of Cargo's target directory.
fn manifest(version: &str, settings: &str) -> String {
    format!(
        "workspace = {{}}\nlib.path = \"none.rs\"\n\n\
         [package]\nname = \"hearth\"\nversion = \"{version}\"\nedition = \"2024\"\nlicense = \"Apache-2.0\"\n\
         description = \"XMPP chat server with built-in clustering\"\n\n{settings}"
    )
}

/// Renders the packaging changelog that Debian requires.
fn changelog(version: &str, maintainer: &str) -> Result<String> {
    let date = command::output(Command::new("date").args(["--utc", "--rfc-email"]))?;
    Ok(format!(
        "hearth ({version}) stable; urgency=medium\n\n  * See changelog.gz for the list of changes.\n\n \
         -- {maintainer}  {date}"
    ))
}

/// Builds cargo-deb from source, since no registry offers a recent prebuilt version.
fn cargo_deb(target: &Path) -> Result<PathBuf> {
    let directory = target.join("tools/cargo-deb");
    install::install_once(&directory, &[CARGO_DEB], || {
        let mut install = cargo(["install", CARGO_DEB, "--locked", "--debug", "--no-default-features"]);
        install.args(["--features", "static-lzma", "--root"]);
        command::output(install.arg(&directory)).map(drop)
    })?;
    Ok(directory.join("bin/cargo-deb"))
}
