//! Artefacts, clean Debian systems and private networks for the tests.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use tests::support::{child, tools};

/// Debian 12, the oldest system that the packages support.
const SUITE: &str = "bookworm";
/// Environment variable that is set for a test in a network namespace of its own.
const IN_OWN_NETWORK: &str = "TEST_IN_OWN_NETWORK";

/// The file of the release whose name ends like this, from `HEARTH_PACKAGES` or `target/package`.
pub(crate) fn artefact(ending: &str) -> Result<PathBuf> {
    let default = || Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("package");
    let directory = std::env::var_os("HEARTH_PACKAGES").map_or_else(default, PathBuf::from);
    let mut files = directory.read_dir().into_iter().flatten().flatten();
    let file = files.find(|file| file.file_name().to_string_lossy().ends_with(ending));
    file.map(|file| file.path())
        .with_context(|| format!("{} has no *{ending}: run `cargo xtask package`", directory.display()))
}

/// A file of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    tools::source("..").join(path)
}

/// A tar archive of a minimal Debian system with these additional packages. The first call downloads them.
pub(crate) fn debian_root(packages: &[&str]) -> Result<PathBuf> {
    let name = [&[SUITE], packages].concat().join("_");
    let archive = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.tar"));
    if !archive.exists() {
        let incomplete = archive.with_extension("new.tar");
        let mut mmdebstrap = Command::new("mmdebstrap");
        mmdebstrap.arg("--variant=minbase");
        mmdebstrap.args(packages.iter().map(|package| format!("--include={package}")));
        child::run(mmdebstrap.arg(SUITE).arg(&incomplete), "")?;
        fs::rename(incomplete, &archive)?;
    }
    Ok(archive)
}

/// Runs the calling test again, in a new network namespace that has only loopback. `body` runs only there.
///
/// Code before the call runs twice, and reaches the machine's network the first time.
pub(crate) fn in_own_network(body: impl FnOnce() -> Result<()>) -> Result<()> {
    in_namespaces(&[], body)
}

/// Like [`in_own_network`], and all processes and mounts of the test end with it.
pub(crate) fn in_own_machine(body: impl FnOnce() -> Result<()>) -> Result<()> {
    let namespaces = ["--pid", "--kill-child", "--mount", "--mount-proc"];
    // The shell stays process 1, and reaps orphans.
    let init = ["sh", "-c", "\"$@\"; exit", "init"];
    in_namespaces(&[namespaces, init].concat(), body)
}

fn in_namespaces(arguments: &[&str], body: impl FnOnce() -> Result<()>) -> Result<()> {
    if std::env::var_os(IN_OWN_NETWORK).is_some() {
        child::run(Command::new("ip").args(["link", "set", "lo", "up"]), "")?;
        return body();
    }
    let thread = std::thread::current();
    let test = thread.name().context("the thread of a test has its name")?;
    let mut again = Command::new("unshare");
    again.arg("--net").args(arguments).arg(std::env::current_exe()?);
    again.args(["--exact", test, "--nocapture"]).env(IN_OWN_NETWORK, "1");
    let printed = child::run(&mut again, "")?;
    ensure!(printed.contains(" 1 passed;"), "{test} did not run:\n{printed}");
    print!("{printed}");
    Ok(())
}

/// Runs a future on a new runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Runtime::new()?.block_on(future)
}
