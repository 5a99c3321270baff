//! Tests for the link layer, using real sockets on the loopback interface.
#![allow(clippy::unwrap_used, missing_docs)]

mod calls;
mod death;
mod handshake;
mod proxy;
mod stream;
mod support;
mod unauthenticated;
