//! Table-driven tests for room permissions.

use std::collections::BTreeSet;

use super::*;
use crate::config::Audience;

/// The occupants and non-occupants that each right is checked for.
const USERS: [(&str, Role, Affiliation); 9] = [
    ("outsider", Role::None, Affiliation::None),
    ("outcast", Role::None, Affiliation::Outcast),
    ("absent member", Role::None, Affiliation::Member),
    ("absent admin", Role::None, Affiliation::Admin),
    ("visitor", Role::Visitor, Affiliation::None),
    ("participant", Role::Participant, Affiliation::None),
    ("member", Role::Participant, Affiliation::Member),
    ("moderator", Role::Moderator, Affiliation::None),
    ("owner", Role::Moderator, Affiliation::Owner),
];

/// Asserts that exactly the `expected` entries of `USERS` have `right`.
#[track_caller]
fn check(right: Permission, room: &Config, expected: &[&str]) {
    let has_right = |(_, role, affiliation): &&(&str, Role, Affiliation)| {
        let privileges = Privileges {
            role: *role,
            affiliation: *affiliation,
        };
        privileges.may(right, room)
    };
    let allowed: Vec<&str> = USERS.iter().filter(has_right).map(|(name, ..)| *name).collect();
    assert_eq!(allowed, expected, "{right:?}");
}

#[test]
fn default_configuration_grants_expected_rights() {
    let room = Config::default();
    let voice = ["participant", "member", "moderator", "owner"];
    let occupants = ["visitor", "participant", "member", "moderator", "owner"];
    let not_banned = [
        "outsider",
        "absent member",
        "absent admin",
        "visitor",
        "participant",
        "member",
        "moderator",
        "owner",
    ];
    for (right, expected) in [
        (Permission::Speak, &voice[..]),
        (Permission::BypassSlowMode, &["owner"]),
        (Permission::ChangeSubject, &["moderator", "owner"]),
        (Permission::SendPrivateMessages, &occupants),
        (Permission::Invite, &occupants),
        (Permission::ChangeNickname, &occupants),
        (Permission::ShowStatus, &occupants),
        (Permission::RequestVoice, &occupants),
        (Permission::QueryOccupants, &occupants),
        (Permission::ListOccupants, &occupants),
        (Permission::SeeRealJids, &["absent admin", "moderator", "owner"]),
        (Permission::ReadArchive, &not_banned),
        (Permission::ModerateMessages, &["moderator", "owner"]),
        (Permission::ReadRoles, &["absent admin", "moderator", "owner"]),
        (Permission::ReadMembers, &["absent admin", "moderator", "owner"]),
        (Permission::ReadBans, &["absent admin", "owner"]),
        (Permission::JoinFullRoom, &["absent admin", "owner"]),
        (Permission::Register, &not_banned),
        (Permission::Configure, &["owner"]),
    ] {
        check(right, &room, expected);
    }
}

#[test]
fn each_setting_changes_its_right() {
    let config_with = |change: fn(&mut Config)| {
        let mut room = Config::default();
        change(&mut room);
        room
    };
    let voice = ["participant", "member", "moderator", "owner"];
    for (right, change, expected) in [
        (
            Permission::ChangeSubject,
            (|room| room.participants_may_change_subject = true) as fn(&mut Config),
            &voice[..],
        ),
        (
            Permission::SendPrivateMessages,
            |room| room.private_messages_from = Audience::Moderators,
            &["moderator", "owner"],
        ),
        (Permission::Invite, |room| room.is_members_only = true, &["owner"]),
        (
            Permission::Invite,
            |room| (room.is_members_only, room.members_may_invite) = (true, true),
            &["member", "owner"],
        ),
        (
            Permission::ChangeNickname,
            |room| room.allows_nickname_changes = false,
            &[],
        ),
        (
            Permission::ChangeNickname,
            |room| room.visitors_may_change_nickname = false,
            &voice,
        ),
        (Permission::ShowStatus, |room| room.shows_visitor_status = false, &voice),
        (
            Permission::RequestVoice,
            |room| room.visitors_may_request_voice = false,
            &[],
        ),
        (
            Permission::QueryOccupants,
            |room| room.allows_queries = false,
            &["moderator", "owner"],
        ),
        (
            Permission::SeeRealJids,
            |room| room.real_jids_visible_to = Audience::Anyone,
            &["absent admin", "visitor", "participant", "member", "moderator", "owner"],
        ),
        (
            Permission::ReadMembers,
            |room| room.real_jids_visible_to = Audience::Anyone,
            &[
                "absent member",
                "absent admin",
                "visitor",
                "participant",
                "member",
                "moderator",
                "owner",
            ],
        ),
        (
            Permission::ReadMembers,
            |room| {
                room.real_jids_visible_to = Audience::Anyone;
                room.member_list_roles = BTreeSet::from([Role::Participant]);
            },
            &["absent member", "absent admin", "participant", "member", "owner"],
        ),
        (
            Permission::ReadArchive,
            |room| room.is_members_only = true,
            &[
                "absent member",
                "absent admin",
                "visitor",
                "participant",
                "member",
                "moderator",
                "owner",
            ],
        ),
        (Permission::Register, |room| room.allows_registration = false, &[]),
    ] {
        check(right, &config_with(change), expected);
    }
}

