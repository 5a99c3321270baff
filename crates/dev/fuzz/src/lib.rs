//! Fuzz targets: functions that give any bytes to the server's code, and panic if it breaks a rule. See `README.md`.
//!
//! | to find | look in |
//! |---|---|
//! | the targets, each with its input and its rules | `targets/` |
//! | a server with all features and services, and its clients | `server` |
//! | simulated time, and panics in other tasks | `runtime` |
//! | connections to the server | `socket` |
//! | inputs that are scripts, and their mutations | `script`, `mutator` |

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
    /// Its name, which is also that of its folder in `corpus/`.
    pub name: &'static str,
    /// Runs an input, and panics if a rule is broken. Returns whether the input got all the way, such as to a login and
    /// a delivered message.
    pub run: fn(&[u8]) -> bool,
    /// Whether inputs consist of lines, as the [`Mutator`] needs them.
    pub has_lines: bool,
}

/// All targets.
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

    /// Finds a target by its name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// The committed inputs, sorted by their paths.
    ///
    /// # Panics
    /// If they cannot be read.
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
