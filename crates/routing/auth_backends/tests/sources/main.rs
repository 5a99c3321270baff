//! In-process authentication backend tests with real logins and a real database. Tests against real directories are in
//! `tests/servers`.
#![allow(clippy::unwrap_used)]

mod comparison;
mod device_passwords;
mod fake_directory;
mod fake_provider;
mod fake_source;
mod fake_web;
mod floods;
mod http;
mod identity;
mod ldap;
mod order;
mod outages;
mod relink;
mod revocation;
mod sign_on;
mod sql;
mod statements;
mod tokens;
mod world;
