//! Database servers for a test run: one of each kind, shared by all tests.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The program that starts the servers: an example of the package `tests`. It prints their URLs, and stops them when
/// its standard input is closed.
const PROGRAM: &str = "examples/test_databases";

/// The running servers. They stop when this value is dropped or this process is killed.
pub(super) struct Databases {
    process: Option<Child>,
    urls: Vec<(String, OsString)>,
}

/// Starts the servers. If one does not start, the tests that need it fail and say why.
pub(super) fn start(built: &Path, environment: &[(String, OsString)]) -> Databases {
    let process = Command::new(built.join(PROGRAM))
        .envs(environment.iter().cloned())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn();
    let mut databases = Databases {
        process: None,
        urls: Vec::new(),
    };
    match process {
        Ok(mut process) => {
            let lines = process.stdout.take().map(BufReader::new);
            // It prints `NAME=URL` lines and then an empty one.
            let lines = lines.into_iter().flat_map(BufReader::lines).map_while(Result::ok);
            let settings = lines.take_while(|line| !line.is_empty());
            let pairs =
                settings.filter_map(|line| line.split_once('=').map(|(name, url)| (name.to_owned(), url.into())));
            databases.urls = pairs.collect();
            databases.process = Some(process);
        }
        Err(error) => println!("no databases: cannot start {PROGRAM}: {error}"),
    }
    databases
}

impl Databases {
    /// Environment variables for the tests.
    pub(super) fn urls(&self) -> Vec<(String, OsString)> {
        self.urls.clone()
    }
}

impl Drop for Databases {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            drop(process.stdin.take());
            let _ = process.wait();
        }
    }
}
