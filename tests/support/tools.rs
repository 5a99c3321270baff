//! Locates the binaries and tools that tests depend on.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use testenv::{Prerequisite, programs};

/// Returns this test binary's build directory, such as `target/debug`.
fn build_directory() -> Result<PathBuf> {
    programs::profile_directory().context("the test binary is not in a Cargo target directory")
}

/// Returns the `hearth` binary named by `HEARTH_BIN`, or else the one in this test's build directory.
pub fn hearth() -> Result<PathBuf> {
    let path = match std::env::var_os("HEARTH_BIN") {
        Some(path) => PathBuf::from(path),
        None => build_directory()?.join("hearth"),
    };
    ensure_exists(
        path,
        "run `cargo build -p hearth`, or run the tests with `cargo xtask test`",
    )
}

/// Returns the path to one of this package's compiled examples.
pub fn example(name: &str) -> Result<PathBuf> {
    let path = build_directory()?.join("examples").join(name);
    ensure_exists(
        path,
        &format!(
            "run `cargo build -p tests --features e2e --example {name}`, or run the tests with `cargo xtask test`"
        ),
    )
}

/// Returns the Python interpreter that has the client libraries installed.
pub fn python() -> Result<PathBuf> {
    Prerequisite::Python.require()?;
    installed("python/bin/python")
}

/// Returns the directory containing `node` and `node_modules`.
pub fn javascript() -> Result<PathBuf> {
    Prerequisite::JavaScript.require()?;
    installed("clients")
}

/// Returns the path to a file that `cargo xtask test` installed under `target/tools`.
pub fn installed(name: impl AsRef<Path>) -> Result<PathBuf> {
    const HINT: &str = "run `cargo xtask test [--full]`, which installs the test tools";
    ensure_exists(programs::tools_directory().context(HINT)?.join(name), HINT)
}

/// Resolves `name` against this package's source directory.
pub fn source(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn ensure_exists(path: PathBuf, hint: &str) -> Result<PathBuf> {
    ensure!(path.exists(), "{} does not exist: {hint}", path.display());
    Ok(path)
}
