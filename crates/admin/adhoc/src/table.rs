//! Declarations of all ad-hoc commands.

use std::pin::Pin;

use i18n::counted;
use ops::{
    Operation, OpsError, Permission,
    abuse::BlockAll,
    access::GrantRole,
    accounts::{
        AddAccount, CountAccounts, CountLockedAccounts, DeleteAccount, HeldInbox, ListAccounts, ListContacts,
        ListLockedAccounts, LockAccount, SetPassword, ShowAccount, UnlockAccount,
    },
    cluster::{DrainNode, RestartNode},
    groups::{AddMembers, RemoveMember},
    invitations::{CreateInvitation, InviteContact},
    properties::{SetProperty, UnsetProperty},
    rooms::{CreateRoom, DestroyRoom},
    sessions::{Announce, CloseSessions, FilterSessions},
};
use protocol::xep::{commands::Note, data_forms::Form};
use router::BoxFuture;

use super::{
    Caller, accounts, administrators, announcements, domains,
    fields::{accounts_form, per_account_report, submitted_accounts},
    greetings, groups, invitations, lists, online, properties, rooms, roster, shutdown, strangers,
};

pub(super) struct Command {
    /// XEP-0050 node that identifies the command.
    pub(super) node: &'static str,
    /// Name shown to users.
    pub(super) name: &'static str,
    /// Required permission, taken from the underlying operation.
    pub(super) permission: Permission,
    /// Number of forms to fill in.
    pub(super) steps: usize,
    handler: Handler,
}

enum Handler {
    /// Command-specific functions that build the next form and run the operation, given the forms submitted so far.
    Custom {
        form: fn(Caller, Vec<Form>) -> BoxFuture<Result<Form, OpsError>>,
        run: fn(Caller, Vec<Form>) -> BoxFuture<Result<Report, OpsError>>,
    },
    /// Prompts for a list of accounts, then calls `run` for each.
    EachAccount {
        instruction: &'static str,
        run: AccountAction,
    },
}

/// Runs an operation on one account and describes the result.
type AccountAction =
    for<'a> fn(&'a Caller, &'a str) -> Pin<Box<dyn Future<Output = Result<String, OpsError>> + Send + 'a>>;

impl Command {
    /// Returns the next form, given the submitted ones.
    pub(super) async fn form(&self, caller: Caller, forms: Vec<Form>) -> Result<Form, OpsError> {
        match self.handler {
            Handler::Custom { form, .. } => form(caller, forms).await,
            Handler::EachAccount { instruction, .. } => Ok(accounts_form(self.name, instruction)),
        }
    }

    /// Runs the command with all submitted forms.
    pub(super) async fn run(&self, caller: Caller, forms: Vec<Form>) -> Result<Report, OpsError> {
        let run = match self.handler {
            Handler::Custom { run, .. } => return run(caller, forms).await,
            Handler::EachAccount { run, .. } => run,
        };
        let mut results = Vec::new();
        for jid in submitted_accounts(&forms)? {
            let result = run(&caller, &jid).await;
            results.push((jid, result));
        }
        per_account_report(results)
    }
}

/// Result of a command.
#[derive(Default)]
pub(super) struct Report {
    pub(super) notes: Vec<Note>,
    pub(super) form: Option<Form>,
}

impl Report {
    /// Creates a report with a single informational note.
    pub(super) fn note(text: impl Into<String>) -> Self {
        Self {
            notes: vec![Note::info(text)],
            form: None,
        }
    }

    /// Creates a report with a result form and no notes.
    pub(super) fn form(form: Form) -> Self {
        Self {
            notes: Vec::new(),
            form: Some(form),
        }
    }
}

pub(super) fn find(node: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.node == node)
}

/// Node for "Get User Password" (XEP-0133 §4.6, retracted in version 1.3). Always rejected, because only password
/// hashes are stored.
pub(super) const GET_PASSWORD: &str = "http://jabber.org/protocol/admin#get-user-password";

