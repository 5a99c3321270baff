//! Room permissions (XEP-0045 §5). Most are defined by a rule table; role and affiliation changes have dedicated
//! checks.

use protocol::{
    Condition, StanzaError,
    xep::muc::{Affiliation, Role},
};

use crate::config::Config;

/// An action that requires permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permission {
    Speak,
    /// Send messages faster than slow mode allows.
    BypassSlowMode,
    ChangeSubject,
    SendPrivateMessages,
    Invite,
    ChangeNickname,
    /// Include a status message in broadcast presence.
    ShowStatus,
    RequestVoice,
    /// Send IQs to other occupants.
    QueryOccupants,
    ListOccupants,
    SeeRealJids,
    ReadArchive,
    /// Receive the room's messages without being in it.
    ReadWhileAbsent,
    /// Retract other users' messages.
    ModerateMessages,
    /// Retrieve the moderator, participant and visitor lists.
    ReadRoles,
    /// Retrieve the member, admin and owner lists.
    ReadMembers,
    ReadBans,
    JoinFullRoom,
    Register,
    Configure,
}

/// A user's role and affiliation. Non-occupants have the role `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Privileges {
    pub(crate) role: Role,
    pub(crate) affiliation: Affiliation,
}

/// Grants `permission` to users with at least this role and affiliation, provided that `applies` returns true.
struct Rule {
    permission: Permission,
    role: Role,
    affiliation: Affiliation,
    applies: fn(&Config, Role) -> bool,
}

const fn rule(
    permission: Permission,
    role: Role,
    affiliation: Affiliation,
    applies: fn(&Config, Role) -> bool,
) -> Rule {
    Rule {
        permission,
        role,
        affiliation,
        applies,
    }
}

fn always(_: &Config, _: Role) -> bool {
    true
}

/// A permission is granted if any rule matches. Banned users match none, because `Outcast` ranks below `None`.
const RULES: &[Rule] = {
    use Affiliation::{Admin, Member, Owner};
    use Permission::*;
    use Role::{Moderator, Participant, Visitor};
    // As a minimum affiliation, `None` matches all users who are not banned.
    const ANYONE: Affiliation = Affiliation::None;
    // As a minimum role, `None` matches users whether or not they are in the room.
    const ANY_ROLE: Role = Role::None;
    &[
        rule(Speak, Participant, ANYONE, always),
        rule(BypassSlowMode, Visitor, Admin, always),
        rule(ChangeSubject, Moderator, ANYONE, always),
        rule(ChangeSubject, Participant, ANYONE, |room, _| {
            room.participants_may_change_subject
        }),
        rule(SendPrivateMessages, Visitor, ANYONE, |room, role| {
            room.private_messages_from.includes(role)
        }),
        rule(Invite, Visitor, ANYONE, |room, _| !room.is_members_only),
        rule(Invite, Visitor, Member, |room, _| room.members_may_invite),
        rule(Invite, Visitor, Admin, always),
        rule(ChangeNickname, Participant, ANYONE, |room, _| {
            room.allows_nickname_changes
        }),
        rule(ChangeNickname, Visitor, ANYONE, |room, _| {
            room.allows_nickname_changes && room.visitors_may_change_nickname
        }),
        rule(ShowStatus, Participant, ANYONE, always),
        rule(ShowStatus, Visitor, ANYONE, |room, _| room.shows_visitor_status),
        rule(RequestVoice, Visitor, ANYONE, |room, _| room.visitors_may_request_voice),
        rule(QueryOccupants, Moderator, ANYONE, always),
        rule(QueryOccupants, Visitor, ANYONE, |room, _| room.allows_queries),
        rule(ListOccupants, Visitor, ANYONE, always),
        rule(ListOccupants, ANY_ROLE, ANYONE, |room, _| room.lists_occupants),
        rule(SeeRealJids, Moderator, ANYONE, always),
        rule(SeeRealJids, ANY_ROLE, Admin, always),
        rule(SeeRealJids, Visitor, ANYONE, |room, _| room.is_non_anonymous()),
        rule(ReadArchive, Visitor, ANYONE, always),
        rule(ReadArchive, ANY_ROLE, Owner, always),
        // XEP-0313 §6.1.2: restricted to users who may join, and only owners can join without the password.
        rule(ReadArchive, ANY_ROLE, Member, |room, _| !room.is_password_protected),
        rule(ReadArchive, ANY_ROLE, ANYONE, |room, _| {
            !room.is_members_only && !room.is_password_protected
        }),
        rule(ReadWhileAbsent, ANY_ROLE, Owner, always),
        rule(ReadWhileAbsent, ANY_ROLE, Member, |room, _| !room.is_password_protected),
        rule(ModerateMessages, Moderator, ANYONE, always),
        rule(ReadRoles, Moderator, ANYONE, always),
        rule(ReadRoles, ANY_ROLE, Admin, always),
        rule(ReadMembers, ANY_ROLE, Admin, always),
        // These lists reveal real JIDs.
        rule(ReadMembers, Visitor, ANYONE, |room, role| {
            room.member_list_roles.contains(&role) && (role == Moderator || room.is_non_anonymous())
        }),
        // §9.5: members may also retrieve the lists without joining.
        rule(ReadMembers, ANY_ROLE, Member, |room, role| {
            role == Role::None && room.is_non_anonymous()
        }),
        rule(ReadBans, ANY_ROLE, Admin, always),
        rule(JoinFullRoom, ANY_ROLE, Admin, always),
        rule(Register, ANY_ROLE, ANYONE, |room, _| room.allows_registration),
        rule(Configure, ANY_ROLE, Owner, always),
    ]
};

