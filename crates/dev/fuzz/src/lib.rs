//! Fuzz targets that feed arbitrary bytes to the server and panic if it violates an invariant. See `README.md`.
//!
//! - `targets`: the targets, each documenting its input format and invariants
//! - `server`: an in-process server with all features enabled, and its clients
//! - `runtime`: simulated time and detection of panics in spawned tasks
//! - `socket`: connections to the server
//! - `script`, `mutator`: the line-based input format and its custom mutator

mod mutator;
mod runtime;
mod script;
mod server;
mod socket;
mod targets;
mod xml;

use std::{
    fs,
    path::{Path, PathBuf},
};

pub use mutator::Mutator;

/// A fuzz target.
pub struct Target {
    /// The target's name, which is also its subdirectory in `corpus/`.
    pub name: &'static str,
    /// Runs one input and panics if an invariant is violated. Returns whether the input completed the happy path, such
    /// as logging in and delivering a message.
    pub run: fn(&[u8]) -> bool,
    /// Whether inputs are line-based and can therefore use the [`Mutator`].
    pub has_lines: bool,
}

/// Every available fuzz target.
pub const TARGETS: &[Target] = &[
    Target::of_lines("stanzas", targets::stanzas::run),
    Target::of_lines("bosh", targets::bosh::run),
    Target::of_lines("websocket", targets::websocket::run),
    Target::of_lines("dialback", targets::dialback::run),
    Target::of_lines("socks5", targets::socks5::run),
    Target::of_lines("import", targets::import::run),
    Target::of_lines("backup", targets::backup::run),
    Target::of_bytes("tokenizer", targets::parsers::tokenizer),
    Target::of_bytes("agreement", targets::parsers::agreement),
    Target::of_bytes("jid", targets::parsers::jid),
];

impl Target {
    const fn of_lines(name: &'static str, run: fn(&[u8]) -> bool) -> Self {
        Self {
            name,
            run,
            has_lines: true,
        }
    }

    const fn of_bytes(name: &'static str, run: fn(&[u8]) -> bool) -> Self {
        Self {
            name,
            run,
            has_lines: false,
        }
    }

    /// Looks up a target by name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// Reads the checked-in corpus, sorted by path.
    ///
    /// # Panics
    ///
    /// Panics if the corpus cannot be read.
    #[must_use]
    pub fn corpus(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(self.name);
        let read = |entry: std::io::Result<fs::DirEntry>| {
            let path = entry?.path();
            fs::read(&path).map(|input| (path, input))
        };
        let inputs = fs::read_dir(&folder).and_then(|entries| entries.map(read).collect());
        let mut inputs: Vec<_> = inputs.unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        inputs.sort();
        inputs
    }
}
