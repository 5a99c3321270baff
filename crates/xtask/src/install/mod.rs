//! Installs the programs that a task needs, and does nothing if they are there.

mod apt;
mod conda;
pub(crate) mod system;
pub(crate) mod tools;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

pub(crate) use self::apt::{Consent, apt};
pub(crate) use self::conda::conda;

/// File in each directory that lists what was installed there.
const INSTALLED_LIST: &str = "installed.txt";

/// Runs `install`, unless the directory's list shows that these packages are installed already.
pub(crate) fn install_once(directory: &Path, wanted: &[&str], install: impl FnOnce() -> Result<()>) -> Result<()> {
    let list = directory.join(INSTALLED_LIST);
    let wanted = wanted.join("\n");
    if fs::read_to_string(&list).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    println!("installing {}", wanted.replace('\n', ", "));
    install().with_context(|| format!("cannot install {}", wanted.replace('\n', ", ")))?;
    fs::write(&list, wanted)?;
    Ok(())
}