#[test]
fn role_change_requires_sufficient_affiliation() {
    use Affiliation::{Admin, Member, Owner};
    use Role::{Moderator, Participant, Visitor};
    const UNAFFILIATED: Affiliation = Affiliation::None;
    const KICK: Role = Role::None;
    let forbidden = Err(Condition::Forbidden);
    let not_allowed = Err(Condition::NotAllowed);
    for (actor, target, new, expected) in [
        ((Participant, Member), (Visitor, UNAFFILIATED), Participant, forbidden),
        ((Moderator, UNAFFILIATED), (Visitor, UNAFFILIATED), Participant, Ok(())),
        ((Moderator, UNAFFILIATED), (Participant, UNAFFILIATED), Visitor, Ok(())),
        ((Moderator, UNAFFILIATED), (Participant, UNAFFILIATED), KICK, Ok(())),
        ((Moderator, UNAFFILIATED), (Participant, Member), KICK, not_allowed),
        ((Moderator, Member), (Participant, Member), KICK, Ok(())),
        ((Moderator, Member), (Participant, Member), Visitor, not_allowed),
        ((Moderator, Admin), (Participant, Member), Visitor, Ok(())),
        (
            (Moderator, UNAFFILIATED),
            (Participant, UNAFFILIATED),
            Moderator,
            forbidden,
        ),
        ((Moderator, UNAFFILIATED), (Moderator, UNAFFILIATED), KICK, forbidden),
        ((Moderator, Admin), (Participant, UNAFFILIATED), Moderator, Ok(())),
        ((Moderator, Admin), (Moderator, Member), Participant, Ok(())),
        ((Moderator, Admin), (Moderator, Admin), Participant, not_allowed),
        ((Moderator, Owner), (Moderator, Admin), Participant, not_allowed),
        ((Moderator, Owner), (Moderator, Admin), KICK, Ok(())),
        ((Moderator, Admin), (Moderator, Owner), KICK, not_allowed),
        ((Moderator, UNAFFILIATED), (Moderator, Admin), KICK, not_allowed),
        ((Moderator, Member), (Moderator, Owner), KICK, not_allowed),
        ((Moderator, UNAFFILIATED), (Moderator, Owner), Visitor, not_allowed),
        ((Moderator, UNAFFILIATED), (Moderator, Owner), Participant, not_allowed),
        // An administrator need not be in the room.
        ((Role::None, Admin), (Participant, UNAFFILIATED), KICK, Ok(())),
    ] {
        let privileges = |(role, affiliation)| Privileges { role, affiliation };
        let result = check_role_change(privileges(actor), privileges(target), new);
        let result = result.map_err(|error| error.condition);
        assert_eq!(result, expected, "{actor:?} gives {target:?} the role {new:?}");
    }
}

#[test]
fn affiliation_change_requires_higher_affiliation() {
    use Affiliation::{Admin, Member, None, Outcast, Owner};
    let forbidden = Err(Condition::Forbidden);
    let not_allowed = Err(Condition::NotAllowed);
    for (actor, old, new, expected) in [
        (None, None, Member, forbidden),
        (Member, None, Outcast, forbidden),
        (Admin, None, Member, Ok(())),
        (Admin, Member, Outcast, Ok(())),
        (Admin, Outcast, None, Ok(())),
        (Admin, None, Admin, forbidden),
        (Admin, Admin, Owner, forbidden),
        (Admin, Admin, None, not_allowed),
        (Admin, Owner, Outcast, not_allowed),
        (Owner, Owner, None, Ok(())),
        (Owner, None, Owner, Ok(())),
    ] {
        let result = check_affiliation_change(actor, old, new).map_err(|error| error.condition);
        assert_eq!(result, expected, "{actor:?} changes {old:?} to {new:?}");
    }
}
