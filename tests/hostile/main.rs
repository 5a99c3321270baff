//! Hostile clients: a checklist of attacks, item by item, over plain TCP, STARTTLS and direct TLS.
//!
//! Each row of a table is one action of a client in one phase of its stream, with the expected reaction. Meanwhile two
//! users chat, and must not lose a message. `fixture` describes what else is checked.

#![allow(clippy::unwrap_used, reason = "a failed step ends the test")]

mod bind_and_acks;
mod cycles;
mod files;
mod fixture;
mod floods;
mod large_data;
mod memory;
mod one_account;
mod other_servers;
mod peak_memory;
mod rooms;
mod sasl;
mod stanzas;
mod streams;
mod web_clients;
mod xml;
