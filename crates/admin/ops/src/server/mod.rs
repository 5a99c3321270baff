//! Operations on the running server: status, logs, scheduled jobs, warnings, self-test, database and email.

mod clock;
mod database;
mod finding;
mod jobs;
mod logs;
mod mail;
mod merged_logs;
mod self_test;
mod state;
mod warning_mails;
mod warning_messages;
mod warnings;

pub use self::{
    clock::*, database::*, finding::Finding, jobs::*, logs::*, mail::*, merged_logs::*, self_test::*, state::*,
    warnings::*,
};
use crate::OperationTable;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<ShowServer>();
    table.add::<ListLogLines>();
    table.add_with_command::<ListJobs>();
    table.add_with_command::<ShowClock>();
    table.add_with_command::<ConfirmClock>();
    table.add_with_command::<ListWarnings>();
    table.add_with_command::<RerunChecks>();
    table.add::<DismissWarning>();
    table.add::<RestoreWarning>();
    table.add_with_command::<RunSelfTest>();
    table.add_with_command::<ReadSelfTest>();
    table.add_with_command::<TestMail>();
}
