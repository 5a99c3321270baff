//! Interop tests that run unmodified third-party clients against a real server. Each client runs the same story over
//! STARTTLS and direct TLS; browser libraries run a shorter one over WebSocket and BOSH.
//!
//! Each client is driven by its own script (`slixmpp/steps.py`, `xmppjs/steps.mjs`, `tokio_xmpp/main.rs`; profanity
//! runs in a terminal), which reports the step that failed. `README.md` in this directory lists what each client
//! requires of a server.
#![allow(clippy::unwrap_used)]

mod aioxmpp;
mod go_sendxmpp;
mod java;
mod javascript;
mod legacy_smack;
mod legacy_strophe;
mod openfire_api;
mod profanity;
mod sendxmpp;
mod slixmpp;
mod smack;
mod terminal;
mod test_server;
mod tokio_xmpp;
mod web_libraries;
mod xmppjs;
