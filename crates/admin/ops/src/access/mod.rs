//! Administrative access control: roles, two-factor authentication, API tokens and failed-login lockouts.

mod administrators;
mod console;
mod grants;
mod lockouts;
mod random_token;
pub mod recovery;
mod second_factors;
mod tokens;

pub use self::{
    administrators::*, console::*, grants::*, lockouts::*, random_token::Token, second_factors::*, tokens::*,
};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<GrantRole>();
    table.add_with_command::<RevokeRole>();
    table.add_with_command::<RemoveSecondFactor>();
    table.add_with_command::<ListAdministrators>();
    table.add_with_command::<ListGrants>();
    table.add::<CreateToken>();
    table.add_with_command::<ListTokens>();
    table.add_with_command::<RevokeToken>();
    table.add_with_command::<ListLockouts>();
    table.add_with_command::<ClearLockout>();
}
