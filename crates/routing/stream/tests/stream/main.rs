//! Integration tests for framing, timers, acks and queues.
#![allow(clippy::unwrap_used, missing_docs)]

mod header;
mod message_connection;
mod open_stream;
mod outbox;
mod stanza_queue;
