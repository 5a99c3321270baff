//! Migration from other servers, and account export.
//!
//! | to find | look in |
//! |---|---|
//! | reading and writing XEP-0227 documents | `xep0227/` |
//! | reading Openfire's databases and dumps | `openfire/` |
//! | the intermediate format for a whole server | `records` |
//! | operations that import a whole server | `server/` |
//! | operations that import and export accounts | `accounts/` |

pub mod accounts;
pub mod openfire;
pub mod records;
pub mod server;
pub mod xep0227;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

/// Adds the operations that have a REST route to `table`.
pub fn declare(table: &mut impl ops::Table) {
    accounts::declare(table);
    server::declare(table);
}
