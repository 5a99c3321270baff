//! In-process authentication backend tests with real logins and a real database. Tests against real directories are in
//! `tests/servers`.
#![allow(clippy::unwrap_used)]

mod device_passwords;
mod fake_backend;
mod fake_directory;
mod fake_provider;
mod fake_web;
mod floods;
mod http;
mod identity;
mod ldap;
mod outages;
mod precedence;
mod relink;
mod revocation;
mod sql;
mod sso;
mod statements;
mod sync;
mod tokens;
mod world;
