//! A single-threaded event loop, shared by the relay and the load generator.
//!
//! In each round, the [`EventLoop`] polls for events, reads from every ready socket, passes each stanza to the handler, and
//! finally writes once to every socket with pending output. There are no tasks, channels or locks.

mod frames;
mod hub;
mod reader;
mod scratch;
pub mod tls;
mod writer;

pub use frames::Side;
pub use hub::{EventLoop, Handler, NextAction};
pub use writer::Writers;
