//! A test OpenID provider with one registered client, implemented by `oidc_provider.mjs` on Node.js.
//!
//! The login page has only a `login` field and a submit button, with no password or consent step.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::child::{self, Guarded};
use super::{ports, tools};

/// The registered client's ID, which is also the token audience.
pub const CLIENT_ID: &str = "hearth";
/// The secret that goes with `CLIENT_ID`.
pub const CLIENT_SECRET: &str = "hearth-secret";

/// Timeout for startup and for each control command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// How often to poll the port during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of log lines to include in errors.
const LOG_LINES: usize = 40;

/// A running OpenID provider, killed on drop.
#[derive(Debug)]
pub struct Provider {
    process: Guarded,
    log: NamedTempFile,
    port: u16,
}

impl Provider {
    /// Starts a provider that has no users and allows only `redirect_uris`.
    pub fn start(redirect_uris: &[String]) -> Result<Self> {
        ensure!(!redirect_uris.is_empty(), "the client needs a redirect URI");
        let port = ports::reserve()?;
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
        let start = Instant::now();
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            ensure!(
                provider.process.wait_for_output(POLL_INTERVAL) && start.elapsed() < COMMAND_TIMEOUT,
                "the provider is not listening:\n{}",
                provider.log()
            );
        }
        Ok(provider)
    }

    /// Returns the issuer URL. It uses `localhost`, which browsers treat as cross-site from 127.0.0.1.
    pub fn issuer(&self) -> String {
        format!("http://localhost:{}", self.port)
    }

    /// Adds a user, or replaces all their claims except `sub`. `preferred_username` defaults to `name`.
    pub fn set_user(&self, name: &str, claims: Value) -> Result<()> {
        let arguments = Value::from_iter([("name", Value::from(name)), ("claims", claims)]);
        self.control("set_person", &arguments).map(drop)
    }

    /// Removes a user. Adding the same name again assigns a new `sub`.
    pub fn remove_user(&self, name: &str) -> Result<()> {
        self.control("remove_person", &json!({ "name": name })).map(drop)
    }

    /// Issues a JWT access token (RFC 9068) with the user's claims, valid for one hour.
    pub fn access_token(&self, name: &str) -> Result<String> {
        self.control("access_token", &json!({ "name": name }))
    }

    /// Replaces the signing key. The old one is no longer published.
    pub fn rotate_keys(&self) -> Result<()> {
        self.control("rotate_keys", &Value::Null).map(drop)
    }

    /// Simulates an outage by closing connections without responding. Users, keys and tokens are preserved.
    pub fn stop(&self) -> Result<()> {
        self.control("stop", &Value::Null).map(drop)
    }

    /// Ends the outage.
    pub fn restart(&self) -> Result<()> {
        self.control("restart", &Value::Null).map(drop)
    }

    /// Returns the tail of the provider's log, which explains rejected requests.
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
