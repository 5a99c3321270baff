//! Operations on accounts and their data.

mod archive;
mod bulk;
mod change;
mod contacts;
mod count;
mod creation;
mod devices;
mod held;
mod jobs;
mod list;
mod offline;
mod profile;
mod record;
mod recovery;
mod registrations;
mod search;
mod vcard;

pub(crate) use self::jobs::jobs;
pub use self::{
    archive::*, bulk::*, change::*, contacts::*, count::*, creation::*, devices::*, held::*, list::*, offline::*,
    profile::*, record::*, registrations::*, search::*, vcard::*,
};
use crate::operation::prelude::*;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<AddAccount>();
    table.add::<ListAccounts>();
    table.add_with_command::<FindAccounts>();
    table.add_with_command::<ShowAccount>();
    table.add::<SetPassword>();
    table.add_with_command::<LockAccount>();
    table.add_with_command::<UnlockAccount>();
    table.add::<DeleteAccount>();
    table.add::<ChangeAccounts>();
    table.add_with_command::<ListDeletedAccounts>();
    table.add_with_command::<ReleaseAccountName>();
    table.add_with_command::<ListDevices>();
    table.add_with_command::<RevokeDevice>();
    table.add::<ShowArchive>();
    table.add::<SearchArchive>();
    table.add::<SetArchiveLimits>();
    table.add::<DeleteArchive>();
    table.add::<ListContacts>();
    table.add::<SetContact>();
    table.add::<RemoveContact>();
    table.add::<ListBlocked>();
    table.add::<BlockForAccount>();
    table.add::<UnblockForAccount>();
    table.add::<ListOfflineMessages>();
    table.add::<ReadOfflineMessage>();
    table.add::<DeleteOfflineMessages>();
    table.add::<ShowVcard>();
    table.add::<SetVcard>();
    table.add::<SetStrangerPolicy>();
    table.add_with_command::<ShowStrangers>();
    table.add_with_command::<ReadHeldMessages>();
    table.add_with_command::<ReleaseHeldMessages>();
    table.add_with_command::<DiscardHeldMessages>();
    table.add_with_command::<ListRegistrations>();
    table.add_with_command::<ApproveAccount>();
    table.add_with_command::<RejectAccount>();
    table.add_with_command::<LiftLimits>();
}

/// Builds the audit entry for an account change.
pub(crate) fn account_audit_entry(address: &str) -> Entry {
    Entry::new(address).with_log(|actor, operation, account| tracing::info!(target: "ops::accounts::change", %actor, %account, operation, "account changed"))
}
