//! Paths of the programs that tests need.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use testenv::{Prerequisite, programs};

/// Build directory of this test binary, for example `target/debug`.
fn build_directory() -> Result<PathBuf> {
    let test = std::env::current_exe().context("the test binary has a path")?;
    // target/debug/deps/clients-0123456789abcdef
    let directory = test.ancestors().nth(2).context("test binaries are in target/*/deps")?;
    Ok(directory.to_path_buf())
}

/// The `hearth` binary: `HEARTH_BIN`, or the one in this test's build directory.
pub fn hearth() -> Result<PathBuf> {
    let path = match std::env::var_os("HEARTH_BIN") {
        Some(path) => PathBuf::from(path),
        None => build_directory()?.join("hearth"),
    };
    present(
        path,
        "run `cargo build -p hearth`, or run the tests with `cargo xtask test`",
    )
}

/// An example of this package, from this test's build directory.
pub fn example(name: &str) -> Result<PathBuf> {
    let path = build_directory()?.join("examples").join(name);
    present(
        path,
        &format!(
            "run `cargo build -p tests --features e2e --example {name}`, or run the tests with `cargo xtask test`"
        ),
    )
}

/// The Python interpreter that has the client libraries.
pub fn python() -> Result<PathBuf> {
    Prerequisite::Python.require()?;
    installed("python/bin/python")
}

/// The directory with `node` and `node_modules`.
pub fn javascript() -> Result<PathBuf> {
    Prerequisite::JavaScript.require()?;
    installed("clients")
}

/// A file that `cargo xtask test` has installed under `target/tools`.
pub fn installed(name: impl AsRef<Path>) -> Result<PathBuf> {
    const HINT: &str = "run `cargo xtask test [--full]`, which installs the test tools";
    present(programs::tools_directory().context(HINT)?.join(name), HINT)
}

/// A source file of this package.
pub fn source(name: impl AsRef<Path>) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

fn present(path: PathBuf, what_to_do: &str) -> Result<PathBuf> {
    ensure!(path.exists(), "{} does not exist: {what_to_do}", path.display());
    Ok(path)
}
