//! Checks that the Python and Java client libraries for Openfire's REST API work unmodified.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tests::support::{
    child,
    process::{Home, Server},
    tools,
};

const TIMEOUT: Duration = Duration::from_secs(120);
const PASSWORD: &str = "the password of an owner";

/// Starts a server with an owner account. Returns the server and its admin console port.
fn start() -> Result<(Server, String)> {
    let server = Home::new()?.with("HEARTH_ADMIN__LISTEN", "127.0.0.1:0").start()?;
    server.home().add_account("admin", PASSWORD)?;
    server
        .home()
        .hearth(&["admin", "grant", "admin@localhost", "--role", "owner"], "")?;
    let port = server
        .addresses()
        .admin
        .context("admin console is not listening")?
        .port();
    Ok((server, port.to_string()))
}

#[test]
fn python_with_json_and_shared_secret() -> Result<()> {
    let (server, port) = start()?;
    let add_token = [
        "token",
        "add",
        "script",
        "--owner",
        "admin@localhost",
        "--role",
        "owner",
    ];
    let token = server.home().hearth(&add_token, "")?;
    let run = |step: &str| {
        let mut python = child::bounded(tools::python()?, TIMEOUT);
        python.arg(tools::source("clients/openfire_api/steps.py"));
        child::run(
            python.args([
                step,
                &port,
                &server.addresses().c2s_tls.port().to_string(),
                token.trim(),
            ]),
            "",
        )
    };
    run("off")?;
    for setting in [["openfire_api.enabled", "true"], ["openfire_api.secret", "swordfish"]] {
        server
            .home()
            .hearth(&[&["property", "set"][..], &setting].concat(), "")?;
    }
    run("on").map(drop)
}

#[test]
fn java_with_xml_and_basic_auth() -> Result<()> {
    let (server, port) = start()?;
    for setting in [
        ["openfire_api.enabled", "true"],
        ["openfire_api.authentication", "basic"],
    ] {
        server
            .home()
            .hearth(&[&["property", "set"][..], &setting].concat(), "")?;
    }
    let mut java = child::bounded("java", TIMEOUT);
    java.args(["-XX:TieredStopAtLevel=1", "-cp"])
        .arg(tools::installed("java/lib")?.join("*"));
    java.arg(tools::source("clients/openfire_api/Steps.java"));
    child::run(java.args([&port, PASSWORD]), "").map(drop)
}
