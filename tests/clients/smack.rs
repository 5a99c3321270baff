//! Interop tests with Smack, the Java library used by Spark and many Android apps.

use anyhow::Result;

use crate::java;
use crate::test_server::{TestServer, TlsMode};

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
    let sources = ["Session", class].map(|name| format!("smack/{name}.java"));
    java::run(server, "java/lib", &sources, &[class])
}
