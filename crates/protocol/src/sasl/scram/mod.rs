//! SCRAM (RFC 5802, and RFC 7677 for SHA-256). The client proves that it knows the password, while the server stores
//! only derived keys.
//!
//! The server parses a [`ClientFirst`], looks up the account's [`Keys`], sends the [`ClientFirst::challenge`] and
//! verifies the response with [`Exchange::finish`]. This costs two HMACs and one hash, regardless of the iteration
//! count.

mod client;
mod hash;
mod keys;
mod message;
mod server;

pub use client::{Client, ClientError};
pub use hash::{Hash, Output};
pub use keys::{DerivedKeys, Keys};
pub use message::GS2_NONCE_MAX_BYTES;
pub use server::{ChannelContext, ClientFirst, Exchange};

#[cfg(test)]
mod tests;
