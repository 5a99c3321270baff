//! Tests for caches, claims, events and RPC, using in-process clusters that share a database.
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
mod waiting;
