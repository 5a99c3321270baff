//! Interoperability tests against real servers: federation with Prosody and a second Hearth (messages, presence and
//! rooms), LDAP directories, coturn, and imports from Openfire.
#![allow(clippy::unwrap_used, missing_docs)]

mod calls;
mod directory;
mod hearth;
mod hibernation;
mod occupants;
mod openfire;
mod prosody;
mod samba;
mod self_test;
mod slapd;
mod users;
