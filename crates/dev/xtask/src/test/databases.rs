//! Database servers for a test run: one of each kind, shared by all tests.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// An example binary in the `tests` package that starts the servers, prints their URLs and stops them when its stdin
/// closes.
const LAUNCHER: &str = "examples/test_databases";

/// The running servers. They stop when this value is dropped or this process is killed.
pub(super) struct Databases {
    process: Option<Child>,
    urls: Vec<(String, OsString)>,
}

/// Starts the servers. A startup failure is not fatal here: the tests that need that server report it.
pub(super) fn start(build_dir: &Path, environment: &[(String, OsString)]) -> Databases {
    let process = Command::new(build_dir.join(LAUNCHER))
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
            // The launcher prints `NAME=URL` lines, terminated by an empty line.
            let lines = lines.into_iter().flat_map(BufReader::lines).map_while(Result::ok);
            let settings = lines.take_while(|line| !line.is_empty());
            let pairs =
                settings.filter_map(|line| line.split_once('=').map(|(name, url)| (name.to_owned(), url.into())));
            databases.urls = pairs.collect();
            databases.process = Some(process);
        }
        Err(error) => println!("databases unavailable: failed to start {LAUNCHER}: {error}"),
    }
    databases
}

impl Databases {
    /// Returns the database URLs as environment variables for the tests.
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
