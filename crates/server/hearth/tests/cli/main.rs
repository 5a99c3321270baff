//! End-to-end tests for the `hearth` binary: commands, exit status, files, startup and shutdown.
//!
//! In test names, "online" means through a running server and "offline" means directly on the database.
#![allow(clippy::unwrap_used, missing_docs)]

mod account;
mod admin;
mod backup;
mod calls;
mod check;
mod cluster;
mod config;
mod database_encryption;
mod first_admin;
mod group;
mod home;
mod host;
mod import;
mod invite;
mod lifecycle;
mod metrics;
mod property;
mod provider_file;
mod reload;
mod room;
mod root;
mod short_names;
mod status;
mod stream;
