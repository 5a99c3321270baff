//! Authentication backends, which connect Hearth to an organization's external user stores.
//!
//! A backend is the source of truth for its users: each one gets an account, along with their profile and groups.
//! Hearth never writes to a backend.
//!
//! Each host has an ordered chain of backends, one of which represents local accounts. An account is managed by one
//! backend at a time. A backend that has a user with the same name can *adopt* the account (become its managing
//! backend), but only from a backend later in the chain.
//! # Terminology
//!
//! - An account's *link* is the stored record that names its managing backend and caches that backend's data.
//! - An account is *bound* to an *identity*: one specific backend user, normally identified by a stable ID.
//! - To *deprovision* an account is to revoke its access, but keep its data, when the backend no longer accepts its
//!   user.
//! - A *claim* is always a JWT or OpenID Connect claim, and a *directory* is always an LDAP directory.
//! - *Source* is the former name for a backend. It remains in logs, metrics, the API and stored data for compatibility.
//!
//! # Modules
//!
//! - `interface` defines the [`AuthBackend`] trait.
//! - `kinds` implements it for LDAP, SQL, HTTP, JWT and OpenID Connect, using `password_hash`, `json_client` and
//!   `issuer`.
//! - `backend` adds name mapping, concurrency limits and outage tracking to an implementation.
//! - `settings` stores the configuration, and `registry` holds each host's chain.
//! - `identity` decides which backend user an account belongs to, and `relink` lets an administrator change that.
//! - `logins` handles logins, and creates accounts for backend users who receive a stanza before their first login.
//! - `sso`, `revalidation` and `roles` handle single sign-on, periodic revalidation and role mapping.
//! - `sync`, `schedule` and `report` implement the periodic sync.
//! - `accounts`, `vcard` and `groups` write the results to the database.

mod accounts;
mod backend;
mod groups;
mod identity;
mod interface;
mod issuer;
mod json_client;
mod kinds;
mod logins;
mod password_hash;
mod redact;
mod registry;
mod relink;
mod report;
mod revalidation;
mod roles;
mod schedule;
mod settings;
mod sso;
mod sync;
mod vcard;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use interface::{AuthBackend, BackendError, BackendUser, Identity, Listing, LookupResult, Profile};
pub use kinds::{KINDS, Kind};
pub use redact::redact_urls;
pub use registry::BackendRegistry;
pub use report::{SkippedEntry, SyncReport};
pub use settings::{BackendConfig, Settings};
pub use sso::{SsoAttempt, SsoLogin, SsoProviderInfo};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&backend::REQUESTS, &backend::PASSWORD_CHECKS, &logins::LOOKUPS];
