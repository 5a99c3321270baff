//! Settings of chat rooms.

use ops::{Check, Kind};
use protocol::Jid;
use text::StaticText;

use super::{DAY, Property, live, number};

pub(super) static ROWS: &[Property] = &[
    live(
        "muc.subdomain",
        Kind::Text(SUBDOMAIN),
        |s| &mut s.muc.subdomain,
        StaticText(
            "First part of the rooms' domain: with conference, the rooms of the host example.org are at \
             conference.example.org. If it is empty, there are no rooms.",
        ),
    ),
    live(
        "muc.creation",
        Kind::Choice(&["everybody", "local", "administrators"]),
        |s| &mut s.muc.creation,
        StaticText("Who may create rooms: everybody, users of this server, or its administrators."),
    ),
    live(
        "muc.creators",
        Kind::List(CREATORS),
        |s| &mut s.muc.creators,
        StaticText("Accounts and domains whose users may create rooms, whatever muc.creation says."),
    ),
    live(
        "muc.rooms_per_creator",
        number(1..=100_000),
        |s| &mut s.muc.rooms_per_creator,
        StaticText(
            "Rooms that one user may create; destroyed ones do not count. Administrators of the server have no \
             maximum.",
        ),
    ),
    live(
        "muc.max_occupants",
        number(2..=100_000),
        |s| &mut s.muc.occupants,
        StaticText("People in one room. Administrators of the room may always enter."),
    ),
    live(
        "muc.default_public",
        Kind::Bool,
        |s| &mut s.muc.defaults.is_public,
        StaticText(
            "Whether new rooms are in the public list. The owner of a room can change this and the other defaults.",
        ),
    ),
    live(
        "muc.default_persistent",
        Kind::Bool,
        |s| &mut s.muc.defaults.is_persistent,
        StaticText("Whether new rooms stay when everybody has left."),
    ),
    live(
        "muc.default_members_only",
        Kind::Bool,
        |s| &mut s.muc.defaults.is_members_only,
        StaticText("Whether only members may enter new rooms."),
    ),
    live(
        "muc.default_invites",
        Kind::Bool,
        |s| &mut s.muc.defaults.members_may_invite,
        StaticText("Whether members may invite others to new rooms that are for members only."),
    ),
    live(
        "muc.default_moderated",
        Kind::Bool,
        |s| &mut s.muc.defaults.is_moderated,
        StaticText("Whether only people with voice may speak in new rooms. Moderators give it."),
    ),
    live(
        "muc.default_subject_changes",
        Kind::Bool,
        |s| &mut s.muc.defaults.participants_may_change_subject,
        StaticText("Whether everybody with voice may change the subject of new rooms."),
    ),
    live(
        "muc.default_addresses",
        Kind::Bool,
        |s| &mut s.muc.defaults.shows_addresses,
        StaticText(
            "Whether everybody sees the real addresses of the others in new rooms. Otherwise only moderators do.",
        ),
    ),
    live(
        "muc.default_archived",
        Kind::Bool,
        |s| &mut s.muc.defaults.is_archived,
        StaticText("Whether the messages of new rooms are archived."),
    ),
    live(
        "muc.default_history",
        number(0..=200),
        |s| &mut s.muc.defaults.history_max,
        StaticText("Old messages that people get when they enter a new room."),
    ),
    live(
        "muc.archive_days",
        number(0..=36_500),
        |s| &mut s.muc.archive_days,
        StaticText("Time after which messages of rooms are deleted. With 0 they stay as long as the room."),
    ),
    live(
        "muc.visit_days",
        number(0..=36_500),
        |s| &mut s.muc.visit_days,
        StaticText(
            "Time for which owners of the server can see who was in a room, and when. With 0, this is not recorded.",
        ),
    ),
    live(
        "muc.unload_secs",
        number(1..=DAY),
        |s| &mut s.muc.unload_after_secs,
        StaticText("Time after which an empty room is removed from memory. It stays in the database."),
    ),
    live(
        "muc.reserved_days",
        number(0..=36_500),
        |s| &mut s.muc.reserved_days,
        StaticText("Time for which the address of a destroyed permanent room is reserved for its former owners."),
    ),
    live(
        "muc.user_rate_per_second",
        number(1..=1000),
        |s| &mut s.muc.user_rate,
        StaticText("Messages and changes that one user may send to one room."),
    ),
    live(
        "muc.user_bytes_per_second",
        number(1000..=100_000_000),
        |s| &mut s.muc.user_bytes,
        StaticText("Bytes that one user may send to one room."),
    ),
    live(
        "muc.room_rate_per_second",
        number(10..=100_000),
        |s| &mut s.muc.room_rate,
        StaticText(
            "Messages and changes that one room passes on for its members, and as many for other local users. \
             Strangers have half of it, and those of one domain an eighth.",
        ),
    ),
    live(
        "muc.room_bytes_per_second",
        number(10_000..=100_000_000),
        |s| &mut s.muc.room_bytes,
        StaticText(
            "Bytes that one room passes on for its members, and as many for other local users. \
             Strangers have half of it, and those of one domain an eighth.",
        ),
    ),
];

const SUBDOMAIN: Check = Check {
    allowed: StaticText("single parts of a host name, such as \"conference\""),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        text.len() <= 63 && text.bytes().all(is_letter) && !text.starts_with('-') && !text.ends_with('-')
    },
};

const CREATORS: Check = Check {
    allowed: StaticText("accounts or domains, as \"alice@example.org\" or \"example.org\""),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};
