//! Interop tests with profanity, a terminal client, driven by typing commands and reading the screen.

mod room;
mod two_servers;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

use crate::terminal::Terminal;
use crate::test_server::{JULIET_PASSWORD, ROMEO_PASSWORD, TestServer, TlsMode};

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
    let mut romeo = Profanity::start(server, "romeo")?;
    let mut juliet = Profanity::start(server, "juliet")?;

    step("reject a wrong password", || {
        romeo.expect_login_rejected("not that one")
    })?;
    step("log in with SCRAM", || {
        juliet.log_in(JULIET_PASSWORD)?;
        romeo.log_in(ROMEO_PASSWORD)
    })?;
    step("add a contact", || {
        romeo.type_line("/roster add juliet@localhost Juliet")?;
        romeo.expect("Roster item added: juliet@localhost (Juliet)")?;
        romeo.type_line("/sub request juliet@localhost")?;
        juliet.expect("Received authorization request from romeo@localhost")
    })?;
    step("accept a contact", || accept_contact(&mut juliet, &mut romeo))?;
    step("exchange presence updates", || {
        let away = juliet.count("is away")?;
        romeo.type_line(r#"/status set away "at the balcony""#)?;
        juliet.expect_more("is away", away)?;
        juliet.expect("at the balcony")?;
        leave(&mut romeo, &mut juliet)?;
        reconnect(&mut romeo, &mut juliet)
    })?;
    step("chat both ways", || {
        romeo.type_line("/msg juliet@localhost Shall I speak at this? 🌹 <&>")?;
        juliet.expect("<< chat message: romeo@localhost")?;
        juliet.type_line("/win 2")?;
        juliet.expect(": Shall I speak at this? 🌹 <&>")?;
        juliet.type_line("Ay me!")?;
        romeo.expect(": Ay me!")
    })?;
    step("receive an offline message with a delay stamp", || {
        deliver_offline_message(&mut romeo, &mut juliet)
    })?;
    step("chat in a room", || room::check(&mut juliet, &mut romeo))?;
    step("change the password", || change_password(&mut juliet))?;
    step("log out", || {
        juliet.quit()?;
        romeo.quit()
    })
}

fn step(name: &'static str, run: impl FnOnce() -> Result<()>) -> Result<()> {
    run().context(name)?;
    println!("ok: {name}");
    Ok(())
}

