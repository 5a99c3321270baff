//! Runs JavaScript client scripts under Node.js.

use std::path::Path;

use anyhow::Result;
use tests::support::process::DOMAIN;
use tests::support::tools;

use crate::test_server::{Script, TestServer, TlsMode};

/// The transport a client connects over. All variants use TLS.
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
        Ok(match self {
            Self::StartTls => format!("xmpp://{DOMAIN}:{tcp}"),
            Self::DirectTls => format!("xmpps://{DOMAIN}:{tcp}"),
            Self::WebSocket => format!("wss://{DOMAIN}:{}/ws", server.https_port()?),
            Self::Bosh => format!("https://{DOMAIN}:{}/http-bind", server.https_port()?),
        })
    }
}

/// Runs `script`, a path relative to this directory, against a fresh server started with `settings`.
pub(crate) fn run(transport: Transport, settings: &[(&str, &str)], script: &str, arguments: &[&str]) -> Result<()> {
    let security = match transport {
        Transport::StartTls => TlsMode::StartTls,
        Transport::DirectTls | Transport::WebSocket | Transport::Bosh => TlsMode::DirectTls,
    };
    let server = TestServer::start_with(security, settings)?;
    let script = tools::source("clients").join(script);
    let arguments = arguments.iter().map(|argument| Path::new(argument).to_owned());
    server.run_script(Script {
        program: tools::javascript()?.join("node"),
        arguments: [script].into_iter().chain(arguments).collect(),
        environment: vec![
            ("XMPP_SERVICE", transport.service_url(&server)?.into()),
            ("XMPP_CLIENT_PACKAGES", tools::javascript()?),
            ("NODE_EXTRA_CA_CERTS", server.certificate()?),
            // The server listens only on 127.0.0.1, and clients use the first IP address that `localhost` resolves to.
            ("NODE_OPTIONS", "--dns-result-order=ipv4first".into()),
        ],
    })
}
