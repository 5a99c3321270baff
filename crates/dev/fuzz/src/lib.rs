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
    pub is_line_based: bool,
}

/// Every available fuzz target.
pub const TARGETS: &[Target] = &[
    Target::line_based("stanzas", targets::stanzas::run),
    Target::line_based("bosh", targets::bosh::run),
    Target::line_based("websocket", targets::websocket::run),
    Target::line_based("dialback", targets::dialback::run),
    Target::line_based("socks5", targets::socks5::run),
    Target::line_based("import", targets::import::run),
    Target::line_based("backup", targets::backup::run),
    Target::raw("tokenizer", targets::parsers::tokenizer),
    Target::raw("agreement", targets::parsers::agreement),
    Target::raw("jid", targets::parsers::jid),
];

impl Target {
    const fn line_based(name: &'static str, run: fn(&[u8]) -> bool) -> Self {
        Self {
            name,
            run,
            is_line_based: true,
        }
    }

    const fn raw(name: &'static str, run: fn(&[u8]) -> bool) -> Self {
        Self {
            name,
            run,
            is_line_based: false,
        }
    }

    /// Looks up a target by name.
    #[must_use]
    pub fn by_name(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// Reads the checked-in corpus, sorted by path.
    ///
    /// # Panics
    ///
    /// Panics if the corpus cannot be read.
    #[must_use]
    pub fn corpus(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(self.name);
        let read = |entry: std::io::Result<fs::DirEntry>| {
            let path = entry?.path();
            fs::read(&path).map(|input| (path, input))
        };
        let inputs = fs::read_dir(&directory).and_then(|entries| entries.map(read).collect());
        let mut inputs: Vec<_> = inputs.unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
        inputs.sort();
        inputs
    }
}
