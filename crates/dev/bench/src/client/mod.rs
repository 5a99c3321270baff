//! The load generator: thousands of XMPP clients on one thread.
//!
//! It shares the machine with the server that it measures, so it must be cheap. Stanzas are rendered in advance where
//! possible, and received ones are parsed only where necessary.

mod dial;
mod fleet;
mod session;
mod sessions;
mod target;
mod tls;

pub use fleet::{Failures, Fleet, Traffic};
pub use session::Goal;
pub use sessions::Sessions;
pub(crate) use target::SOURCES;
pub use target::{Accounts, Security, Target};
