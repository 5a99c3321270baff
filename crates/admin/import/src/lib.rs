//! Migration from other XMPP servers, and account export.
//!
//! - `xep0227` reads and writes XEP-0227 documents.
//! - `openfire` reads Openfire databases and dumps.
//! - `records` defines the intermediate format for migrating a whole server.
//! - `server` has the operations that import those records.
//! - `accounts` has the operations that import and export individual accounts.
//! - `privacy_rule` decides which privacy list rules become blocklist entries.

pub mod accounts;
pub mod openfire;
mod privacy_rule;
pub mod records;
pub mod server;
pub mod xep0227;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl ops::OperationTable) {
    accounts::register_operations(table);
    server::register_operations(table);
}
