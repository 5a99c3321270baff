//! Compiles and runs Java client scripts.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use tests::support::{child, tools};

use crate::test_server::{Script, TestServer};

/// Timeout for compiling a story.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(120);

/// JVM option that disables the optimizing compiler to speed up short runs.
const QUICK_START: &str = "-XX:TieredStopAtLevel=1";

/// Compiles `sources`, which are relative to this directory, against the installed directory `libraries`. Then runs the
/// JVM with `arguments`, which include the main class.
pub(crate) fn run(server: &TestServer, libraries: &str, sources: &[String], arguments: &[&str]) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let class_path = std::env::join_paths([tools::installed(libraries)?.join("*"), scratch.path().into()])?;
    let mut javac = child::bounded("javac", COMPILE_TIMEOUT);
    javac.args([&format!("-J{QUICK_START}"), "-encoding", "UTF-8", "-proc:none"]);
    javac.arg("-cp").arg(&class_path).arg("-d").arg(scratch.path());
    javac.args(sources.iter().map(|source| tools::source("clients").join(source)));
    child::run(&mut javac, "")?;

    server.run_script(Script {
        program: "java".into(),
        arguments: [QUICK_START].iter().chain(arguments).map(PathBuf::from).collect(),
        environment: vec![("CLASSPATH", class_path.into()), ("SCRATCH", scratch.path().into())],
    })
}
