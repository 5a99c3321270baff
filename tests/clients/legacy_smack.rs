//! Interop tests with the Smack versions that apps written for Openfire embed. Each version runs once with default
//! settings, and once without TLS and with Openfire compatibility.

use anyhow::Result;

use crate::java;
use crate::test_server::{TestServer, TlsMode};

// COMPAT(Smack, 4.1 and 4.2): the hostname verifier uses a JDK-internal class, which Java 16 and later hide by default.
const EXPORT_HOSTNAME_CHECKER: &str = "--add-exports=java.base/sun.security.util=ALL-UNNAMED";

#[test]
fn version_3_2_with_default_settings() -> Result<()> {
    run(&TestServer::start(TlsMode::StartTls)?, "3.2", "Steps.java")
}

#[test]
fn version_3_2_without_tls() -> Result<()> {
    run(&start_like_openfire()?, "3.2", "Steps.java")
}

#[test]
fn version_4_1_with_default_settings() -> Result<()> {
    run(&TestServer::start(TlsMode::StartTls)?, "4.1", "Steps.java")
}

#[test]
fn version_4_1_without_tls() -> Result<()> {
    run(&start_like_openfire()?, "4.1", "Steps.java")
}

#[test]
fn version_4_2_with_default_settings() -> Result<()> {
    run(&TestServer::start(TlsMode::StartTls)?, "4.2", "Steps.java")
}

#[test]
fn version_4_2_without_tls() -> Result<()> {
    run(&start_like_openfire()?, "4.2", "Steps.java")
}

#[test]
fn version_4_2_reads_history() -> Result<()> {
    run(&TestServer::start(TlsMode::StartTls)?, "4.2", "4.2/History.java")
}

fn start_like_openfire() -> Result<TestServer> {
    TestServer::start(TlsMode::Plaintext)?.with_openfire_compatibility()
}

/// Runs `story`, a source file under `legacy_smack/`, with one version of Smack.
fn run(server: &TestServer, version: &str, story: &str) -> Result<()> {
    let client = format!("{version}/Client.java");
    let sources = ["Session.java", &client, story].map(|file| format!("legacy_smack/{file}"));
    let class = story
        .trim_start_matches(&format!("{version}/"))
        .trim_end_matches(".java");
    let libraries = format!("smack-{version}/lib");
    java::run(server, &libraries, &sources, &[EXPORT_HOSTNAME_CHECKER, class])
}
