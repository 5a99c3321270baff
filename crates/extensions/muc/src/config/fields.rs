//! All settings of a room: name in forms, label, and place in [`Config`].

use std::collections::BTreeSet;

use i18n::StaticText;
use protocol::xep::muc::Role;

use super::{Audience, Config};

/// Longest text in a setting, in bytes.
pub(super) const TEXT_MAX_BYTES: usize = 1000;
/// Maximum of every number that is a time in seconds: one day.
const SECS_MAX: u32 = 86_400;
/// Maximum of the number of old messages for a new occupant.
const HISTORY_MAX: u32 = 200;

/// A setting.
pub(super) struct Setting {
    /// Name of the field in forms.
    pub(super) var: &'static str,
    pub(super) label: StaticText,
    pub(super) slot: fn(&mut Config) -> Slot<'_>,
}

/// Place of a setting in [`Config`], which also tells how it looks in a form.
pub(super) enum Slot<'a> {
    Flag(&'a mut bool),
    Text(&'a mut String),
    Password(&'a mut String),
    /// A number from 0 to this maximum.
    Number(&'a mut u32, u32),
    /// A number from 1, or none.
    Limit(&'a mut Option<u32>),
    Roles(&'a mut BTreeSet<Role>),
    /// One of these audiences.
    Audience(&'a mut Audience, &'static [AudienceOption]),
}

/// An audience, with its value and its label in forms.
pub(super) type AudienceOption = (Audience, &'static str, StaticText);

const ANYONE: AudienceOption = (Audience::Anyone, "anyone", StaticText("Everybody"));
const PARTICIPANTS: AudienceOption = (
    Audience::Participants,
    "participants",
    StaticText("Everybody with voice"),
);
const MODERATORS: AudienceOption = (Audience::Moderators, "moderators", StaticText("Moderators"));
const ADDRESSES_FOR: &[AudienceOption] = &[MODERATORS, ANYONE];
const PRIVATE_MESSAGES_FROM: &[AudienceOption] = &[
    ANYONE,
    PARTICIPANTS,
    MODERATORS,
    (Audience::Nobody, "none", StaticText("Nobody")),
];
const VISITORS_MAY_WRITE_TO: &[AudienceOption] =
    &[ANYONE, MODERATORS, (Audience::Nobody, "nobody", StaticText("Nobody"))];

/// Labels of the roles in forms.
pub(super) const ROLES: [(Role, StaticText); 3] = [
    (Role::Visitor, StaticText("Visitors")),
    (Role::Participant, StaticText("Participants")),
    (Role::Moderator, StaticText("Moderators")),
];

macro_rules! settings {
    ($($var:literal $label:expr => $kind:ident($field:ident $(, $more:expr)?),)+) => {
        &[$(Setting {
            var: $var,
            label: $label,
            slot: |config| Slot::$kind(&mut config.$field $(, $more)?),
        },)+]
    };
}

/// All settings, in the order of the form. Names without a XEP are those of ejabberd, Openfire or Prosody.
///
/// `muc#roomconfig_enablelogging` is deliberately absent. It means a public log (XEP-0045 §7.2.12), which Hearth does not
/// offer, and clients turn it off in every private group that they create.
pub(super) const SETTINGS: &[Setting] = settings! {
    "muc#roomconfig_roomname" StaticText("Name") => Text(title),
    "muc#roomconfig_roomdesc" StaticText("Description") => Text(description),
    "muc#roomconfig_lang" StaticText("Room language") => Text(language),
    "muc#roomconfig_pubsub" StaticText("Address of a pubsub node about the room") => Text(pubsub_node),
    "muc#roomconfig_persistentroom" StaticText("Keep the room when everybody has left") => Flag(is_persistent),
    "muc#roomconfig_publicroom" StaticText("Show the room in the public list") => Flag(is_public),
    "public_list" StaticText("Show the occupants to people outside of the room") => Flag(lists_occupants),
    "muc#roomconfig_passwordprotectedroom" StaticText("Require a password") => Flag(is_password_protected),
    "muc#roomconfig_roomsecret" StaticText("Password") => Password(password),
    "muc#roomconfig_maxusers" StaticText("Maximum number of occupants") => Limit(occupants_max),
    "muc#roomconfig_whois" StaticText("Who sees real addresses") => Audience(addresses_for, ADDRESSES_FOR),
    "muc#roomconfig_presencebroadcast" StaticText("Roles that are visible to other occupants")
        => Roles(visible_roles),
    "muc#roomconfig_getmemberlist" StaticText("Roles that may read the lists of members, administrators and owners")
        => Roles(list_roles),
    "muc#roomconfig_membersonly" StaticText("Only members may enter") => Flag(is_members_only),
    "muc#roomconfig_allowinvites" StaticText("Members may invite others to a members-only room")
        => Flag(members_may_invite),
    "muc#roomconfig_moderatedroom" StaticText("Only people with voice may speak") => Flag(is_moderated),
    "members_by_default" StaticText("Give voice to everybody who enters") => Flag(has_default_voice),
    "muc#roomconfig_allowvoicerequests" StaticText("Visitors may request voice") => Flag(visitors_may_request_voice),
    "muc#roomconfig_voicerequestmininterval" StaticText("Seconds between two requests for voice")
        => Number(voice_request_interval_secs, SECS_MAX),
    "muc#roomconfig_changesubject" StaticText("Everybody with voice may change the subject")
        => Flag(participants_may_change_subject),
    "muc#roomconfig_allowpm" StaticText("Who may send private messages")
        => Audience(private_messages_from, PRIVATE_MESSAGES_FROM),
    "allow_private_messages_from_visitors" StaticText("Who may receive private messages from visitors")
        => Audience(visitors_may_write_to, VISITORS_MAY_WRITE_TO),
    "allow_query_users" StaticText("Occupants may send requests to other clients") => Flag(allows_queries),
    "muc#roomconfig_allowvisitorstatus" StaticText("Show the status texts of visitors") => Flag(shows_visitor_status),
    "muc#roomconfig_allowvisitornickchange" StaticText("Visitors may change their nicknames")
        => Flag(visitors_may_change_nickname),
    "x-muc#roomconfig_canchangenick" StaticText("Occupants may change their nicknames")
        => Flag(allows_nickname_changes),
    "x-muc#roomconfig_reservednick" StaticText("Registered users must use their own nicknames")
        => Flag(requires_reserved_nickname),
    "x-muc#roomconfig_registration" StaticText("Users may register with the room") => Flag(allows_registration),
    "muc#maxhistoryfetch" StaticText("Recent messages shown on entering") => Number(history_max, HISTORY_MAX),
    "muc#roomconfig_enablearchiving" StaticText("Archive the messages") => Flag(is_archived),
    "muc#roomconfig_slow_mode_duration" StaticText("Seconds each person must wait between messages (0: no wait)")
        => Number(slow_mode_secs, SECS_MAX),
};
