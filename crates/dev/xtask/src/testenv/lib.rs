//! System resources for tests and benchmarks: loopback ports and external tools.
//!
//! This library does not depend on any server crate, so both `xtask` and every crate's tests can use it.

pub mod ports;
mod prerequisite;
pub mod programs;

pub use prerequisite::{HERMETIC_ENV, Prerequisite, SKIP_DIR_ENV};
