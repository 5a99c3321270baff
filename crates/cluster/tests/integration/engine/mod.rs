//! Tests with whole clusters in one process, on one database: caches, claims, events and RPC.
#![allow(clippy::unwrap_used, missing_docs)]

mod agreement;
mod caches;
mod calls;
mod claims;
mod copied_database;
mod events;
mod nodes;
mod registry;
mod switching;
