//! Assembles the container image's files and builds the image from `docker/Dockerfile`.
//!
//! There is no base image: the C library and the CA certificates are copied from the Debian build machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::stage::Stage;
use super::{copy, create_empty_dir};
use crate::command;

/// Staged paths to include in the image. Man pages and shell completions are omitted.
const STAGED_PATHS: &[&str] = &["bin/hearth", "share/hearth", "share/doc/hearth"];
/// Public root CAs. We avoid the machine's own bundle, which may also contain private CAs.
const ROOT_CERTIFICATES: &str = "/usr/share/ca-certificates/mozilla";
/// Paths and contents of the image's system files. The UID must match the Dockerfile and the Helm chart.
const STATIC_FILES: &[(&str, &str)] = &[
    (
        "etc/passwd",
        "root:x:0:0::/:/sbin/nologin\nhearth:x:65532:65532::/var/lib/hearth:/sbin/nologin\n",
    ),
    ("etc/group", "root:x:0:\nhearth:x:65532:\n"),
    ("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n"),
];

/// Builds the image and exports it as an archive for `docker load` or `podman load`.
pub(super) fn build(stage: &Stage) -> Result<PathBuf> {
    let work = stage.target.join("packaging/image");
    create_empty_dir(&work)?;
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
    // Use the Docker format, because Buildah drops the health check from OCI images.
    build.args(["build", "--format", "docker", "--isolation", "chroot", "--tag", &name]);
    build.args(["--build-context", "files=files", "--file"]);
    command::output(build.arg(command::root().join("docker/Dockerfile")).arg("files"))?;
    command::output(buildah().args(["push", &name, &format!("docker-archive:image.tar:{name}")]))?;
    // Some files in the image store are owned by the container user, so only Buildah can delete them.
    command::output(buildah().args(["rmi", "--all"]))?;
    // Leave the archive uncompressed so that Debian 12's Podman can load it.
    let archive = format!("hearth-{}-linux-{}.image.tar", stage.version, stage.architecture);
    let archive = stage.output.join(archive);
    fs::rename(work.join("image.tar"), &archive)?;
    Ok(archive)
}

/// Populates `directory` for the Dockerfile's `files` stage, with the root filesystem in `system` and an empty `data`
/// directory.
pub(super) fn collect_files(stage: &Stage, directory: &Path) -> Result<()> {
    let root = directory.join("system");
    fs::create_dir_all(directory.join("data"))?;
    for path in STAGED_PATHS {
        copy(&stage.directory.join(path), &root.join("usr").join(path))?;
    }
    let libraries = command::output(Command::new("ldd").arg(stage.binary()))?;
    for path in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        copy_from_system(path, &root)?;
    }
    for (path, text) in STATIC_FILES {
        write(&root.join(path), text)?;
    }
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), &root_certificates()?)?;
    // Include the OS release and package versions for vulnerability scanners.
    copy_from_system("/etc/os-release", &root)?;
    let native = stage.architecture;
    for (package, architecture) in [("ca-certificates", "all"), ("libc6", native), ("libgcc-s1", native)] {
        copy_from_system(&format!("/usr/share/doc/{package}/copyright"), &root)?;
        let status =
            command::output(Command::new("dpkg-query").args(["--status", &format!("{package}:{architecture}")]))?;
        write(&root.join("var/lib/dpkg/status.d").join(package), &status)?;
    }
    // Make everything readable by the container user, regardless of the build's umask.
    command::output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(directory)).map(drop)
}

fn root_certificates() -> Result<String> {
    let files =
        fs::read_dir(ROOT_CERTIFICATES).context("building the image requires Debian's ca-certificates package")?;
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
    fs::write(path, text).with_context(|| format!("failed to write {}", path.display()))
}
