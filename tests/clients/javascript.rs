//! Runs JavaScript client scripts under Node.js.

use std::path::Path;

use anyhow::Result;
use tests::support::process::DOMAIN;
use tests::support::tools;

use crate::test_server::{Script, TestServer, TlsMode};

/// The transport a client connects over.
#[derive(Clone, Copy)]
pub(crate) enum Transport {
    /// TCP with STARTTLS.
    StartTls,
    /// TCP with direct TLS.
    DirectTls,
    /// WebSocket (RFC 7395).
    WebSocket,
    /// BOSH (XEP-0206).
    Bosh,
}

impl Transport {
    /// Returns the service URL, whose scheme selects the transport. The URL uses the domain rather than the IP address
    /// because clients verify the certificate against it.
    fn service_url(self, server: &TestServer) -> Result<String> {
        let tcp = server.address().port();
        let secure = if server.tls_mode == TlsMode::Plaintext { "" } else { "s" };
        Ok(match self {
            Self::StartTls => format!("xmpp://{DOMAIN}:{tcp}"),
            Self::DirectTls => format!("xmpps://{DOMAIN}:{tcp}"),
            Self::WebSocket => format!("ws{secure}://{DOMAIN}:{}/ws", server.http_port()?),
            Self::Bosh => format!("http{secure}://{DOMAIN}:{}/http-bind", server.http_port()?),
        })
    }
}

/// Runs `script`, a path relative to this directory, over TLS against a fresh server started with `settings`.
pub(crate) fn run(transport: Transport, settings: &[(&str, &str)], script: &str, arguments: &[&str]) -> Result<()> {
    let security = match transport {
        Transport::StartTls => TlsMode::StartTls,
        Transport::DirectTls | Transport::WebSocket | Transport::Bosh => TlsMode::DirectTls,
    };
    run_against(
        &TestServer::start_with(security, settings)?,
        transport,
        script,
        arguments,
    )
}

/// Runs `script`, a path relative to this directory, against a running server.
pub(crate) fn run_against(server: &TestServer, transport: Transport, script: &str, arguments: &[&str]) -> Result<()> {
    let script = tools::source("clients").join(script);
    let arguments = arguments.iter().map(|argument| Path::new(argument).to_owned());
    server.run_script(Script {
        program: tools::javascript()?.join("node"),
        arguments: [script].into_iter().chain(arguments).collect(),
        environment: vec![
            ("XMPP_SERVICE", transport.service_url(server)?.into()),
            ("XMPP_CLIENT_PACKAGES", tools::javascript()?),
            ("NODE_EXTRA_CA_CERTS", server.certificate()?),
            // The server listens only on 127.0.0.1, and clients use the first IP address that `localhost` resolves to.
            ("NODE_OPTIONS", "--dns-result-order=ipv4first".into()),
        ],
    })
}
