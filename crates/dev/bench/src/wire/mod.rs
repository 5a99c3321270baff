//! Event loop for many connections on one thread, used by the relay and the load generator.
//!
//! One round of the [`Hub`] waits for events, reads from every ready socket, and passes each stanza to the handler. At
//! its end it writes once to every socket with new data. There are no tasks, channels or locks.

mod frames;
mod hub;
mod reader;
mod scratch;
pub mod tls;
mod writer;

pub use frames::Sender;
pub use hub::{Handler, Hub, Next};
pub use writer::Writers;
