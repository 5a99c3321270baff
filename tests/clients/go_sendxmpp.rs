//! Interop tests with go-sendxmpp, a command-line tool that sends messages and prints incoming ones.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tests::support::child::{self, Guarded};
use tests::support::process::DOMAIN;

use crate::test_server::{JULIET_PASSWORD, ROMEO_PASSWORD, TestServer, TlsMode};

/// Timeout for logging in and for one message.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An account that go-sendxmpp logs in to.
struct User<'a> {
    server: &'a TestServer,
    name: &'static str,
    password: &'static str,
    /// Serves as `$HOME` and holds the captured output.
    home: TempDir,
}

/// A `go-sendxmpp --listen` process, which prints incoming messages to `output`.
struct Listener {
    process: Guarded,
    output: PathBuf,
}

#[test]
fn over_starttls() -> Result<()> {
    check(TlsMode::StartTls)
}

#[test]
fn over_direct_tls() -> Result<()> {
    check(TlsMode::DirectTls)
}

fn check(security: TlsMode) -> Result<()> {
    let server = TestServer::start(security)?;
    story(&server).map_err(|error| server.attach_log(error))
}

fn story(server: &TestServer) -> Result<()> {
    let romeo = User::new(server, "romeo", ROMEO_PASSWORD)?;
    let juliet = User::new(server, "juliet", JULIET_PASSWORD)?;
    // The first message is queued offline. Its arrival proves that Juliet is online before the second is sent.
    romeo.send(&juliet, "Shall I speak at this?")?;
    let listener = juliet.listen()?;
    listener.expect("Shall I speak at this?")?;
    romeo.send(&juliet, "Call me but love")?;
    listener.expect("Call me but love")?;
    drop(listener);
    juliet.send(&romeo, "Ay me!")?;
    romeo.listen()?.expect("Ay me!")
}

impl<'a> User<'a> {
    fn new(server: &'a TestServer, name: &'static str, password: &'static str) -> Result<Self> {
        let home = tempfile::tempdir()?;
        Ok(Self {
            server,
            name,
            password,
            home,
        })
    }

    /// Adds the credentials and server address to `command`. go-sendxmpp picks the SASL mechanism.
    fn add_login_args<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        let jid = format!("{}@{DOMAIN}", self.name);
        let server = self.server;
        let port = server.address().port();
        command
            .env("HOME", self.home.path())
            .args(["-u", &jid, "-p", self.password])
            .args(["-j", &format!("{DOMAIN}:{port}")])
            // go-sendxmpp has no option to trust a specific certificate.
            .arg("--no-tls-verify")
            .args((server.tls_mode == TlsMode::DirectTls).then_some("--tls"))
    }

    fn send(&self, to: &Self, text: &str) -> Result<()> {
        let mut command = child::bounded("go-sendxmpp", TIMEOUT);
        let command = self.add_login_args(&mut command).arg(format!("{}@{DOMAIN}", to.name));
        child::run(command, text).map(drop)
    }

    fn listen(&self) -> Result<Listener> {
        let output = self.home.path().join("output");
        let mut command = Command::new("go-sendxmpp");
        let process = Guarded::spawn(self.add_login_args(&mut command).arg("--listen"), &output)?;
        Ok(Listener { process, output })
    }
}

impl Listener {
    /// Waits until the output contains `text`.
    fn expect(&self, text: &str) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        let mut may_print = true;
        loop {
            let output = fs::read_to_string(&self.output).unwrap_or_default();
            if output.contains(text) {
                return Ok(());
            }
            ensure!(may_print, "go-sendxmpp did not print {text:?}; output:\n{output}");
            let remaining = deadline.saturating_duration_since(Instant::now());
            may_print = self.process.wait_for_output(remaining) && Instant::now() < deadline;
        }
    }
}
