//! `cargo xtask package`: builds the files of a release in `target/package`, and tests them on request.
//!
//! All artefacts are made from one directory tree, the [`Stage`], so that they have the same contents.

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

/// Functions that each write one file into the output directory, and return its path.
const ARTEFACTS: &[fn(&Stage) -> Result<PathBuf>] = &[deb::build, tarball::build, image::build];

/// Programs that build the artefacts, each with its Debian package.
const PACKAGING_TOOLS: &[(&str, &str)] = &[
    ("buildah", "buildah"),
    ("dpkg-shlibdeps", "dpkg-dev"),
    ("xz", "xz-utils"),
];

/// Options of the command line.
#[derive(Default)]
pub(crate) struct Options {
    /// Program to pack instead of a new release build.
    binary: Option<PathBuf>,
    /// Directory for the files of the container image, which `docker/Dockerfile` needs instead of the artefacts.
    image_files: Option<PathBuf>,
    /// Parts to test. None without `--test`.
    parts: Vec<&'static test::Part>,
    /// Whether missing system packages may be installed without asking.
    consent: Consent,
}

impl Options {
    /// Parses the words after `package`; `None` if they are wrong.
    pub(crate) fn parse(words: &[&str]) -> Option<Self> {
        let mut options = Self::default();
        let mut words = words.iter().copied().peekable();
        while let Some(word) = words.next() {
            match word {
                "--binary" => options.binary = Some(std::path::absolute(words.next()?).ok()?),
                "--image-files" => options.image_files = Some(words.next()?.into()),
                "--yes" => options.consent = Consent::Given,
                "--test" => {
                    let names = std::iter::from_fn(|| words.next_if(|word| !word.starts_with('-')));
                    options.parts = test::select(&names.collect::<Vec<_>>())?;
                }
                _ => return None,
            }
        }
        Some(options)
    }
}

/// Builds the artefacts, unless only parts are tested that need none, and runs the tests; true if none fails.
pub(crate) fn package(options: &Options) -> Result<bool> {
    let target = Metadata::read(&["--locked"])?.target_directory;
    let mut program = options.binary.clone();
    if let Some(directory) = &options.image_files {
        image::collect_files(&Stage::build(&target, program.as_deref())?, directory)?;
        return Ok(true);
    }
    // First, so that a missing tool does not show only after the long build.
    let path = test::install_tools(&options.parts, &target, options.consent)?;
    if options.parts.is_empty() || options.parts.iter().any(|part| part.needs_artefacts) {
        install::apt(PACKAGING_TOOLS, options.consent)?;
        let stage = Stage::build(&target, program.as_deref())?;
        pack(&stage)?;
        program = Some(stage.program());
    }
    if options.parts.is_empty() {
        return Ok(true);
    }
    test::run(&options.parts, &path, program.as_deref())
}

/// Writes all artefacts, and `SHA256SUMS` with their checksums.
fn pack(stage: &Stage) -> Result<()> {
    create_empty(&stage.output)?;
    let mut checksums = Command::new("sha256sum");
    for build in ARTEFACTS {
        let file = build(stage)?;
        println!("wrote {}", file.display());
        checksums.arg(file.strip_prefix(&stage.output)?);
    }
    let checksums = command::output(checksums.current_dir(&stage.output))?;
    Ok(fs::write(stage.output.join("SHA256SUMS"), checksums)?)
}

/// Creates a directory. If it exists, its contents are deleted.
fn create_empty(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))?;
    }
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))
}

/// Copies a file, or a directory with its contents. Creates the parent of the copy.
fn copy(source: &Path, copy: &Path) -> Result<()> {
    fs::create_dir_all(copy.parent().unwrap_or(copy))?;
    command::output(Command::new("cp").arg("-RL").arg(source).arg(copy)).map(drop)
}
