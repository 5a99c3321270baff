//! A server fixture with two accounts, and a runner for client scripts.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tests::support::child;
use tests::support::process::{DOMAIN, Home, Server};

/// Timeout for a whole script. Each of its steps has a shorter one.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(480);

/// The system interpreter, which can import libraries installed from Debian packages.
pub(crate) const DEBIAN_PYTHON: &str = "/usr/bin/python3";

/// Juliet's initial password, which the last step changes.
pub(crate) const JULIET_PASSWORD: &str = "a rose by any other name";
pub(crate) const ROMEO_PASSWORD: &str = "with the light wings of love";

/// The TLS mode a client connects with.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TlsMode {
    /// STARTTLS (RFC 6120 §5), on the default client port.
    StartTls,
    /// Direct TLS (XEP-0368), on its own port.
    DirectTls,
    /// No TLS, on the default client port. The server lists the client's network in `c2s.plaintext_networks`.
    Plaintext,
}

/// A running server with accounts for Juliet and Romeo.
pub(crate) struct TestServer {
    server: Server,
    pub(crate) tls_mode: TlsMode,
    is_openfire_compatible: bool,
}

impl TestServer {
    /// Starts a server with default settings.
    pub(crate) fn start(security: TlsMode) -> Result<Self> {
        Self::start_with(security, &[])
    }

    /// Starts a server with `settings` as additional environment variables.
    pub(crate) fn start_with(security: TlsMode, settings: &[(&str, &str)]) -> Result<Self> {
        let home = settings
            .iter()
            .fold(Home::new()?, |home, (key, value)| home.with(key, value));
        Self::start_first(home, security)
    }

    /// Starts a two-node cluster on the database at the given URL.
    pub(crate) fn start_cluster(tls_mode: TlsMode, database: &str) -> Result<[Self; 2]> {
        let first = Self::start_first(Home::in_cluster(1, database)?, tls_mode)?;
        let server = Home::in_cluster(2, database)?.start()?;
        let servers = [first, Self::new(server, tls_mode)];
        for member in &servers {
            // Blocks until the node has joined.
            member.server.home().hearth(&["cluster", "enable"], "")?;
        }
        Ok(servers)
    }

    /// Starts the first node on a fresh database and creates the accounts.
    fn start_first(home: Home, tls_mode: TlsMode) -> Result<Self> {
        let server = home.start()?;
        server.home().add_account("juliet", JULIET_PASSWORD)?;
        server.home().add_account("romeo", ROMEO_PASSWORD)?;
        if tls_mode == TlsMode::Plaintext {
            let allow_loopback = ["property", "set", "c2s.plaintext_networks", "127.0.0.0/8"];
            server.home().hearth(&allow_loopback, "")?;
        }
        Ok(Self::new(server, tls_mode))
    }

    fn new(server: Server, tls_mode: TlsMode) -> Self {
        Self {
            server,
            tls_mode,
            is_openfire_compatible: false,
        }
    }

    /// Enables Openfire compatibility for the host. Scripts then see the environment variable `OPENFIRE_COMPAT`.
    pub(crate) fn with_openfire_compatibility(mut self) -> Result<Self> {
        self.hearth(&["property", "set", "compat.openfire_hosts", DOMAIN])?;
        self.is_openfire_compatible = true;
        Ok(self)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match self.tls_mode {
            TlsMode::StartTls | TlsMode::Plaintext => self.server.addresses().c2s,
            TlsMode::DirectTls => self.direct_tls_address(),
        }
    }

    /// Returns the socket address for direct TLS, regardless of the mode under test.
    pub(crate) fn direct_tls_address(&self) -> SocketAddr {
        self.server.addresses().c2s_tls
    }

    /// Returns the socket address of the component listener.
    pub(crate) fn components(&self) -> Option<SocketAddr> {
        self.server.addresses().components
    }

    /// Returns the port that serves WebSocket and BOSH, with TLS unless the mode is [`TlsMode::Plaintext`].
    pub(crate) fn http_port(&self) -> Result<u16> {
        let address = match self.tls_mode {
            TlsMode::StartTls | TlsMode::DirectTls => self.server.addresses().http_tls,
            TlsMode::Plaintext => self.server.addresses().http,
        };
        Ok(address.context("server is not listening for HTTP")?.port())
    }

    pub(crate) fn certificate(&self) -> Result<PathBuf> {
        self.server.certificate()
    }

    /// Runs a `hearth` CLI command against the server.
    pub(crate) fn hearth(&self, arguments: &[&str]) -> Result<()> {
        self.output(arguments).map(|_| ())
    }

    /// Like [`Self::hearth`], but returns the command's output.
    pub(crate) fn output(&self, arguments: &[&str]) -> Result<String> {
        self.server.home().hearth(arguments, "")
    }

    /// Attaches the tail of the server log to `error`.
    pub(crate) fn attach_log(&self, error: anyhow::Error) -> anyhow::Error {
        error.context(format!(
            "a client script failed; end of the server's log:\n{}",
            self.server.home().log()
        ))
    }

    /// Runs a client script to completion.
    pub(crate) fn run_script(&self, script: Script) -> Result<()> {
        let mut command = child::bounded(script.program, SCRIPT_TIMEOUT);
        command.args(script.arguments).envs(script.environment);
        let output = self
            .set_environment(&mut command)
            .and_then(|command| child::run(command, ""));
        print!("{}", output.map_err(|error| self.attach_log(error))?);
        Ok(())
    }

    /// Sets the environment variables that every script reads.
    fn set_environment<'command>(&self, command: &'command mut Command) -> Result<&'command mut Command> {
        let security = match self.tls_mode {
            TlsMode::StartTls => "starttls",
            TlsMode::DirectTls => "direct",
            TlsMode::Plaintext => "none",
        };
        let address = self.address();
        Ok(command
            .env("XMPP_DOMAIN", DOMAIN)
            .env("XMPP_HOST", address.ip().to_string())
            .env("XMPP_PORT", address.port().to_string())
            .env("XMPP_SECURITY", security)
            .env(
                "XMPP_CERTIFICATE",
                self.certificate().context("clients need the server's certificate")?,
            )
            .envs(self.is_openfire_compatible.then_some(("OPENFIRE_COMPAT", "1")))
            .env("JULIET_PASSWORD", JULIET_PASSWORD)
            .env("ROMEO_PASSWORD", ROMEO_PASSWORD))
    }
}

/// A client script and the command that runs it.
pub(crate) struct Script {
    pub(crate) program: PathBuf,
    pub(crate) arguments: Vec<PathBuf>,
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
}
