//! Integration tests over real loopback sockets.
#![allow(clippy::unwrap_used, missing_docs)]

mod certificates;
mod client_certificate;
mod descriptors;
mod handshake;
mod hostile;
mod io;
mod limits;
mod metric_values;
mod outgoing;
mod proxy;
mod revocation;
mod support;
