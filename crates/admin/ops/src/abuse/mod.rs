//! Anti-abuse operations: the server-wide blocklist, sender statistics and user reports.

mod blocklist;
mod reports;
mod senders;
mod shared_lists;

pub use self::{blocklist::*, reports::*, senders::*, shared_lists::*};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListBlocklist>();
    table.add_with_command::<Block>();
    table.add_with_command::<Exempt>();
    table.add_with_command::<RemoveFromBlocklist>();
    table.add_with_command::<CheckBlocklist>();
    table.add_with_command::<ListSharedBlocklists>();
    table.add_with_command::<FollowBlocklist>();
    table.add_with_command::<UnfollowBlocklist>();
    table.add_with_command::<ListSenders>();
    table.add_with_command::<ListReports>();
    table.add_with_command::<DismissReport>();
}
