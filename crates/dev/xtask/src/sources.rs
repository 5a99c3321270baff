//! Source files of the workspace.

use std::process::Command;

use anyhow::{Context, Result};

use crate::command;

/// Paths and contents of the Rust files that match a pattern of git. Ignored files are left out.
pub(crate) fn rust_files(pattern: &str) -> Result<Vec<(String, String)>> {
    let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"];
    let paths = command::output(Command::new("git").args(list).arg(pattern).current_dir(command::root()))?;
    let mut files = Vec::new();
    for path in paths.split_terminator('\0') {
        let file = command::root().join(path);
        // A deleted file is still in the index until the deletion is staged.
        if file.exists() {
            let source = std::fs::read_to_string(&file).with_context(|| format!("cannot read {path}"))?;
            files.push((path.to_owned(), source));
        }
    }
    Ok(files)
}
