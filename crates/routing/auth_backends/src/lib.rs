//! Authentication backends, which connect Hearth to an organization's external user stores.
//!
//! A backend is the source of truth for its users: each one gets an account, along with their profile and groups.
//! Hearth never writes to a backend.
//!
//! Each host has an ordered chain of backends, one of which represents local accounts. An account belongs to one
//! backend, and a backend can only adopt accounts from backends later in the chain.
//!
//! - `interface` defines the [`AccountSource`] trait.
//! - `kinds` implements it for LDAP, SQL, HTTP, JWT and OpenID Connect, using `password_hash`, `json_client` and
//!   `issuer`.
//! - `backend` adds name mapping, concurrency limits and outage tracking to an implementation.
//! - `settings` stores the configuration, and `registry` holds each host's chain.
//! - `identity` decides which backend identity owns an account, and `relink` lets an owner change that.
//! - `logins` handles logins, and provisions recipients that have no account yet.
//! - `sso`, `confirmation` and `roles` handle single sign-on, periodic revalidation and role mapping.
//! - `sync`, `schedule` and `report` implement the periodic sync.
//! - `accounts`, `vcard` and `groups` write the results to the database.

mod account_source;
mod accounts;
mod comparison;
mod confirmation;
mod groups;
mod identity;
mod issuer;
mod json_client;
mod kinds;
mod logins;
mod password_hash;
mod redact;
mod registry;
mod relink;
mod report;
mod roles;
mod schedule;
mod settings;
mod sign_on;
mod source;
mod vcard;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use account_source::{AccountSource, Answer, Identity, Listing, Person, Profile, SourceError};
pub use kinds::{KINDS, Kind};
pub use redact::redact_urls;
pub use registry::Sources;
pub use report::{LeftOut, SourceReport};
pub use settings::{Settings, SourceConfig};
pub use sign_on::{Attempt, ProviderName, SignedOn};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&source::REQUESTS, &source::PASSWORDS, &logins::LOOKUPS];
