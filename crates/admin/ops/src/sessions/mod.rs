//! Operations on live sessions.
//!
//! | to find | look in |
//! |---|---|
//! | the interface to the sessions of the running server | `control` |
//! | list and close sessions | `list` |
//! | data about a session | `info` |
//! | stanzas of a session | `inspect` |
//! | announcements | `announce` |
//! | the way of each message between two addresses | `traces` |

mod announce;
mod control;
mod info;
mod inspect;
mod list;
mod traces;

pub use self::{announce::*, control::*, info::*, inspect::*, list::*, traces::*};
use crate::Table;

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ListSessions>();
    table.add_with_command::<CloseSessions>();
    table.add_with_command::<Announce>();
    table.add_with_command::<TraceMessages>();
}
