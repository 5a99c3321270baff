//! The container image. `docker/Dockerfile` is its recipe, and this module collects its files.
//!
//! The image has no base image. The C library and the root certificates come from the Debian system that builds it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::stage::Stage;
use super::{copy, create_empty};
use crate::command;

/// Parts of the stage that the image needs. It has no use for man pages and completions.
const STAGED: &[&str] = &["bin/hearth", "share/hearth", "share/doc/hearth"];
/// Public root certificates. The machine's own bundle may have private ones, too.
const ROOT_CERTIFICATES: &str = "/usr/share/ca-certificates/mozilla";
/// Small files of the image. The user has the number that the Dockerfile and the Helm chart name.
const TEXTS: &[(&str, &str)] = &[
    (
        "etc/passwd",
        "root:x:0:0::/:/sbin/nologin\nhearth:x:65532:65532::/var/lib/hearth:/sbin/nologin\n",
    ),
    ("etc/group", "root:x:0:\nhearth:x:65532:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
];

/// Builds the image, and writes it into an archive for `docker load` and `podman load`.
pub(super) fn build(stage: &Stage) -> Result<PathBuf> {
    let work = stage.target.join("packaging/image");
    create_empty(&work)?;
    collect_files(stage, &work.join("files"))?;
    let buildah = || {
        let mut buildah = Command::new("buildah");
        buildah.args(["--storage-driver", "vfs"]).current_dir(&work);
        buildah.arg("--root").arg(work.join("storage"));
        buildah.arg("--runroot").arg(work.join("run"));
        buildah
    };
    let name = format!("localhost/hearth:{}", stage.version);
    let mut build = buildah();
    // Buildah leaves the health check out of the format `oci`.
    build.args(["build", "--format", "docker", "--isolation", "chroot", "--tag", &name]);
    build.args(["--build-context", "files=files", "--file"]);
    command::output(build.arg(command::root().join("docker/Dockerfile")).arg("files"))?;
    command::output(buildah().args(["push", &name, &format!("docker-archive:image.tar:{name}")]))?;
    // Some files in the storage belong to the user of the image, and only Buildah may delete them.
    command::output(buildah().args(["rmi", "--all"]))?;
    // Not compressed, because the Podman of Debian 12 could not load that.
    let archive = format!("hearth-{}-linux-{}.image.tar", stage.version, stage.architecture);
    let archive = stage.output.join(archive);
    fs::rename(work.join("image.tar"), &archive)?;
    Ok(archive)
}

/// Writes the Dockerfile's stage `files` into a directory: the root file system in `system`, and an empty `data`.
pub(super) fn collect_files(stage: &Stage, directory: &Path) -> Result<()> {
    let root = directory.join("system");
    fs::create_dir_all(directory.join("data"))?;
    for path in STAGED {
        copy(&stage.directory.join(path), &root.join("usr").join(path))?;
    }
    let libraries = command::output(Command::new("ldd").arg(stage.program()))?;
    for path in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        copy_from_system(path, &root)?;
    }
    for (path, text) in TEXTS {
        write(&root.join(path), text)?;
    }
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &root_certificates()?)?;
    // Scanners for vulnerabilities read the system's name and the versions of its packages.
    copy_from_system("/etc/os-release", &root)?;
    let native = stage.architecture;
    for (package, architecture) in [("ca-certificates", "all"), ("libc6", native), ("libgcc-s1", native)] {
        copy_from_system(&format!("/usr/share/doc/{package}/copyright"), &root)?;
        let status =
            command::output(Command::new("dpkg-query").args(["--status", &format!("{package}:{architecture}")]))?;
        write(&root.join("var/lib/dpkg/status.d").join(package), &status)?;
    }
    // The builder's umask must not hide files from the user of the image.
    command::output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(directory)).map(drop)
}

fn root_certificates() -> Result<String> {
    let files = fs::read_dir(ROOT_CERTIFICATES).context("the image needs Debian's package ca-certificates")?;
    let mut certificates = Vec::new();
    for file in files {
        certificates.push(fs::read_to_string(file?.path())?);
    }
    certificates.sort();
    Ok(certificates.join("\n"))
}

fn copy_from_system(path: &str, root: &Path) -> Result<()> {
    copy(Path::new(path), &root.join(path.trim_start_matches('/')))
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