impl Privileges {
    /// Returns whether these privileges grant `permission` under the given room configuration.
    pub(crate) fn may(self, permission: Permission, config: &Config) -> bool {
        RULES.iter().any(|rule| {
            rule.permission == permission
                && self.role >= rule.role
                && self.affiliation >= rule.affiliation
                && (rule.applies)(config, self.role)
        })
    }
}

/// Checks that `actor` may change the role of `target` to `new`. `Role::None` is a kick.
///
/// # Errors
/// Returns `forbidden` if the actor may not make this kind of change, and `not-allowed` if the target is protected.
pub(crate) fn check_role_change(actor: Privileges, target: Privileges, new: Role) -> Result<(), StanzaError> {
    let is_admin = actor.affiliation >= Affiliation::Admin;
    if !is_admin && actor.role < Role::Moderator {
        return Err(Condition::Forbidden.into());
    }
    let is_protected = match new {
        Role::None => target.affiliation > actor.affiliation,
        // §8.4: a moderator may not revoke voice from a user whose affiliation is "at or above the moderator's level".
        // This does not protect users who have no affiliation.
        Role::Visitor => target.affiliation >= Affiliation::Admin || is_at_or_above(target, actor),
        Role::Participant => target.affiliation >= Affiliation::Admin,
        Role::Moderator => false,
    };
    if is_protected {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "this occupant's affiliation is too high for this change",
        ));
    }
    // §5.1.3: only admins may appoint, demote or kick moderators.
    if !is_admin && (new == Role::Moderator || target.role == Role::Moderator) {
        return Err(Condition::Forbidden.into());
    }
    Ok(())
}

fn is_at_or_above(target: Privileges, actor: Privileges) -> bool {
    target.affiliation > Affiliation::None && target.affiliation >= actor.affiliation
}

/// Checks that a user with the affiliation `actor` may change an affiliation from `old` to `new`.
///
/// # Errors
/// Returns `forbidden` if the actor may not grant `new`, and `not-allowed` if `old` protects the target.
pub(crate) fn check_affiliation_change(
    actor: Affiliation,
    old: Affiliation,
    new: Affiliation,
) -> Result<(), StanzaError> {
    match actor {
        Affiliation::Owner => Ok(()),
        Affiliation::Admin if new >= Affiliation::Admin => Err(StanzaError::with_text(
            Condition::Forbidden,
            "only an owner may appoint owners and administrators",
        )),
        Affiliation::Admin if old >= Affiliation::Admin => Err(StanzaError::with_text(
            Condition::NotAllowed,
            "only an owner may change the affiliation of owners and administrators",
        )),
        Affiliation::Admin => Ok(()),
        _ => Err(Condition::Forbidden.into()),
    }
}

#[cfg(test)]
#[path = "permissions_tests.rs"]
mod tests;