/// Declares a command with its own handlers. `$operation` determines the required permission, `$steps` is the number of
/// forms, `$form` builds each form, and `$run` executes the command.
macro_rules! command {
    ($node:literal, $name:literal, $operation:ident, $steps:literal, $form:path, $run:path) => {
        Command {
            node: $node,
            name: $name,
            permission: $operation::PERMISSION,
            steps: $steps,
            handler: Handler::Custom {
                form: |caller, forms| Box::pin($form(caller, forms)),
                run: |caller, forms| Box::pin($run(caller, forms)),
            },
        }
    };
}

/// Declares a command that applies the same operation to each submitted account.
const fn each_account<O: Operation>(
    node: &'static str,
    name: &'static str,
    instruction: &'static str,
    run: AccountAction,
) -> Command {
    Command {
        node,
        name,
        permission: O::PERMISSION,
        steps: 1,
        handler: Handler::EachAccount { instruction, run },
    }
}

/// Stream error text sent to a session that is being closed.
const CLOSE_REASON: &str = "closed by an operator";

/// All commands: XEP-0133 in section order, then Openfire's group and room commands, XEP-0401, and Hearth's own.
#[rustfmt::skip]
pub(super) const COMMANDS: &[Command] = &[
    command!("http://jabber.org/protocol/admin#add-user", "Add a user", AddAccount, 1, accounts::add_form, accounts::add),
    each_account::<DeleteAccount>("http://jabber.org/protocol/admin#delete-user", "Delete users", "All their data will also be deleted. This cannot be undone.",
        |caller, jid| Box::pin(async move { caller.call(DeleteAccount { jid: jid.to_owned() }).await.map(|_| "deleted".to_owned()) })),
    each_account::<LockAccount>("http://jabber.org/protocol/admin#disable-user", "Lock users", "Closes their sessions and prevents them from logging in until unlocked.",
        |caller, jid| Box::pin(async move {
            let closed = caller.call(LockAccount { jid: jid.to_owned(), ..LockAccount::default() }).await?.closed_sessions;
            Ok(format!("locked, {}", counted(closed, "session closed", "sessions closed")))
        })),
    each_account::<UnlockAccount>("http://jabber.org/protocol/admin#reenable-user", "Unlock users", "Allows them to log in again.",
        |caller, jid| Box::pin(async move { caller.call(UnlockAccount { jid: jid.to_owned() }).await.map(|()| "unlocked".to_owned()) })),
    each_account::<CloseSessions>("http://jabber.org/protocol/admin#end-user-session", "End user sessions",
        "A full JID closes one session. A bare JID closes all of the user's sessions.",
        |caller, jid| Box::pin(async move {
            let closed = caller.call(CloseSessions { jid: jid.to_owned(), reason: CLOSE_REASON.to_owned() }).await?.closed_sessions;
            Ok(counted(closed, "session closed", "sessions closed"))
        })),
    command!("http://jabber.org/protocol/admin#change-user-password", "Change a user's password", SetPassword, 1, accounts::password_form, accounts::set_password),
    command!("http://jabber.org/protocol/admin#get-user-roster", "User roster", ListContacts, 1, roster::account_form, roster::show),
    command!("http://jabber.org/protocol/admin#get-user-lastlogin", "Last login times", ShowAccount, 1, lists::last_login_form, lists::last_login),
    command!("http://jabber.org/protocol/admin#user-stats", "User sessions", FilterSessions, 1, online::stats_form, online::stats),
    command!("http://jabber.org/protocol/admin#edit-blacklist", "Blocklist", BlockAll, 1, domains::blocklist_form, domains::set_blocked),
    command!("http://jabber.org/protocol/admin#edit-whitelist", "Allowed domains", SetProperty, 1, domains::allowlist_form, domains::set_allowed),
    command!("http://jabber.org/protocol/admin#get-registered-users-num", "Number of users", CountAccounts, 0, lists::no_form, lists::registered_count),
    command!("http://jabber.org/protocol/admin#get-disabled-users-num", "Number of locked users", CountLockedAccounts, 0, lists::no_form, lists::disabled_count),
    command!("http://jabber.org/protocol/admin#get-online-users-num", "Number of online users", FilterSessions, 0, lists::no_form, online::online_count),
    command!("http://jabber.org/protocol/admin#get-active-users-num", "Number of active users", FilterSessions, 0, lists::no_form, online::active_count),
    command!("http://jabber.org/protocol/admin#get-idle-users-num", "Number of idle users", FilterSessions, 0, lists::no_form, online::idle_count),
    command!("http://jabber.org/protocol/admin#get-registered-users-list", "Users", ListAccounts, 1, lists::limit_form, lists::list_registered),
    command!("http://jabber.org/protocol/admin#get-disabled-users-list", "Locked users", ListLockedAccounts, 1, lists::limit_form, lists::list_disabled),
    command!("http://jabber.org/protocol/admin#get-online-users-list", "Online users", FilterSessions, 1, lists::limit_form, online::list_online),
    command!("http://jabber.org/protocol/admin#get-active-users", "Active users", FilterSessions, 1, lists::limit_form, online::list_active),
    command!("http://jabber.org/protocol/admin#get-idle-users", "Idle users", FilterSessions, 1, lists::limit_form, online::list_idle),
    command!("http://jabber.org/protocol/admin#announce", "Send an announcement", Announce, 1, announcements::form, announcements::send),
    command!("http://jabber.org/protocol/admin#set-motd", "Set the message of the day", SetProperty, 1, greetings::new_motd_form, greetings::set_motd),
    command!("http://jabber.org/protocol/admin#edit-motd", "Change the message of the day", SetProperty, 1, greetings::edit_motd_form, greetings::set_motd),
    command!("http://jabber.org/protocol/admin#delete-motd", "Delete the message of the day", UnsetProperty, 0, lists::no_form, greetings::delete_motd),
    command!("http://jabber.org/protocol/admin#set-welcome", "Set the welcome message", SetProperty, 1, greetings::welcome_form, greetings::set_welcome),
    command!("http://jabber.org/protocol/admin#delete-welcome", "Delete the welcome message", UnsetProperty, 0, lists::no_form, greetings::delete_welcome),
    command!("http://jabber.org/protocol/admin#edit-admin", "Server owners", GrantRole, 1, administrators::edit_form, administrators::edit),
    command!("http://jabber.org/protocol/admin#restart", "Restart the server", RestartNode, 1, shutdown::restart_form, shutdown::restart),
    command!("http://jabber.org/protocol/admin#shutdown", "Stop the server", DrainNode, 1, shutdown::stop_form, shutdown::stop),
    command!("http://jabber.org/protocol/admin#add-group-members", "Add members to a group", AddMembers, 1, groups::add_form, groups::add),
    command!("http://jabber.org/protocol/admin#delete-group-members", "Remove members from a group", RemoveMember, 1, groups::remove_form, groups::remove),
    command!("http://jabber.org/protocol/admin#create-muc-room", "Create a chat room", CreateRoom, 1, rooms::create_form, rooms::create),
    command!("urn:xmpp:invite#invite", "Invite a contact", InviteContact, 0, lists::no_form, invitations::invite),
    command!("urn:xmpp:invite#create-account", "Invite a new user", CreateInvitation, 1, invitations::create_form, invitations::create),
    command!("urn:hearth:commands#strangers", "Messages from strangers", HeldInbox, 1, strangers::policy_form, strangers::set_policy),
    command!("urn:hearth:commands#held", "Held messages", HeldInbox, 2, strangers::held_form, strangers::apply_action),
    command!("urn:hearth:commands#delete-room", "Delete a chat room", DestroyRoom, 1, rooms::delete_form, rooms::delete),
    command!("urn:hearth:commands#set-property", "Set a property", SetProperty, 2, properties::next_form, properties::set),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_unique_and_exclude_get_password() {
        for (position, command) in COMMANDS.iter().enumerate() {
            let last = COMMANDS.iter().rposition(|other| other.node == command.node);
            assert_eq!(last, Some(position), "{}", command.node);
        }
        assert!(find(GET_PASSWORD).is_none());
    }
}
