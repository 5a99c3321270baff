//! The reference workload: what a modern client does, in standard XMPP that any server understands.
//!
//! Every account has 20 contacts, three PEP nodes that its contacts follow with `+notify`, and five persistent rooms of
//! 20 (`population`). The `setup` step creates the PEP nodes, bookmarks and rooms. The `clients` then log in, and the
//! `driver` makes them reconnect and chat.
//!
//! An operation is complete only when its effects have reached every client: each client keeps a `view` of its contacts
//! and rooms, and the driver waits until no view is missing anything. A slow server therefore does the same work as a
//! fast one, and one that drops a stanza fails the run.

mod clients;
mod driver;
mod population;
mod setup;
mod stanzas;
mod tally;
mod view;

pub(crate) use driver::{Driver, Pace};
pub(crate) use population::{Contacts, Population};
pub(crate) use setup::set_up;
pub(crate) use tally::{Kind, Tally};
