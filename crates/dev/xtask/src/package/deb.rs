//! The Debian package, made by cargo-deb from the files in `docker/debian`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::{Stage, copy, create_empty};
use crate::command::{self, cargo};
use crate::install;

const CARGO_DEB: &str = "cargo-deb@3.8.0";
/// The project has no mail address. Who publishes packages names one in `DEBEMAIL`, as for Debian's own tools.
const MAINTAINER: &str = "The authors of Hearth";

/// Changes for Debian Policy §12: documents are compressed, and `copyright` refers to the system's copy of the licence.
const APPLY_POLICY: &str = "
cd usr/share
rm doc/hearth/LICENSE
mv doc/hearth/CHANGELOG.md doc/hearth/changelog
gzip -9n doc/hearth/changelog doc/hearth/*.txt man/man1/*
mv zsh/site-functions zsh/vendor-completions
";

/// Writes the package, and returns its path.
pub(super) fn build(stage: &Stage) -> Result<PathBuf> {
    let directory = stage.target.join("packaging/deb");
    create_empty(&directory)?;
    copy(&command::root().join("docker/debian/."), &directory)?;
    copy(&stage.directory, &directory.join("usr"))?;
    command::output(Command::new("sh").args(["-ec", APPLY_POLICY]).current_dir(&directory))?;
    // For Debian, a tilde marks a version that comes before the release.
    let version = format!("{}-1", stage.version.replace('-', "~"));
    let maintainer = format!("{MAINTAINER} <{}>", std::env::var("DEBEMAIL").unwrap_or_default());
    fs::write(directory.join("changelog"), changelog(&version, &maintainer)?)?;
    let settings = fs::read_to_string(directory.join("cargo-deb.toml"))?;
    fs::write(directory.join("Cargo.toml"), manifest(stage.version, &settings))?;

    let package = stage
        .output
        .join(format!("hearth_{version}_{}.deb", stage.architecture));
    let mut pack = Command::new(cargo_deb(&stage.target)?);
    // The system's xz is many times faster than the one in an unoptimised cargo-deb.
    pack.args(["--no-build", "--no-strip", "--compress-system"])
        .args(["--deb-version", &version, "--maintainer", &maintainer, "--output"])
        .arg(&package);
    command::output(pack.current_dir(&directory))?;
    Ok(package)
}

/// Manifest of a crate without code. The real crate cannot name the files, because Cargo's target directory can be
/// anywhere.
fn manifest(version: &str, settings: &str) -> String {
    format!(
        "workspace = {{}}\nlib.path = \"none.rs\"\n\n\
         [package]\nname = \"hearth\"\nversion = \"{version}\"\nedition = \"2024\"\nlicense = \"Apache-2.0\"\n\
         description = \"XMPP chat server with clustering built in\"\n\n{settings}"
    )
}

/// The changelog of the packaging, which Debian requires in its own format.
fn changelog(version: &str, maintainer: &str) -> Result<String> {
    let date = command::output(Command::new("date").args(["--utc", "--rfc-email"]))?;
    Ok(format!(
        "hearth ({version}) stable; urgency=medium\n\n  * The file changelog.gz lists the changes.\n\n \
         -- {maintainer}  {date}"
    ))
}

/// Installs cargo-deb. No registry has a recent one that is prebuilt.
fn cargo_deb(target: &Path) -> Result<PathBuf> {
    let directory = target.join("tools/cargo-deb");
    install::install_once(&directory, &[CARGO_DEB], || {
        let mut install = cargo(["install", CARGO_DEB, "--locked", "--debug", "--no-default-features"]);
        install.args(["--features", "static-lzma", "--root"]);
        command::output(install.arg(&directory)).map(drop)
    })?;
    Ok(directory.join("bin/cargo-deb"))
}
