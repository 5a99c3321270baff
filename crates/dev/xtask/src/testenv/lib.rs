//! What tests and benchmarks need from the host: loopback ports and external programs.
//!
//! This crate depends on no part of the server, so every crate's tests can use it, and so can `xtask`.

pub mod ports;
mod prerequisite;
pub mod programs;

pub use prerequisite::{HERMETIC_VARIABLE, Prerequisite, SKIPS_VARIABLE};
