//! The load generator: thousands of XMPP clients on one thread.
//!
//! The generator shares a machine with the server under test, so it has to be cheap. It pre-renders outgoing stanzas
//! where possible and parses incoming ones only as far as necessary.

mod dial;
mod fleet;
mod session;
mod sessions;
mod target;
mod tls;

pub use fleet::{Failures, Fleet, SessionHandler};
pub use session::{Goal, Resumption};
pub use sessions::Sessions;
pub(crate) use target::SOURCE_ADDRESSES;
pub use target::{Accounts, Security, Target};
