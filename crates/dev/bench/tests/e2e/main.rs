//! Runs each benchmark at a small size and checks its report.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod archive;
mod cluster;
mod compare;
mod endurance;
mod instructions;
mod peers;
mod reference;
mod scale;
mod services;
mod smoke;
mod support;
