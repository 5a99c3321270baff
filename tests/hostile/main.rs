//! Runs a numbered checklist of client attacks over plain TCP, STARTTLS and direct TLS.
//!
//! Each table row sends hostile input in one stream phase and states the expected response. Meanwhile, two other users
//! chat and must not lose any messages. See `fixture` for the remaining checks.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

mod bind_and_acks;
mod cycles;
mod federation;
mod files;
mod fixture;
mod floods;
mod large_data;
mod local_bursts;
mod memory;
mod one_account;
mod peak_memory;
mod rooms;
mod sasl;
mod stanzas;
mod streams;
mod web_clients;
mod xml;
