//! Operations on federation (s2s) and external components.

mod components;
mod connections;

pub use self::{components::*, connections::*};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListConnections>();
    table.add_with_command::<TestConnection>();
    table.add_with_command::<CloseConnections>();
    table.add::<BlockDomain>();
    table.add_with_command::<UnblockDomain>();
    table.add_with_command::<ListComponents>();
    table.add_with_command::<AddComponent>();
    table.add_with_command::<SetPrivileges>();
    table.add_with_command::<RemoveComponent>();
}
