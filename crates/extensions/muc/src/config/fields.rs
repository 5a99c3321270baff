//! The table of room settings, which maps each form field to its label and its field in [`Config`].

use std::collections::BTreeSet;

use i18n::StaticText;
use protocol::xep::muc::Role;

use super::{Audience, Config};

/// Maximum length of a text setting.
pub(super) const MAX_TEXT_BYTES: usize = 1000;
/// Upper bound for durations: one day.
const MAX_SECS: u32 = 86_400;
/// Upper bound for the number of history messages sent on join.
const MAX_HISTORY: u32 = 200;

/// Describes one field of the room configuration form.
pub(super) struct Setting {
    /// The form field's `var` attribute.
    pub(super) var: &'static str,
    pub(super) label: StaticText,
    /// Borrows the `Config` field that holds this setting.
    pub(super) value_mut: fn(&mut Config) -> ValueMut<'_>,
}

/// Mutable reference to a setting in [`Config`]. The variant determines the form field type.
pub(super) enum ValueMut<'a> {
    Flag(&'a mut bool),
    Text(&'a mut String),
    Password(&'a mut String),
    /// A number between 0 and the given maximum.
    Number(&'a mut u32, u32),
    /// A positive number, or `None` for unlimited.
    Limit(&'a mut Option<u32>),
    Roles(&'a mut BTreeSet<Role>),
    /// One of the listed audiences.
    Audience(&'a mut Audience, &'static [AudienceOption]),
}

/// An audience with its form value and label.
pub(super) type AudienceOption = (Audience, &'static str, StaticText);

const ANYONE: AudienceOption = (Audience::Anyone, "anyone", StaticText("Everyone"));
const PARTICIPANTS: AudienceOption = (
    Audience::Participants,
    "participants",
    StaticText("Everyone with voice"),
);
const MODERATORS: AudienceOption = (Audience::Moderators, "moderators", StaticText("Moderators"));
const REAL_JID_AUDIENCES: &[AudienceOption] = &[MODERATORS, ANYONE];
pub(super) const PRIVATE_MESSAGES_FROM: &[AudienceOption] = &[
    ANYONE,
    PARTICIPANTS,
    MODERATORS,
    (Audience::Nobody, "none", StaticText("Nobody")),
];
const VISITOR_PRIVATE_MESSAGES_TO: &[AudienceOption] =
    &[ANYONE, MODERATORS, (Audience::Nobody, "nobody", StaticText("Nobody"))];

/// Roles with their form labels.
pub(super) const ROLES: [(Role, StaticText); 3] = [
    (Role::Visitor, StaticText("Visitors")),
    (Role::Participant, StaticText("Participants")),
    (Role::Moderator, StaticText("Moderators")),
];

/// Builds the table from entries of the form `"var" label => Variant(config_field)`. Numbers and audiences take their
/// maximum or their options as a second argument.
macro_rules! settings {
    ($($var:literal $label:expr => $kind:ident($field:ident $(, $more:expr)?),)+) => {
        &[$(Setting {
            var: $var,
            label: $label,
            value_mut: |config| ValueMut::$kind(&mut config.$field $(, $more)?),
        },)+]
    };
}

/// All settings, in form order. Field names that no XEP defines are borrowed from ejabberd, Openfire or Prosody.
///
/// `muc#roomconfig_enablelogging` is deliberately absent. It means a public log (XEP-0045 §7.2.12), which Hearth does not
/// offer, and clients turn it off in every private group that they create.
pub(super) const SETTINGS: &[Setting] = settings! {
    "muc#roomconfig_roomname" StaticText("Name") => Text(title),
    "muc#roomconfig_roomdesc" StaticText("Description") => Text(description),
    "muc#roomconfig_lang" StaticText("Room language") => Text(language),
    "muc#roomconfig_pubsub" StaticText("Associated PubSub node (URI)") => Text(pubsub_node),
    "muc#roomconfig_persistentroom" StaticText("Keep the room after everyone has left") => Flag(is_persistent),
    "muc#roomconfig_publicroom" StaticText("Show the room in the public list") => Flag(is_public),
    "public_list" StaticText("Show the occupant list to users outside the room") => Flag(lists_occupants),
    "muc#roomconfig_passwordprotectedroom" StaticText("Require a password") => Flag(is_password_protected),
    "muc#roomconfig_roomsecret" StaticText("Password") => Password(password),
    "muc#roomconfig_maxusers" StaticText("Maximum number of occupants") => Limit(max_occupants),
    "muc#roomconfig_whois" StaticText("Who can see real chat addresses") => Audience(real_jids_visible_to, REAL_JID_AUDIENCES),
    "muc#roomconfig_presencebroadcast" StaticText("Roles that are visible to other occupants")
        => Roles(visible_roles),
    "muc#roomconfig_getmemberlist" StaticText("Roles that may read the lists of members, administrators and owners")
        => Roles(member_list_roles),
    "muc#roomconfig_membersonly" StaticText("Only members may join") => Flag(is_members_only),
    "muc#roomconfig_allowinvites" StaticText("Members may invite others to a members-only room")
        => Flag(members_may_invite),
    "muc#roomconfig_moderatedroom" StaticText("Only occupants with voice may speak") => Flag(is_moderated),
    "members_by_default" StaticText("Give voice to everyone who joins") => Flag(has_default_voice),
    "muc#roomconfig_allowvoicerequests" StaticText("Visitors may request voice") => Flag(visitors_may_request_voice),
    "muc#roomconfig_voicerequestmininterval" StaticText("Minimum seconds between voice requests")
        => Number(voice_request_interval_secs, MAX_SECS),
    "muc#roomconfig_changesubject" StaticText("Everyone with voice may change the subject")
        => Flag(participants_may_change_subject),
    "muc#roomconfig_allowpm" StaticText("Who may send private messages")
        => Audience(private_messages_from, PRIVATE_MESSAGES_FROM),
    "allow_private_messages_from_visitors" StaticText("Who may receive private messages from visitors")
        => Audience(visitor_private_messages_to, VISITOR_PRIVATE_MESSAGES_TO),
    "allow_query_users" StaticText("Occupants may send requests to other clients") => Flag(allows_queries),
    "muc#roomconfig_allowvisitorstatus" StaticText("Show visitors' status messages") => Flag(shows_visitor_status),
    "muc#roomconfig_allowvisitornickchange" StaticText("Visitors may change their nicknames")
        => Flag(visitors_may_change_nickname),
    "x-muc#roomconfig_canchangenick" StaticText("Occupants may change their nicknames")
        => Flag(allows_nickname_changes),
    "x-muc#roomconfig_reservednick" StaticText("Registered users must use their reserved nicknames")
        => Flag(requires_reserved_nickname),
    "x-muc#roomconfig_registration" StaticText("Users may register with the room") => Flag(allows_registration),
    "muc#maxhistoryfetch" StaticText("Recent messages shown on joining") => Number(max_history, MAX_HISTORY),
    "muc#roomconfig_enablearchiving" StaticText("Archive messages") => Flag(is_archived),
    "muc#roomconfig_slow_mode_duration" StaticText("Seconds each user must wait between messages (0 for no limit)")
        => Number(slow_mode_secs, MAX_SECS),
};
