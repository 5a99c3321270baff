//! Drives interactive programs through tmux in control mode, which reports every screen update.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

/// Large enough that nothing wraps or scrolls away.
const COLUMNS: &str = "180";
const ROWS: &str = "100";
/// Timeout for tmux's replies, and for text that should appear on the screen.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Destroys the tmux session when our end of the pipe closes, so that it cannot outlive the test process.
const CONFIGURATION: &str = "set -g destroy-unattached on\nset -g escape-time 0\n";

/// A program in its own terminal.
pub(crate) struct Terminal {
    tmux: Child,
    commands: ChildStdin,
    notifications: Receiver<String>,
}

impl Terminal {
    /// Runs a shell command in a new terminal. The tmux socket and configuration go into `directory`.
    pub(crate) fn open(directory: &Path, program: &str, environment: &[(&str, &Path)]) -> Result<Self> {
        let configuration = directory.join("tmux.conf");
        std::fs::write(&configuration, CONFIGURATION)?;
        let mut tmux = Command::new("tmux")
            .arg("-C")
            .arg("-S")
            .arg(directory.join("socket"))
            .arg("-f")
            .arg(configuration)
            .args(["new-session", "-x", COLUMNS, "-y", ROWS, program])
            .envs(environment.iter().copied())
            .env("LC_ALL", "C.UTF-8")
            .env_remove("TMUX")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("failed to start tmux; run `cargo xtask test --full` to install it")?;
        let commands = tmux.stdin.take().expect("standard input is piped");
        let output = tmux.stdout.take().expect("standard output is piped");
        let (sender, notifications) = channel();
        std::thread::spawn(move || {
            let lines = BufReader::new(output).lines().map_while(Result::ok);
            lines.map_while(|line| sender.send(line).ok()).for_each(drop);
        });
        let mut terminal = Self {
            tmux,
            commands,
            notifications,
        };
        // Consume the reply to `new-session`.
        terminal.read_reply()?;
        Ok(terminal)
    }

    /// Types `line` and presses Enter.
    pub(crate) fn type_line(&mut self, line: &str) -> Result<()> {
        ensure!(!line.contains('\''), "a line must not contain single quotes: {line:?}");
        self.command(&format!("send-keys -l -- '{line}'"))?;
        self.command("send-keys Enter")?;
        Ok(())
    }

    /// Waits until `text` appears on the screen.
    pub(crate) fn expect(&mut self, text: &str) -> Result<()> {
        self.expect_more(text, 0)
    }

    /// Counts the occurrences of `text` on the screen.
    pub(crate) fn count(&mut self, text: &str) -> Result<usize> {
        Ok(self.screen()?.matches(text).count())
    }

    /// Waits until `text` occurs on the screen more than `before` times.
    pub(crate) fn expect_more(&mut self, text: &str, before: usize) -> Result<()> {
        self.wait_until(&format!("{text:?}, more than {before} times"), |screen| {
            screen.matches(text).count() > before
        })
    }

    /// Waits until `condition` holds. It is evaluated after every screen update, and also periodically in case it
    /// depends on state outside the terminal.
    pub(crate) fn wait_until(&mut self, what: &str, condition: impl Fn(&str) -> bool) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let screen = self.screen()?;
            if condition(&screen) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "timed out waiting for {what}; screen contents:\n{screen}"
            );
            self.wait_for_output()?;
        }
    }

    /// Waits for the program to exit, which also closes the terminal.
    pub(crate) fn wait_for_exit(&self) -> Result<()> {
        loop {
            match self.notifications.recv_timeout(TIMEOUT) {
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => bail!("the program in the terminal did not exit"),
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
    }

    /// Returns the screen contents without blank lines.
    fn screen(&mut self) -> Result<String> {
        let screen = self.command("capture-pane -p")?;
        let lines: Vec<&str> = screen.lines().filter(|line| !line.trim().is_empty()).collect();
        Ok(lines.join("\n"))
    }

    fn wait_for_output(&self) -> Result<()> {
        const CHECK_INTERVAL: Duration = Duration::from_millis(200);
        loop {
            match self.notifications.recv_timeout(CHECK_INTERVAL) {
                Ok(notice) if notice.starts_with("%output") => return Ok(()),
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => return Ok(()),
                Err(RecvTimeoutError::Disconnected) => bail!("the program in the terminal exited"),
            }
        }
    }

    fn command(&mut self, command: &str) -> Result<String> {
        writeln!(self.commands, "{command}").context("failed to write to tmux")?;
        self.read_reply().with_context(|| format!("tmux command {command}"))
    }

    /// Reads the next tmux reply, which is delimited by `%begin` and `%end`.
    fn read_reply(&mut self) -> Result<String> {
        let mut lines = Vec::new();
        let mut in_reply = false;
        loop {
            let line = self.notifications.recv_timeout(TIMEOUT).context("no reply from tmux")?;
            match line.split(' ').next() {
                Some("%begin") => in_reply = true,
                Some("%end") => return Ok(lines.join("\n")),
                Some("%error") => bail!("{}", lines.join("\n")),
                _ if in_reply => lines.push(line),
                _ => {}
            }
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.commands.write_all(b"kill-server\n");
        let _ = self.tmux.kill();
        let _ = self.tmux.wait();
    }
}
