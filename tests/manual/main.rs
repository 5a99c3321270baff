//! The manual and the other documents: their commands work, their links lead somewhere, and the reference is up to date.
//!
//! `/web/manual/README.md` tells authors how to mark a code block, and how to update the reference.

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

/// Directories without documents of ours.
const FOREIGN: [&str; 5] = [".git", "data", "node_modules", "target", "__pycache__"];

/// All Markdown files of the repository.
fn documents() -> Result<Vec<PathBuf>> {
    documents_in(&repository(""))
}

/// All Markdown files in and below a directory.
fn documents_in(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() && !FOREIGN.iter().any(|name| entry.file_name() == *name) {
            found.extend(documents_in(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    Ok(found)
}
