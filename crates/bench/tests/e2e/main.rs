//! Runs each benchmark at a small size and checks its report.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod account_sources;
mod archive;
mod cluster;
mod compare;
mod console;
mod integrations;
mod services;
mod sleep;
mod smoke;
mod support;
