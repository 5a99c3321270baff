//! Startup configuration: the keys that a node needs before it can open its database. Everything else is a property
//! (see `base::settings`).
//!
//! - `keys` declares the keys, and `sections` holds their typed values and defaults.
//! - `layers` merges the values from `file`, `environment` and `flags`, reporting errors through `problem`.
//! - `subsystem_options` derives subsystem options from the result.
//! - `data_dir` manages the data directory and its lock.
//! - `sample` and `show` implement the `hearth config` subcommands.

mod aliases;
mod data_dir;
mod environment;
mod field;
mod file;
mod flags;
mod keys;
mod layers;
mod ports;
mod problem;
mod sample;
mod sections;
mod show;
mod subsystem_options;
#[cfg(test)]
mod tests;
mod warnings;

use std::path::{Path, PathBuf};

pub use data_dir::{DataDir, DataDirError, DataDirLock};
pub use environment::CONFIG_VARIABLE;
pub use file::{DEFAULT_FILE, SYSTEM_FILE, is_toml};
pub(crate) use flags::flag_name;
pub use flags::{add_flags, flag_values};
pub use keys::mask_url;
pub use layers::{ConfigSources, Configuration, Origin, PinnedProperty, to_toml};
pub use ports::Ports;
use problem::ProblemKind;
pub use problem::{Problem, Problems};
pub use sample::sample;
pub use sections::*;
pub use show::{ConfigEntry, show};
pub use warnings::warnings;

/// Makes a path absolute for display, so that it is usable from any working directory.
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
