//! An OpenID provider with one client: `oidc_provider.mjs`, which Node.js runs.
//!
//! Its login page has the field `login` and a button. It asks for no password and no consent.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::child::{self, Guarded};
use super::{ports, tools};

/// Name of the client, and audience of the tokens.
pub const CLIENT_ID: &str = "hearth";
/// Secret of the client.
pub const CLIENT_SECRET: &str = "hearth-secret";

/// Timeout for the start, and for one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking the port.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Lines of its log in errors.
const LOG_LINES: usize = 40;

/// A running provider.
#[derive(Debug)]
pub struct Provider {
    process: Guarded,
    log: NamedTempFile,
    port: u16,
}

impl Provider {
    /// Starts a provider without people. It redirects only to these URIs.
    pub fn start(redirect_uris: &[String]) -> Result<Self> {
        ensure!(!redirect_uris.is_empty(), "the client needs a redirect URI");
        let port = ports::free()?;
        let settings = json!({
            "packages": tools::javascript()?,
            "port": port,
            "client": { "client_id": CLIENT_ID, "client_secret": CLIENT_SECRET, "redirect_uris": redirect_uris },
        });
        let mut command = Command::new(tools::javascript()?.join("node"));
        command.arg(tools::source("support/oidc_provider.mjs"));
        let log = NamedTempFile::with_prefix("oidc.")?;
        let process = Guarded::spawn(command.arg(settings.to_string()), log.path())?;
        let provider = Self { process, log, port };
        let began = Instant::now();
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            ensure!(
                provider.process.wait_for_output(POLL_INTERVAL) && began.elapsed() < COMMAND_TIMEOUT,
                "the provider does not listen:\n{}",
                provider.log()
            );
        }
        Ok(provider)
    }

    /// The issuer's URL. For a browser, `localhost` is another site than 127.0.0.1.
    pub fn issuer(&self) -> String {
        format!("http://localhost:{}", self.port)
    }

    /// Adds a person, or replaces all claims except `sub`. The default for `preferred_username` is the name.
    pub fn set_person(&self, name: &str, claims: Value) -> Result<()> {
        let arguments = Value::from_iter([("name", Value::from(name)), ("claims", claims)]);
        self.control("set_person", &arguments).map(drop)
    }

    /// Removes a person. The next person of this name gets another `sub`.
    pub fn remove_person(&self, name: &str) -> Result<()> {
        self.control("remove_person", &json!({ "name": name })).map(drop)
    }

    /// A JWT access token (RFC 9068) with the person's claims, valid for an hour.
    pub fn access_token(&self, name: &str) -> Result<String> {
        self.control("access_token", &json!({ "name": name }))
    }

    /// Replaces the signing key. The old one is no longer published.
    pub fn rotate_keys(&self) -> Result<()> {
        self.control("rotate_keys", &Value::Null).map(drop)
    }

    /// Begins an outage: connections are closed without an answer. People, keys and tokens remain.
    pub fn stop(&self) -> Result<()> {
        self.control("stop", &Value::Null).map(drop)
    }

    /// Ends the outage.
    pub fn restart(&self) -> Result<()> {
        self.control("restart", &Value::Null).map(drop)
    }

    /// The last lines of the log, which has the reasons for refused requests.
    pub fn log(&self) -> String {
        child::last_lines(self.log.path(), LOG_LINES)
    }

    fn control(&self, command: &str, arguments: &Value) -> Result<String> {
        let url = format!("http://127.0.0.1:{}/control/{command}", self.port);
        let mut curl = child::bounded(testenv::Prerequisite::Utilities.program("curl")?, COMMAND_TIMEOUT);
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]);
        child::run(curl.args(["--data-binary", "@-", &url]), &arguments.to_string())
    }
}
