//! Login tests for every mechanism, with well-behaved and hostile clients, against a real in-memory database.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod admission;
mod authzid;
mod enumeration;
mod guessing;
mod locked;
mod login_cache;
mod login_names;
mod mechanisms;
mod offers;
mod office;
mod passwords;
mod reasons;
mod registration;
mod tokens;
mod upgrades;
mod world;
