//! Test harness that runs the binary in a temporary directory and kills any remaining servers when the test ends.

use std::{
    fs::File,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use storage::{Options, Storage};
use tempfile::TempDir;

/// Servers are killed after this long, so that a hung or killed test cannot leak them.
const MAX_SECONDS: &str = "120";

/// Temporary working directory of a test.
pub(crate) struct Home {
    directory: TempDir,
}

/// Exit status and output of a command.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) status: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// A running server.
pub(crate) struct Server<'a> {
    home: &'a Home,
    child: Child,
    pub(crate) startup_message: String,
    pub(crate) ready: Value,
}

impl Home {
    pub(crate) fn new() -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
        }
    }

    /// Creates a directory with an initialized but empty database, as if the server had run once.
    pub(crate) fn with_database() -> Self {
        let home = Self::new();
        std::fs::create_dir(home.path("data")).unwrap();
        create_database(&format!("sqlite:{}", home.path("data/hearth.db").display()));
        home
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        // With the default iterations, password hashing would take most of the tests' time.
        let fast_hashing = ("HEARTH_PROPERTIES__SASL__SCRAM_ITERATIONS", "4096");
        let short_passwords = ("HEARTH_PROPERTIES__PASSWORDS__MIN_LENGTH", "1");
        command
            .current_dir(self.directory.path())
            .env_clear()
            .envs([fast_hashing, short_passwords]);
        command
    }

    /// Runs a `hearth` command to completion.
    pub(crate) fn hearth(&self, arguments: &[&str]) -> Outcome {
        self.hearth_with(arguments, &[], "")
    }

    pub(crate) fn hearth_with(&self, arguments: &[&str], environment: &[(&str, &str)], input: &str) -> Outcome {
        let mut command = self.command(env!("CARGO_BIN_EXE_hearth"));
        command.args(arguments).envs(environment.iter().copied());
        run_to_completion(&mut command, input)
    }

    /// Adds an account with the password `secret`.
    pub(crate) fn add_account(&self, jid: &str) {
        let add = ["account", "add", jid, "--password-stdin"];
        self.hearth_with(&add, &[], "secret\n").done();
    }

    /// Runs a command line in a shell.
    pub(crate) fn shell(&self, line: &str, input: &str) -> Outcome {
        run_to_completion(self.command("/bin/sh").args(["-c", line]), input)
    }

    /// Starts a server on free ports and waits until it is ready.
    pub(crate) fn start(&self, arguments: &[&str]) -> Server<'_> {
        self.start_on(["127.0.0.1:0"; 3], arguments)
    }

    pub(crate) fn start_with(&self, environment: &[(&str, &str)]) -> Server<'_> {
        self.spawn(["127.0.0.1:0"; 3], &[], environment)
    }

    /// Starts a server on the given STARTTLS, direct TLS and admin socket addresses.
    pub(crate) fn start_on(&self, addresses: [&str; 3], arguments: &[&str]) -> Server<'_> {
        self.spawn(addresses, arguments, &[])
    }

    fn spawn(&self, addresses: [&str; 3], arguments: &[&str], environment: &[(&str, &str)]) -> Server<'_> {
        let mut command = self.command("timeout");
        command.args([
            "--foreground",
            "-s",
            "KILL",
            MAX_SECONDS,
            env!("CARGO_BIN_EXE_hearth"),
            "run",
        ]);
        for flag in [
            "--s2s-listen",
            "--s2s-tls-listen",
            "--components-listen",
            "--http-listen",
            "--http-tls-listen",
            "--admin-tls-listen",
        ] {
            command.args([flag, "127.0.0.1:0"]);
        }
        for (flag, address) in ["--c2s-listen", "--c2s-tls-listen", "--admin-listen"]
            .iter()
            .zip(addresses)
        {
            command.args([flag, address]);
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        command
            .args(["--ready-file", "ready.json"])
            .args(arguments)
            .envs(environment.iter().copied());
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(log)
            .stdin(Stdio::null())
            .spawn()
            .unwrap();

        // The banner is printed once the server is ready. It ends at the certificate line, unless there are no accounts
        // yet.
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut startup_message = String::new();
        while !startup_message.contains("\n  certificate ") {
            let Some(line) = lines.next() else {
                panic!("the server did not start: {}", self.read("log"))
            };
            startup_message.push_str(&(line.unwrap() + "\n"));
        }
        let ready = serde_json::from_str(&self.read("ready.json")).unwrap();
        let mut server = Server {
            home: self,
            child,
            startup_message,
            ready,
        };
        if server.has_no_accounts() {
            // Read on to the hint about adding an account.
            while !server.startup_message.contains(" account add ") {
                let line = lines.next().expect("the startup banner ended early").unwrap();
                server.startup_message.push_str(&(line + "\n"));
            }
        }
        std::mem::forget(lines);
        server
    }
}

/// Creates the database schema, which normally only the server does.
pub(crate) fn create_database(url: &str) {
    block_on(async {
        let storage = Storage::open(&Options::new(url)).await.unwrap();
        storage.close().await.unwrap();
    });
}

/// Runs a future to completion on a new runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(future)
}

fn run_to_completion(command: &mut Command, input: &str) -> Outcome {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Ignore broken pipes, since some commands never read their input.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    Outcome {
        status: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout).unwrap(),
        err: String::from_utf8(output.stderr).unwrap(),
    }
}

impl Outcome {
    /// Asserts that the command succeeded and returns its standard output.
    #[track_caller]
    pub(crate) fn done(self) -> String {
        assert_eq!(self.status, 0, "{self:?}");
        self.out
    }

    #[track_caller]
    pub(crate) fn json(self) -> Value {
        serde_json::from_str(&self.done()).unwrap()
    }

    /// Asserts the exit status and that standard error contains the given text.
    #[track_caller]
    pub(crate) fn failed(&self, status: i32, expected: &str) {
        assert_eq!(self.status, status, "{self:?}");
        assert!(self.err.contains(expected), "{self:?} does not contain {expected:?}");
    }
}

impl Server<'_> {
    fn has_no_accounts(&self) -> bool {
        let listed = self.home.hearth(&["account", "list", "--json"]).json();
        listed.as_array().unwrap().is_empty()
    }

    pub(crate) fn address(&self, listener: &str) -> SocketAddr {
        self.ready[listener][0].as_str().unwrap().parse().unwrap()
    }

    pub(crate) fn pid(&self) -> i32 {
        self.ready["pid"].as_i64().unwrap().try_into().unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid()), signal).unwrap();
    }

    /// Sends a GET request to the admin listener and returns the raw response.
    pub(crate) fn get(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.address("admin")).unwrap();
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        )
        .unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// Waits for the server to exit and returns its exit code.
    pub(crate) fn wait(mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }

    /// Stops the server with SIGTERM, like a service manager.
    pub(crate) fn stop(self) {
        self.signal(Signal::SIGTERM);
        let home = self.home;
        let status = self.wait();
        let log = home.read("log");
        assert_eq!(status, Some(0), "{log}");
        // tokio reports this when a database connection outlives the runtime that opened it.
        assert!(!log.contains("it is being shutdown"), "{log}");
    }
}

impl Drop for Server<'_> {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            let _ = kill(Pid::from_raw(self.pid()), Signal::SIGKILL);
            let _ = self.child.wait();
        }
    }
}
