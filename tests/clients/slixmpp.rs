//! Interop tests with slixmpp, a Python library for bots and gateways.

use anyhow::{Context as _, Result};
use tests::support::tools;

use crate::test_server::{DEBIAN_PYTHON, Script, TestServer, TlsMode};

#[test]
fn over_starttls() -> Result<()> {
    check(TlsMode::StartTls)
}

#[test]
fn over_direct_tls() -> Result<()> {
    check(TlsMode::DirectTls)
}

#[test]
fn multiple_devices_per_user() -> Result<()> {
    TestServer::start(TlsMode::DirectTls)?.run_script(script("devices.py")?)
}

#[test]
fn queries_non_contact() -> Result<()> {
    TestServer::start(TlsMode::DirectTls)?.run_script(script("queries.py")?)
}

#[test]
fn moderates_room() -> Result<()> {
    TestServer::start(TlsMode::StartTls)?.run_script(script("moderation.py")?)
}

/// Debian 12 ships slixmpp 1.8, which supports only the legacy moderation protocol.
#[test]
fn moderates_room_with_debian_package() -> Result<()> {
    TestServer::start(TlsMode::StartTls)?.run_script(Script {
        program: DEBIAN_PYTHON.into(),
        ..script("moderation.py")?
    })
}

#[test]
fn component_replies_to_users() -> Result<()> {
    let secrets = ("HEARTH_PROPERTIES__COMPONENTS__SECRETS", "echo.localhost=swordfish");
    let server = TestServer::start_with(TlsMode::DirectTls, &[secrets])?;
    let address = server.components().context("server is not listening for components")?;
    let mut script = script("component.py")?;
    script.environment.extend([
        ("COMPONENT_DOMAIN", "echo.localhost".into()),
        ("COMPONENT_SECRET", "swordfish".into()),
        ("COMPONENT_ADDRESS", address.to_string().into()),
    ]);
    server.run_script(script)
}

#[test]
fn slidge_fills_roster_copies_message_and_uploads_file() -> Result<()> {
    // Without the IQ privilege, the upload is attributed to the gateway instead of the user.
    for (privileges, uploader) in [
        ("gateway", "juliet@localhost"),
        ("roster,message,upload", "pigeon.localhost@localhost"),
    ] {
        let secrets = ("HEARTH_PROPERTIES__COMPONENTS__SECRETS", "pigeon.localhost=swordfish");
        let server = TestServer::start_with(TlsMode::DirectTls, &[secrets])?;
        server.hearth(&["component", "privileges", "pigeon.localhost", privileges])?;
        server.hearth(&["feed", "set", "files", "--types", "file.uploaded"])?;
        let address = server.components().context("server is not listening for components")?;
        let mut script = script("gateway.py")?;
        script
            .environment
            .push(("COMPONENT_ADDRESS", address.to_string().into()));
        server.run_script(script)?;
        let events = server.output(&["feed", "read", "files", "--wait", "15"])?;
        anyhow::ensure!(events.contains(&format!("\"owner\":\"{uploader}\"")), "{events}");
    }
    Ok(())
}

fn check(security: TlsMode) -> Result<()> {
    TestServer::start(security)?.run_script(script("steps.py")?)
}

pub(crate) fn script(name: &str) -> Result<Script> {
    Ok(Script {
        program: tools::python()?,
        arguments: vec![tools::source(format!("clients/slixmpp/{name}"))],
        environment: vec![("PYTHONDONTWRITEBYTECODE", "1".into())],
    })
}
