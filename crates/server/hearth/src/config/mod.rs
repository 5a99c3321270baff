//! The configuration: settings that the server needs before it can read its database. All other settings are system
//! properties (see the module `base::settings`).
//!
//! | to find | look in |
//! |---|---|
//! | all keys; their fields and defaults | `keys`; `sections` |
//! | sources of values, and their priority | `layers`, with `file`, `environment`, `flags` |
//! | the data directory and its lock | `data_dir` |
//! | database, key and properties of a configuration | `parts` |
//! | error messages | `problem` |
//! | `hearth config sample`, `hearth config show` | `sample`, `show` |

mod aliases;
mod data_dir;
mod environment;
mod field;
mod file;
mod flags;
mod keys;
mod layers;
mod parts;
mod ports;
mod problem;
mod sample;
mod sections;
mod show;
#[cfg(test)]
mod tests;
mod warnings;

use std::path::{Path, PathBuf};

pub use data_dir::{DataDir, DataDirError, DataDirLock};
pub use environment::CONFIG_VARIABLE;
pub use file::{DEFAULT_FILE, SYSTEM_FILE, is_toml};
pub(crate) use flags::flag_of;
pub use flags::{add_flags, flags_of};
pub use keys::mask_url;
pub use layers::{Configuration, Origin, Pin, Sources, to_toml};
pub use ports::Ports;
use problem::ProblemKind;
pub use problem::{Problem, Problems};
pub use sample::sample;
pub use sections::*;
pub use show::{ShownKey, show};
pub use warnings::warnings;

/// Absolute form of a path, for messages: users may need it in another directory.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
