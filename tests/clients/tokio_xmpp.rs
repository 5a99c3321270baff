//! Interop tests with tokio-xmpp, the Rust client library from xmpp-rs.

use anyhow::Result;
use tests::support::tools;

use crate::test_server::{Script, Security, TestServer};

#[test]
fn by_starttls() -> Result<()> {
    check(Security::StartTls)
}

#[test]
fn by_direct_tls() -> Result<()> {
    check(Security::DirectTls)
}

fn check(security: Security) -> Result<()> {
    let test_server = TestServer::start(security)?;
    let script = Script {
        program: tools::example("tokio_xmpp_client")?,
        arguments: vec![],
        // The library uses the system trust store, which `SSL_CERT_FILE` overrides.
        environment: vec![("SSL_CERT_FILE", test_server.certificate()?)],
    };
    test_server.run_script(script)
}
