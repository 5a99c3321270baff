//! `cargo xtask package`: builds the release artifacts in `target/package` and optionally tests them.
//!
//! All artifacts are built from one staging directory (see [`Stage`]), so their contents are identical.

mod deb;
mod image;
mod licenses;
mod stage;
mod tarball;
mod test;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use self::stage::Stage;
use crate::command;
use crate::install::{self, Consent};
use crate::metadata::Metadata;

/// Each builder writes one artifact to the output directory and returns its path.
const ARTIFACT_BUILDERS: &[fn(&Stage) -> Result<PathBuf>] = &[deb::build, tarball::build, image::build];

/// Executables needed to build the artifacts, each with its Debian package.
const PACKAGING_TOOLS: &[(&str, &str)] = &[
    ("buildah", "buildah"),
    ("dpkg-shlibdeps", "dpkg-dev"),
    ("xz", "xz-utils"),
];

/// Arguments for `cargo xtask package`.
#[derive(Default)]
pub(crate) struct Options {
    /// Existing binary to package instead of compiling a release build.
    binary: Option<PathBuf>,
    /// If set, write the container image's files to this directory and skip the other artifacts. Used by
    /// `docker/Dockerfile`.
    image_files: Option<PathBuf>,
    /// Test suites to run. Empty without `--test`.
    suites: Vec<&'static test::Suite>,
    /// Whether missing system packages may be installed without asking.
    consent: Consent,
}

impl Options {
    /// Parses the arguments after `package`, returning `None` if they are invalid.
    pub(crate) fn parse(args: &[&str]) -> Option<Self> {
        let mut options = Self::default();
        let mut args = args.iter().copied().peekable();
        while let Some(arg) = args.next() {
            match arg {
                "--binary" => options.binary = Some(std::path::absolute(args.next()?).ok()?),
                "--image-files" => options.image_files = Some(args.next()?.into()),
                "--yes" => options.consent = Consent::Given,
                "--test" => {
                    let names = std::iter::from_fn(|| args.next_if(|arg| !arg.starts_with('-')));
                    options.suites = test::select(&names.collect::<Vec<_>>())?;
                }
                _ => return None,
            }
        }
        Some(options)
    }
}

/// Builds the artifacts, runs the selected test suites and returns whether they passed. The build is skipped if suites
/// are selected but none of them needs it.
pub(crate) fn package(options: &Options) -> Result<bool> {
    let target = Metadata::read(&["--locked"])?.target_directory;
    let mut binary = options.binary.clone();
    if let Some(directory) = &options.image_files {
        image::collect_files(&Stage::build(&target, binary.as_deref())?, directory)?;
        return Ok(true);
    }
    // Install the test tools first so that a missing one is reported before the long build.
    let path = test::install_tools(&options.suites, &target, options.consent)?;
    if options.suites.is_empty() || options.suites.iter().any(|suite| suite.needs_artifacts) {
        install::apt(PACKAGING_TOOLS, options.consent)?;
        let stage = Stage::build(&target, binary.as_deref())?;
        build_artifacts(&stage)?;
        binary = Some(stage.binary());
    }
    if options.suites.is_empty() {
        return Ok(true);
    }
    test::run(&options.suites, &path, binary.as_deref())
}

/// Builds all artifacts and writes their checksums to `SHA256SUMS`.
fn build_artifacts(stage: &Stage) -> Result<()> {
    create_empty_dir(&stage.output)?;
    let mut checksums = Command::new("sha256sum");
    for build in ARTIFACT_BUILDERS {
        let file = build(stage)?;
        println!("wrote {}", file.display());
        checksums.arg(file.strip_prefix(&stage.output)?);
    }
    let checksums = command::output(checksums.current_dir(&stage.output))?;
    Ok(fs::write(stage.output.join("SHA256SUMS"), checksums)?)
}

/// Creates an empty directory, deleting any existing contents.
fn create_empty_dir(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("failed to remove {}", directory.display()))?;
    }
    fs::create_dir_all(directory).with_context(|| format!("failed to create {}", directory.display()))
}

/// Recursively copies a file or directory, creating the destination's parent if necessary.
fn copy(source: &Path, destination: &Path) -> Result<()> {
    fs::create_dir_all(destination.parent().unwrap_or(destination))?;
    command::output(Command::new("cp").arg("-RL").arg(source).arg(destination)).map(drop)
}
