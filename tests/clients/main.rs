//! Third-party clients, unmodified, against a real server: the same story with each, by STARTTLS and by direct TLS, and
//! a shorter one with libraries for web pages, by WebSocket and BOSH.
//!
//! Each client has its own script (`slixmpp/steps.py`, `xmppjs/steps.mjs`, `tokio_xmpp/main.rs`; profanity runs in a
//! terminal). A script names the step that fails. `README.md` in this directory lists what each client needs from a
//! server.

mod aioxmpp;
mod go_sendxmpp;
mod javascript;
mod openfire_api;
mod profanity;
mod slixmpp;
mod smack;
mod terminal;
mod test_server;
mod tokio_xmpp;
mod web_libraries;
mod xmppjs;
