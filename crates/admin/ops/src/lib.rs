//! Operations for administrators. Each one is declared once, as a type that implements [`Operation`]. The console, the
//! REST API, the command line and ad-hoc commands all run it with [`Services::call`].
//!
//! `crates/admin/README.md` shows how to add one.
//!
//! | to find | look in |
//! |---|---|
//! | what an operation is; the check of its role, and its entry in the audit log | `operation/` |
//! | actors and their roles | `actor` |
//! | hosts and accounts by their addresses | `lookup` |
//! | the parts of the server that operations work on | `services` |
//! | the state of crates that declare their own operations | `subsystems` |
//! | errors; their sentences | `error`; `error_text` |
//! | the operations of one subject | the public module of this subject |

pub mod abuse;
pub mod access;
pub mod accounts;
pub mod audit;
pub mod branding;
pub mod certificates;
pub mod chat_page;
pub mod cluster;
pub mod compliance;
pub mod export;
pub mod federation;
pub mod files;
pub mod groups;
pub mod hosts;
pub mod integrations;
pub mod invitations;
pub mod lookup;
pub mod openfire_api;
pub mod properties;
pub mod pubsub;
pub mod rooms;
pub mod server;
pub mod sessions;
pub mod sources;

mod actor;
mod error;
mod error_text;
mod operation;
mod services;
mod subsystems;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;
use protocol::xep::Xep;

pub use actor::{Actor, Needs, Role};
pub use auth::admission::{Denial, EntryPoint, Grant, on_behalf_of};
pub use base::aliases;
pub use base::settings::{self, Effect};
pub use error::OpsError;
pub use operation::{
    Body, Call, Command, Download, JsonOperation, Method, Operation, PAGE_MAX, Page, Printout, Route, Success, Table,
    csv_line, cut_page, one_line, or_dash, parse_time, prelude, time, time_text, timestamp, yes_or_no,
};
pub use services::Services;
pub use storage::{
    COUNTED_ROWS_MAX, Health, Known, OriginKind, PoolUsage, QueueUsage, Shared, SharedListState, SlowStatement,
    StrangerPolicy, TableUsage,
};
pub use subsystems::{Subsystem, Subsystems};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&abuse::ENTRIES, &abuse::LISTS];

/// XEPs about operations.
pub const XEPS: &[Xep] = &[Xep(106, "1.1.1"), Xep(227, "1.1")];

/// Shows a table this crate's operations that have a route.
pub fn declare(table: &mut impl Table) {
    abuse::declare(table);
    access::declare(table);
    accounts::declare(table);
    audit::declare(table);
    cluster::declare(table);
    compliance::declare(table);
    federation::declare(table);
    files::declare(table);
    groups::declare(table);
    hosts::declare(table);
    integrations::declare(table);
    invitations::declare(table);
    properties::declare(table);
    pubsub::declare(table);
    rooms::declare(table);
    server::declare(table);
    sessions::declare(table);
    sources::declare(table);
}
