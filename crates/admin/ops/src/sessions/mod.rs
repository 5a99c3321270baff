//! Operations on live sessions: listing and closing, announcements, the stanza inspector, delivery traces and
//! failed connections.
//!
//! They reach the running server through the `SessionControl` trait in `control`.

mod announce;
mod control;
mod failures;
mod info;
mod inspect;
mod list;
mod traces;

pub use auth::{ClientTransport, ConnectionStage};

pub use self::{announce::*, control::*, failures::*, info::*, inspect::*, list::*, traces::*};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListSessions>();
    table.add_with_command::<CloseSessions>();
    table.add_with_command::<ListConnectionFailures>();
    table.add_with_command::<Announce>();
    table.add_with_command::<TraceMessages>();
}
