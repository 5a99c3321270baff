//! Interop tests with Smack, the Java library used by Spark and many Android apps.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use tests::support::{child, tools};

use crate::test_server::{Script, TestServer, TlsMode};

/// Timeout for compiling a story.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(120);

/// JVM option that disables the optimizing compiler to speed up short runs.
const QUICK_START: &str = "-XX:TieredStopAtLevel=1";

#[test]
fn over_direct_tls() -> Result<()> {
    run(&TestServer::start(TlsMode::DirectTls)?, "Steps")
}

#[test]
fn spark_features_work() -> Result<()> {
    let server = TestServer::start_with(TlsMode::StartTls, &[("HEARTH_PROXY65__LISTEN", "127.0.0.1:0")])?;
    server.hearth(&["group", "add", "capulets", "--display-name", "Capulets"])?;
    server.hearth(&["group", "member", "add", "capulets", "juliet"])?;
    server.hearth(&["group", "share", "capulets", "--with", "members"])?;
    run(&server, "Spark")
}

/// Compiles and runs the story in the Java class `class`.
fn run(server: &TestServer, class: &str) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let class_path = std::env::join_paths([tools::installed("java/lib")?.join("*"), scratch.path().into()])?;
    let mut javac = child::bounded("javac", COMPILE_TIMEOUT);
    javac.args([&format!("-J{QUICK_START}"), "-encoding", "UTF-8", "-proc:none"]);
    javac.arg("-cp").arg(&class_path).arg("-d").arg(scratch.path());
    javac.args(["Session", class].map(|name| tools::source(format!("clients/smack/{name}.java"))));
    child::run(&mut javac, "")?;
    server.run_script(Script {
        program: "java".into(),
        arguments: [QUICK_START, class].map(PathBuf::from).to_vec(),
        environment: vec![("CLASSPATH", class_path.into()), ("SCRATCH", scratch.path().into())],
    })
}
