//! Hearth and other servers: another Hearth with its own domain, and Prosody. People on both sides talk, see each
//! other's presence, and meet in a chat room. Also LDAP directories with accounts, coturn for calls, and
//! the move from Openfire.
#![allow(clippy::unwrap_used, missing_docs)]

mod calls;
mod directory;
mod hearth;
mod occupants;
mod openfire;
mod people;
mod prosody;
mod samba;
mod self_test;
mod slapd;
mod sleeping;
