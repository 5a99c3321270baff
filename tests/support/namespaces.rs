//! Tests that run in namespaces of their own. They need root.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::child;

/// Environment variable that is set for a test in a network namespace of its own.
const IN_OWN_NETWORK: &str = "TEST_IN_OWN_NETWORK";

/// Runs the calling test again, in a new network namespace that has only loopback. `body` runs only there.
///
/// Code before the call runs twice, and reaches the machine's network the first time.
pub fn in_own_network(body: impl FnOnce() -> Result<()>) -> Result<()> {
    in_namespaces(&[], body)
}

/// Like [`in_own_network`], and all processes and mounts of the test end with it.
pub fn in_own_machine(body: impl FnOnce() -> Result<()>) -> Result<()> {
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
