//! The reference workload: what a modern client does, in standard XMPP that any server understands.
//!
//! Every account has 20 contacts, three PEP nodes that its contacts follow with `+notify`, and five persistent rooms of
//! 20 (`population`). The `setup` step creates the PEP nodes, bookmarks and rooms. The `clients` then log in, and the
//! `driver` makes them reconnect and chat.
//!
//! An operation is complete only when its effects have reached every client: each client keeps a `view` of its contacts
//! and rooms, and the driver waits until no view is missing anything. A slow server therefore does the same work as a
//! fast one, and one that drops a stanza fails the run.
//!
//! For runs with faults, a `swarm` takes the driver's place, and a `ledger` checks that no message is lost.

mod clients;
mod driver;
mod ledger;
mod population;
mod setup;
mod stanzas;
mod swarm;
mod tally;
mod view;

pub(crate) use driver::{Driver, Pace, Watchdog};
pub(crate) use ledger::{Event, Ledger};
pub(crate) use population::{Contacts, Population};
pub(crate) use setup::set_up;
pub(crate) use swarm::{Status, Swarm};
pub(crate) use tally::{Kind, Tally};
