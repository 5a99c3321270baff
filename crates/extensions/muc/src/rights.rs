//! Permissions of occupants of a room (XEP-0045 §5). The rights are one table; changes of roles and affiliations have two
//! rules of their own.

use protocol::{
    Condition, StanzaError,
    xep::muc::{Affiliation, Role},
};

use crate::config::Config;

/// Something that not everybody may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Right {
    Speak,
    /// Send messages faster than slow mode allows.
    SpeakWithoutPause,
    ChangeSubject,
    WritePrivately,
    Invite,
    ChangeNickname,
    /// Show a status text to the others.
    ShowStatus,
    RequestVoice,
    /// Send requests to the clients of others.
    QueryOccupants,
    ListOccupants,
    SeeAddresses,
    ReadArchive,
    /// Get the messages of the room without being in it.
    ReadWhileAbsent,
    /// Retract the messages of others.
    ModerateMessages,
    /// Read the lists of moderators, participants and visitors.
    ReadRoles,
    /// Read the lists of members, administrators and owners.
    ReadMembers,
    ReadBans,
    EnterFullRoom,
    Register,
    Configure,
}

/// Role and affiliation of a user. The role is `None` outside of the room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Privileges {
    pub(crate) role: Role,
    pub(crate) affiliation: Affiliation,
}

/// Gives a right to everybody with at least this role and this affiliation, in rooms where `applies` is true.
struct Rule {
    right: Right,
    role: Role,
    affiliation: Affiliation,
    applies: fn(&Config, Role) -> bool,
}

const fn rule(right: Right, role: Role, affiliation: Affiliation, applies: fn(&Config, Role) -> bool) -> Rule {
    Rule {
        right,
        role,
        affiliation,
        applies,
    }
}

fn always(_: &Config, _: Role) -> bool {
    true
}

/// All rights. One matching rule is enough. Banned users have none, because their affiliation is below `None`.
const RULES: &[Rule] = {
    use Affiliation::{Admin, Member, Owner};
    use Right::*;
    use Role::{Moderator, Participant, Visitor};
    const ANYBODY: Affiliation = Affiliation::None;
    const OUTSIDE: Role = Role::None;
    &[
        rule(Speak, Participant, ANYBODY, always),
        rule(SpeakWithoutPause, Visitor, Admin, always),
        rule(ChangeSubject, Moderator, ANYBODY, always),
        rule(ChangeSubject, Participant, ANYBODY, |room, _| {
            room.participants_may_change_subject
        }),
        rule(WritePrivately, Visitor, ANYBODY, |room, role| {
            room.private_messages_from.includes(role)
        }),
        rule(Invite, Visitor, ANYBODY, |room, _| !room.is_members_only),
        rule(Invite, Visitor, Member, |room, _| room.members_may_invite),
        rule(Invite, Visitor, Admin, always),
        rule(ChangeNickname, Participant, ANYBODY, |room, _| {
            room.allows_nickname_changes
        }),
        rule(ChangeNickname, Visitor, ANYBODY, |room, _| {
            room.allows_nickname_changes && room.visitors_may_change_nickname
        }),
        rule(ShowStatus, Participant, ANYBODY, always),
        rule(ShowStatus, Visitor, ANYBODY, |room, _| room.shows_visitor_status),
        rule(RequestVoice, Visitor, ANYBODY, |room, _| {
            room.visitors_may_request_voice
        }),
        rule(QueryOccupants, Moderator, ANYBODY, always),
        rule(QueryOccupants, Visitor, ANYBODY, |room, _| room.allows_queries),
        rule(ListOccupants, Visitor, ANYBODY, always),
        rule(ListOccupants, OUTSIDE, ANYBODY, |room, _| room.lists_occupants),
        rule(SeeAddresses, Moderator, ANYBODY, always),
        rule(SeeAddresses, OUTSIDE, Admin, always),
        rule(SeeAddresses, Visitor, ANYBODY, |room, _| room.is_non_anonymous()),
        rule(ReadArchive, Visitor, ANYBODY, always),
        rule(ReadArchive, OUTSIDE, Owner, always),
        // XEP-0313 §6.1.2: only users who may enter. All but owners need the password for that.
        rule(ReadArchive, OUTSIDE, Member, |room, _| !room.is_password_protected),
        rule(ReadArchive, OUTSIDE, ANYBODY, |room, _| {
            !room.is_members_only && !room.is_password_protected
        }),
        rule(ReadWhileAbsent, OUTSIDE, Owner, always),
        rule(ReadWhileAbsent, OUTSIDE, Member, |room, _| !room.is_password_protected),
        rule(ModerateMessages, Moderator, ANYBODY, always),
        rule(ReadRoles, Moderator, ANYBODY, always),
        rule(ReadRoles, OUTSIDE, Admin, always),
        rule(ReadMembers, OUTSIDE, Admin, always),
        // The lists have real addresses.
        rule(ReadMembers, Visitor, ANYBODY, |room, role| {
            room.list_roles.contains(&role) && (role == Moderator || room.is_non_anonymous())
        }),
        // §9.5: a member may read them from outside, too.
        rule(ReadMembers, OUTSIDE, Member, |room, role| {
            role == Role::None && room.is_non_anonymous()
        }),
        rule(ReadBans, OUTSIDE, Admin, always),
        rule(EnterFullRoom, OUTSIDE, Admin, always),
        rule(Register, OUTSIDE, ANYBODY, |room, _| room.allows_registration),
        rule(Configure, OUTSIDE, Owner, always),
    ]
};

impl Privileges {
    /// Whether somebody with this role and affiliation has the right.
    pub(crate) fn may(self, right: Right, room: &Config) -> bool {
        RULES.iter().any(|rule| {
            rule.right == right
                && self.role >= rule.role
                && self.affiliation >= rule.affiliation
                && (rule.applies)(room, self.role)
        })
    }
}

/// Checks whether `actor` may give `target` the role `new`; `None` is a kick.
///
/// # Errors
/// `forbidden` if the actor may not change such roles at all, `not-allowed` if the target is protected.
pub(crate) fn check_role_change(actor: Privileges, target: Privileges, new: Role) -> Result<(), StanzaError> {
    let is_admin = actor.affiliation >= Affiliation::Admin;
    if !is_admin && actor.role < Role::Moderator {
        return Err(Condition::Forbidden.into());
    }
    let is_protected = match new {
        Role::None => target.affiliation > actor.affiliation,
        // §8.4: "at or above the moderator's level". Users without an affiliation have no level.
        Role::Visitor => target.affiliation >= Affiliation::Admin || is_at_or_above(target, actor),
        Role::Participant => target.affiliation >= Affiliation::Admin,
        Role::Moderator => false,
    };
    if is_protected {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "the affiliation of this occupant is too high for that",
        ));
    }
    // §5.1.3: only administrators make, lower and kick moderators.
    if !is_admin && (new == Role::Moderator || target.role == Role::Moderator) {
        return Err(Condition::Forbidden.into());
    }
    Ok(())
}

fn is_at_or_above(target: Privileges, actor: Privileges) -> bool {
    target.affiliation > Affiliation::None && target.affiliation >= actor.affiliation
}

/// Checks whether somebody with the affiliation `actor` may change an affiliation from `old` to `new`.
///
/// # Errors
/// `forbidden` if the actor may not grant that affiliation, `not-allowed` if the old one protects the user.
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
#[path = "rights_tests.rs"]
mod tests;
