//! Runs tests in their own Linux namespaces. Requires root.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::child;

/// Environment variable that marks the re-executed test inside the namespace.
const IN_OWN_NETWORK: &str = "TEST_IN_OWN_NETWORK";

/// Re-executes the calling test in a new, loopback-only network namespace, and runs `body` there.
///
/// Any code before this call runs twice, the first time with normal network access.
pub fn in_own_network(body: impl FnOnce() -> Result<()>) -> Result<()> {
    in_namespaces(&[], body)
}

/// Like [`in_own_network`], but adds PID and mount namespaces so that no process or mount outlives the test.
pub fn in_own_machine(body: impl FnOnce() -> Result<()>) -> Result<()> {
    let namespaces = ["--pid", "--kill-child", "--mount", "--mount-proc"];
    // Keep the shell as PID 1 so that it reaps orphans.
    let init = ["sh", "-c", "\"$@\"; exit", "init"];
    in_namespaces(&[namespaces, init].concat(), body)
}

fn in_namespaces(arguments: &[&str], body: impl FnOnce() -> Result<()>) -> Result<()> {
    if std::env::var_os(IN_OWN_NETWORK).is_some() {
        child::run(Command::new("ip").args(["link", "set", "lo", "up"]), "")?;
        return body();
    }
    let thread = std::thread::current();
    let test = thread.name().context("test thread has no name")?;
    let mut command = Command::new("unshare");
    command.arg("--net").args(arguments).arg(std::env::current_exe()?);
    command.args(["--exact", test, "--nocapture"]).env(IN_OWN_NETWORK, "1");
    let printed = child::run(&mut command, "")?;
    ensure!(printed.contains(" 1 passed;"), "{test} did not run:\n{printed}");
    print!("{printed}");
    Ok(())
}
