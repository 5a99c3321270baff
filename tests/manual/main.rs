//! Checks that the documentation's commands work, its links resolve and the generated reference is up to date.
//!
//! See `/web/manual/README.md` for how to annotate code blocks and regenerate the reference.

mod guides;
mod links;
mod names;
mod reference;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use tests::support::markdown::repository;

/// Directories that contain none of our documentation.
const IGNORED_DIRS: [&str; 5] = [".git", "data", "node_modules", "target", "__pycache__"];

/// Returns all Markdown files in the repository.
fn documents() -> Result<Vec<PathBuf>> {
    documents_in(&repository(""))
}

/// Recursively collects the Markdown files under `directory`.
fn documents_in(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() && !IGNORED_DIRS.iter().any(|name| entry.file_name() == *name) {
            found.extend(documents_in(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    Ok(found)
}
