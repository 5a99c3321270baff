//! `cargo xtask verify` checks the source code and changes nothing. `cargo xtask fix` repairs what tools can repair.

use std::process::Command;

use anyhow::Result;

use crate::command::{self, cargo};
use crate::install;
use crate::layers;
use crate::metadata::Metadata;
use crate::methods;
use crate::names;
use crate::platform;
use crate::xeps;

/// Runs every check, also after one has failed; true if all succeed.
pub(crate) fn verify() -> Result<bool> {
    let metadata = Metadata::read(&["--locked"])?;
    let mut failed = Vec::new();
    let mut check = |name: &'static str, outcome: Result<bool>| -> Result<()> {
        if !outcome? {
            failed.push(name);
        }
        Ok(())
    };
    check("format", run("format", &mut cargo(["fmt", "--all", "--", "--check"])))?;
    check("layers", report("layers", &layers::violations(&metadata)?))?;
    check("names", report("names", &names::violations()?))?;
    check("methods", report("methods", &methods::violations()?))?;
    check("platform", report("platform", &platform::violations()?))?;
    check("xeps", report("xeps", &xeps::violations()?))?;
    check("dependencies", dependencies(&metadata))?;
    check("lints", run("lints", &mut lints(&["--locked", "--", "-D", "warnings"])))?;
    let mut documentation = cargo([
        "doc",
        "--workspace",
        "--no-deps",
        "--document-private-items",
        "--locked",
    ]);
    check(
        "documentation",
        run("documentation", documentation.env("RUSTDOCFLAGS", "-D warnings")),
    )?;
    match failed.as_slice() {
        [] => println!("verify: ok"),
        _ => println!("verify: FAILED: {}", failed.join(", ")),
    }
    Ok(failed.is_empty())
}

/// Applies the automatic fixes of the lints, then formats the code.
pub(crate) fn fix() -> Result<bool> {
    let fixed = run("lints", &mut lints(&["--fix", "--allow-dirty", "--allow-staged"]))?;
    let formatted = run("format", &mut cargo(["fmt", "--all"]))?;
    Ok(fixed && formatted)
}

fn lints(arguments: &[&str]) -> Command {
    let mut clippy = cargo(["clippy", "--workspace", "--all-targets", "--features", "e2e"]);
    clippy.args(arguments);
    clippy
}

fn run(name: &str, command: &mut Command) -> Result<bool> {
    println!("== {name}");
    command::succeeds(command)
}

/// Prints the violations of a check; true if there are none.
fn report(name: &str, violations: &[String]) -> Result<bool> {
    println!("== {name}");
    for violation in violations {
        println!("{violation}");
    }
    Ok(violations.is_empty())
}

/// Checks licences, banned crates and sources, and known vulnerabilities if their database was downloaded before.
fn dependencies(metadata: &Metadata) -> Result<bool> {
    println!("== dependencies");
    let Some(program) = install::cargo_deny(&metadata.target_directory) else {
        println!("skipped: cargo-deny is not installed (`cargo xtask test` installs it)");
        return Ok(true);
    };
    let mut deny = Command::new(program);
    deny.args([
        "--offline",
        "--locked",
        "check",
        "--hide-inclusion-graph",
        "licenses",
        "bans",
        "sources",
    ]);
    if has_advisories() {
        deny.arg("advisories");
    } else {
        println!("skipped: known vulnerabilities; `cargo deny fetch` downloads their database");
    }
    command::succeeds(deny.current_dir(command::root()))
}

/// Whether cargo-deny's database of known vulnerabilities was downloaded. It is a directory; a failed download leaves
/// only a lock file.
fn has_advisories() -> bool {
    let home = std::env::var_os("CARGO_HOME").map(Into::into);
    let home = home.or_else(|| std::env::home_dir().map(|home| home.join(".cargo")));
    let databases = home.map(|home| home.join("advisory-dbs"));
    databases
        .and_then(|path| path.read_dir().ok())
        .is_some_and(|entries| entries.flatten().any(|entry| entry.path().is_dir()))
}
