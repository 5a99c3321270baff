//! Administrative operations.
//!
//! Each operation is declared once, as a request type that implements [`Operation`]. The admin console, REST API, CLI
//! and ad-hoc commands all run it through [`Services::call`], which handles authorization and auditing.
//!
//! The public modules group the operations by subject. See `crates/admin/README.md` for how to add one.

pub mod abuse;
pub mod access;
pub mod accounts;
pub mod audit;
pub mod auth_backends;
pub mod branding;
pub mod certificates;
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
pub mod web_client;

mod actor;
mod error;
mod error_text;
mod operation;
mod services;
mod subsystems;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;
use protocol::xep::Xep;

pub use actor::{Actor, Permission, Role};
pub use auth::admission::{Denial, EntryPoint, Grant, charge_to_ip};
pub use base::aliases;
pub use base::settings::{self, Effect};
pub use error::OpsError;
pub use operation::{
    Body, Call, Command, Download, JsonOperation, MAX_PAGE_SIZE, Method, Operation, OperationTable, Page, Printout,
    Route, Success, csv_line, format_timestamp, one_line, or_dash, parse_time, prelude, time, timestamp, truncate_page,
    yes_or_no,
};
pub use services::Services;
pub use storage::{
    DatabaseServerStatus, Health, MAX_COUNTED_ROWS, OriginKind, PoolUsage, ProbeResult, QueueUsage, SharedListState,
    SlowStatement, StrangerPolicy, TableUsage,
};
pub use subsystems::{Subsystem, Subsystems};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&abuse::BLOCKLIST_ENTRIES, &abuse::SHARED_LISTS];

/// XEPs implemented by this crate.
pub const XEPS: &[Xep] = &[Xep(106, "1.1.1"), Xep(227, "1.1")];

/// Registers every operation in this crate that has a REST route.
pub fn declare(table: &mut impl OperationTable) {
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
    auth_backends::declare(table);
}
