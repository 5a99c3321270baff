//! Interop tests with tokio-xmpp, the Rust client library from xmpp-rs.

use anyhow::Result;
use tests::support::tools;

use crate::test_server::{Script, TestServer, TlsMode};

#[test]
fn over_starttls() -> Result<()> {
    check(TlsMode::StartTls)
}

#[test]
fn over_direct_tls() -> Result<()> {
    check(TlsMode::DirectTls)
}

fn check(security: TlsMode) -> Result<()> {
    let test_server = TestServer::start(security)?;
    let script = Script {
        program: tools::example("tokio_xmpp_client")?,
        arguments: vec![],
        // The library uses the system trust store, which `SSL_CERT_FILE` overrides.
        environment: vec![("SSL_CERT_FILE", test_server.certificate()?)],
    };
    test_server.run_script(script)
}