fn accept_contact(juliet: &mut Profanity, romeo: &mut Profanity) -> Result<()> {
    juliet.type_line("/sub allow romeo@localhost")?;
    romeo.expect("Subscription received from juliet@localhost")?;
    romeo.expect("++ Juliet (")?;
    juliet.type_line("/sub request romeo@localhost")?;
    romeo.expect("Received authorization request from juliet@localhost")?;
    romeo.type_line("/sub allow juliet@localhost")?;
    juliet.expect("Subscription received from romeo@localhost")?;
    juliet.expect("++ romeo@localhost (")?;
    romeo.expect_received(&[r#"subscription="both""#])?;
    romeo.type_line("/roster")?;
    romeo.expect("juliet@localhost (Juliet) - both")
}

fn leave(romeo: &mut Profanity, juliet: &mut Profanity) -> Result<()> {
    juliet.type_line("/win 1")?;
    juliet.expect("Profanity. Type /help")?;
    let departures = juliet.count("-- romeo@localhost")?;
    romeo.type_line("/disconnect")?;
    romeo.expect("[offline]")?;
    juliet.expect_more("-- romeo@localhost", departures)
}

fn reconnect(romeo: &mut Profanity, juliet: &mut Profanity) -> Result<()> {
    let arrivals = juliet.count("++ romeo@localhost")?;
    let seen = romeo.count("++ Juliet")?;
    romeo.log_in(ROMEO_PASSWORD)?;
    juliet.expect_more("++ romeo@localhost", arrivals)?;
    romeo.expect_more("++ Juliet", seen)
}

fn deliver_offline_message(romeo: &mut Profanity, juliet: &mut Profanity) -> Result<()> {
    // On disconnect, profanity closes every window except the first.
    leave(romeo, juliet)?;
    juliet.type_line("/msg romeo@localhost Good night, good night!")?;
    juliet.expect("me: Good night, good night!")?;
    // The reply to this ping proves that the server has processed the preceding message.
    juliet.type_line("/ping localhost")?;
    juliet.expect_reply(&["urn:xmpp:ping", r#"to="localhost""#])?;
    romeo.log_in(ROMEO_PASSWORD)?;
    romeo.expect("<< chat message: Juliet")?;
    romeo.type_line("/win 2")?;
    romeo.expect(": Good night, good night!")?;
    romeo.expect_received(&[
        "<message",
        "Good night, good night!",
        r#"xmlns="urn:xmpp:delay""#,
        "stamp=",
    ])
}

fn change_password(juliet: &mut Profanity) -> Result<()> {
    let new_password = format!("new {JULIET_PASSWORD}");
    juliet.type_line("/win 1")?;
    juliet.type_line("/changepassword")?;
    juliet.fill_prompt("Enter password:", &new_password)?;
    juliet.fill_prompt("Confirm password:", &new_password)?;
    juliet.expect("Password successfully changed.")?;
    juliet.type_line("/disconnect")?;
    juliet.expect("[offline]")?;
    juliet.expect_login_rejected(JULIET_PASSWORD)?;
    juliet.log_in(&new_password)
}

/// A profanity instance with its own terminal and data directory.
struct Profanity {
    terminal: Terminal,
    /// The `/connect` command line for this user.
    connect: String,
    security: TlsMode,
    files: TempDir,
}

impl Profanity {
    fn start(server: &TestServer, name: &str) -> Result<Self> {
        let files = tempfile::Builder::new().prefix("profanity.").tempdir()?;
        let configuration = files.path().join("profanity");
        fs::create_dir(&configuration)?;
        fs::write(configuration.join("profrc"), "[ui]\nsplash=false\n")?;
        // OpenSSL reads the trusted certificates from SSL_CERT_FILE.
        let certificate = server.certificate()?;
        let environment = [
            ("XDG_CONFIG_HOME", files.path()),
            ("XDG_DATA_HOME", files.path()),
            ("SSL_CERT_FILE", certificate.as_path()),
        ];
        let terminal = Terminal::open(files.path(), "profanity --log DEBUG", &environment)?;
        let tls = match server.tls_mode {
            TlsMode::StartTls => "force",
            // Profanity's name for direct TLS.
            TlsMode::DirectTls => "legacy",
            TlsMode::Plaintext => "disable",
        };
        let address = server.address();
        let target = format!("server {} port {} tls {tls}", address.ip(), address.port());
        let connect = format!("/connect {name}@localhost {target}");
        let mut profanity = Self {
            terminal,
            connect,
            security: server.tls_mode,
            files,
        };
        profanity.expect("Debug mode enabled")?;
        profanity.type_line("/roster hide")?;
        Ok(profanity)
    }

    /// Logs in and asserts that the client used SCRAM and the expected TLS mode.
    fn log_in(&mut self, password: &str) -> Result<()> {
        let before = self.count("logged in successfully")?;
        self.type_line(&self.connect.clone())?;
        self.fill_prompt("Enter password:", password)?;
        self.expect_more("logged in successfully", before)?;
        self.expect("[TLS]")?;
        let log = self.log();
        let started_tls = log.contains("SENT: <starttls");
        ensure!(
            started_tls == (self.security == TlsMode::StartTls),
            "connected with the wrong TLS mode"
        );
        let auth = log
            .lines()
            .rfind(|line| line.contains("SENT: <auth"))
            .context("no authentication was logged")?;
        ensure!(auth.contains("SCRAM-"), "expected SCRAM authentication: {auth}");
        Ok(())
    }

    /// Tries a wrong password. Asserts that profanity reports a failed login, not a failed connection.
    fn expect_login_rejected(&mut self, password: &str) -> Result<()> {
        let before = self.count("Login failed.")?;
        self.type_line(&self.connect.clone())?;
        self.fill_prompt("Enter password:", password)?;
        self.expect_more("Login failed.", before)?;
        self.expect_received(&["<failure", "<not-authorized"])
    }

    /// Quits profanity and waits until it has written its files.
    fn quit(mut self) -> Result<()> {
        self.type_line("/quit")?;
        self.terminal.wait_for_exit()
    }

    fn fill_prompt(&mut self, prompt: &str, response: &str) -> Result<()> {
        self.expect(prompt)?;
        self.type_line(response)
    }

    /// Waits until profanity logs an incoming stanza that contains all of `texts`.
    fn expect_received(&mut self, texts: &[&str]) -> Result<()> {
        let log = self.log_file();
        self.terminal.wait_until(&format!("a stanza with {texts:?}"), |_| {
            let log = fs::read_to_string(&log).unwrap_or_default();
            find_stanza(&log, "RECV: ", texts).is_some()
        })
    }

    /// Waits for the reply to an outgoing stanza that contains all of `texts`. A message reflected by a room counts as
    /// a reply.
    ///
    /// Checking the screen is not enough, because profanity displays a message or "Room unlocked." before sending
    /// anything.
    fn expect_reply(&mut self, texts: &[&str]) -> Result<()> {
        let log = self.log_file();
        self.terminal.wait_until(&format!("the reply to {texts:?}"), |_| {
            let log = fs::read_to_string(&log).unwrap_or_default();
            find_stanza(&log, "SENT: ", texts)
                .and_then(|sent| sent.split_once(" id=\"")?.1.split_once('"'))
                .is_some_and(|(id, _)| find_stanza(&log, "RECV: ", &[&format!(" id=\"{id}\"")]).is_some())
        })
    }

    fn log_file(&self) -> PathBuf {
        self.files.path().join("profanity/logs/profanity.log")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    fn type_line(&mut self, line: &str) -> Result<()> {
        self.terminal.type_line(line)
    }

    fn expect(&mut self, text: &str) -> Result<()> {
        self.terminal.expect(text).with_context(|| self.log_tail())
    }

    fn count(&mut self, text: &str) -> Result<usize> {
        self.terminal.count(text)
    }

    fn expect_more(&mut self, text: &str, before: usize) -> Result<()> {
        self.terminal.expect_more(text, before).with_context(|| self.log_tail())
    }

    /// Returns the last log lines as error context, since the screen shows only one window and no stanzas.
    fn log_tail(&self) -> String {
        const LINES: usize = 30;
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(LINES)..].join("\n");
        format!("end of profanity's log:\n{end}")
    }
}

/// Returns the last log line that contains `direction` (`SENT: ` or `RECV: `) and all of `texts`.
fn find_stanza<'a>(log: &'a str, direction: &str, texts: &[&str]) -> Option<&'a str> {
    log.lines()
        .rfind(|line| line.contains(direction) && texts.iter().all(|text| line.contains(text)))
}
