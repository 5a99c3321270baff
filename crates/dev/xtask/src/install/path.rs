//! Executable lookup, and the wrapper scripts in `target/tools/bin` that make tools runnable by name.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

const WRAPPER_DIR: &str = "tools/bin";

/// Returns the `PATH` for tests and the local cluster, with the wrappers ahead of the system directories.
pub(crate) fn search_path(target: &Path) -> Result<OsString> {
    let directories = std::iter::once(target.join(WRAPPER_DIR)).chain(host_directories(target));
    Ok(std::env::join_paths(directories)?)
}

/// Finds a system executable, ignoring the wrappers.
pub(super) fn find(target: &Path, name: &str) -> Option<PathBuf> {
    find_all(target, name).next()
}

/// Returns all system executables called `name`, in lookup order. An absolute path matches only itself.
pub(super) fn find_all(target: &Path, name: &str) -> impl Iterator<Item = PathBuf> {
    host_directories(target)
        .into_iter()
        .map(move |directory| directory.join(name))
        .filter(|file| file.is_file())
}

fn host_directories(target: &Path) -> Vec<PathBuf> {
    let mut directories = testenv::programs::host_directories();
    directories.retain(|directory| *directory != target.join(WRAPPER_DIR));
    directories
}

/// Lists a directory, returning nothing if it does not exist.
pub(super) fn entries(directory: &Path) -> Vec<PathBuf> {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// A shell script that sets up a program's environment and `exec`s it, so that signals reach the program itself.
pub(super) struct Wrapper {
    program: PathBuf,
    /// Shell commands that precede the `exec`.
    setup: String,
}

impl Wrapper {
    pub(super) fn new(program: PathBuf) -> Self {
        Self {
            program,
            setup: String::new(),
        }
    }

    pub(super) fn env(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.setup += &format!("export {name}={}\n", quote(value));
        self
    }

    pub(super) fn current_dir(mut self, directory: &Path) -> Self {
        self.setup += &format!("cd {} || exit\n", quote(directory));
        self
    }

    /// Inserts an argument before the caller's, but after `--no-defaults` and the like, which MariaDB requires first.
    pub(super) fn prepend(mut self, argument: impl AsRef<OsStr>) -> Self {
        let argument = quote(argument);
        self.setup += &format!(
            r#"case $1 in
    --no-defaults | --defaults-*) first=$1; shift; set -- "$first" {argument} "$@" ;;
    *) set -- {argument} "$@" ;;
esac
"#
        );
        self
    }

    /// Makes `name` resolve to the program on [`search_path`], removing a stale wrapper if none is needed.
    pub(super) fn expose(&self, target: &Path, name: &str) -> Result<()> {
        let file = target.join(WRAPPER_DIR).join(name);
        if !self.setup.is_empty() || find(target, name).as_ref() != Some(&self.program) {
            fs::create_dir_all(target.join(WRAPPER_DIR))?;
            return self.write(&file);
        }
        if file.exists() {
            fs::remove_file(file)?;
        }
        Ok(())
    }

    /// Writes the script atomically, because another task may be running it.
    pub(super) fn write(&self, file: &Path) -> Result<()> {
        let temp_file = file.with_extension(std::process::id().to_string());
        fs::write(&temp_file, self.script()).with_context(|| format!("failed to write {}", temp_file.display()))?;
        fs::set_permissions(&temp_file, fs::Permissions::from_mode(0o755))?;
        Ok(fs::rename(temp_file, file)?)
    }

    fn script(&self) -> String {
        format!("#!/bin/sh\n{}exec {} \"$@\"\n", self.setup, quote(&self.program))
    }
}

fn quote(word: impl AsRef<OsStr>) -> String {
    format!("'{}'", word.as_ref().to_string_lossy().replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::command;

    #[test]
    fn wrapper_quotes_arguments_and_keeps_no_defaults_first() -> Result<()> {
        let script = Wrapper::new("echo".into()).prepend("it's  $HOME").script();
        let run = |first| command::output(Command::new("sh").args(["-c", &script, "wrapper", first, "last"]));
        assert_eq!(run("--no-defaults")?, "--no-defaults it's  $HOME last\n");
        assert_eq!(run("other")?, "it's  $HOME other last\n");
        Ok(())
    }
}
