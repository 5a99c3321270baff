//! Reads the workspace's source files for the custom lints.

use std::process::Command;

use anyhow::{Context, Result};

use crate::command;

/// Returns the path and contents of each file that matches a Git pathspec, skipping ignored files.
pub(crate) fn rust_files(pattern: &str) -> Result<Vec<(String, String)>> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"];
    let paths = command::output(Command::new("git").args(list).arg(pattern).current_dir(command::root()))?;
    let mut files = Vec::new();
    for path in paths.split_terminator('\0') {
        let file = command::root().join(path);
        // A deleted file is still in the index until the deletion is staged.
        if file.exists() {
            let source = std::fs::read_to_string(&file).with_context(|| format!("failed to read {path}"))?;
            files.push((path.to_owned(), source));
        }
    }
    Ok(files)
}
