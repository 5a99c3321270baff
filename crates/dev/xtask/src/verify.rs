//! `cargo xtask verify`, which runs read-only checks on the source code, and `cargo xtask fix`, which applies automatic
//! fixes.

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

/// Runs every check, continuing after failures, and returns whether all of them passed.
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
    check("dependencies", check_dependencies(&metadata))?;
    check(
        "lints",
        run("lints", &mut clippy_command(&["--locked", "--", "-D", "warnings"])),
    )?;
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

/// Applies Clippy's automatic fixes, then formats the code.
pub(crate) fn fix() -> Result<bool> {
    let fixed = run(
        "lints",
        &mut clippy_command(&["--fix", "--allow-dirty", "--allow-staged"]),
    )?;
    let formatted = run("format", &mut cargo(["fmt", "--all"]))?;
    Ok(fixed && formatted)
}

fn clippy_command(arguments: &[&str]) -> Command {
    let mut clippy = cargo(["clippy", "--workspace", "--all-targets", "--features", "e2e"]);
    clippy.args(arguments);
    clippy
}

fn run(name: &str, command: &mut Command) -> Result<bool> {
    println!("== {name}");
    command::succeeds(command)
}

/// Prints a check's violations and returns `true` if there are none.
fn report(name: &str, violations: &[String]) -> Result<bool> {
    println!("== {name}");
    for violation in violations {
        println!("{violation}");
    }
    Ok(violations.is_empty())
}

/// Runs cargo-deny's license, ban and source checks, plus the advisory check if its database has been downloaded.
fn check_dependencies(metadata: &Metadata) -> Result<bool> {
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
        println!("skipped: security advisories (`cargo deny fetch` downloads the database)");
    }
    command::succeeds(deny.current_dir(command::root()))
}

/// Returns whether the advisory database has been downloaded. Looks for a directory, since a failed download leaves a
/// lock file behind.
fn has_advisories() -> bool {
    let home = std::env::var_os("CARGO_HOME").map(Into::into);
    let home = home.or_else(|| std::env::home_dir().map(|home| home.join(".cargo")));
    let databases = home.map(|home| home.join("advisory-dbs"));
    databases
        .and_then(|path| path.read_dir().ok())
        .is_some_and(|entries| entries.flatten().any(|entry| entry.path().is_dir()))
}
