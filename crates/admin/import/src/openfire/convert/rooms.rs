//! Converts rooms with their settings, subjects and affiliations. Room history is handled in `messages`.

use std::collections::{BTreeMap, HashMap};

use i18n::{StaticText, Text, text};
use jiff::Timestamp;
use protocol::{
    Element, Jid, MessageType, Stanza,
    jid::escaping::to_localpart,
    ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        stanza_id::StanzaId,
    },
};
use storage::{LogId, RoomConfig};

use super::{
    Converter,
    accounts::MAX_NAME_BYTES,
    invalid_jid,
    messages::{MessageScan, base_message_id, to_room_history},
    property_value, serialize,
};
use crate::{
    openfire::{Snapshot, jid_mapper::decode_group_jid, tables::Row},
    records::{Category, Record, RecordKind, RecordPart},
};

/// Maps boolean room configuration fields to Openfire's columns.
const BOOLEAN_FIELDS: [(&str, &str); 7] = [
    ("muc#roomconfig_moderatedroom", "moderated"),
    ("muc#roomconfig_allowinvites", "caninvite"),
    ("muc#roomconfig_changesubject", "canchangesubject"),
    (RoomConfig::ARCHIVE_KEY, "logenabled"),
    ("x-muc#roomconfig_reservednick", "usereservednick"),
    ("x-muc#roomconfig_canchangenick", "canchangenick"),
    ("x-muc#roomconfig_registration", "canregister"),
];
/// Openfire's default for the number of history messages sent on join.
const DEFAULT_HISTORY_MESSAGES: u32 = 25;
/// Hearth's limit on the number of history messages sent on join.
const MAX_HISTORY_MESSAGES: u32 = 200;
/// Maximum size of a subject, in bytes.
const MAX_SUBJECT_BYTES: usize = 15_000;

/// A room whose name and service form a valid JID.
pub(super) struct Room {
    /// Record name, in the form `localpart@subdomain`.
    pub(super) name: String,
    pub(super) jid: Jid,
}

/// Returns the rooms that have a valid JID, keyed by `roomID`.
pub(super) fn by_id(snapshot: &Snapshot) -> Result<HashMap<String, Room>, Text> {
    let services = snapshot.tables.load_rows("ofmucservice")?;
    let mut rooms = HashMap::new();
    snapshot.tables.for_each_row("ofmucroom", |row| {
        let service = services
            .iter()
            .find(|service| service.text("serviceid") == row.text("serviceid"));
        let subdomain = service.map(|service| service.text("subdomain").to_lowercase());
        let room = subdomain
            .zip(to_localpart(row.text("name")))
            .and_then(|(subdomain, local)| {
                let jid = Jid::from_parts(Some(&local), &format!("{subdomain}.{}", snapshot.jids.host()), None).ok()?;
                Some(Room {
                    name: format!("{local}@{subdomain}"),
                    jid,
                })
            });
        rooms.extend(room.map(|room| (row.text("roomid").to_owned(), room)));
        Ok(())
    })?;
    Ok(rooms)
}

impl Converter<'_> {
    pub(super) fn convert_rooms(&mut self, message_scan: &MessageScan) -> Result<(), Text> {
        let snapshot = self.snapshot;
        let mut rooms = by_id(self.snapshot)?;
        snapshot
            .progress
            .begin(StaticText("chat rooms"), snapshot.tables.row_count("ofmucroom"));
        let index_by = |table, column| snapshot.tables.index(table, |row| row.text(column).to_owned());
        let mut affiliation_rows = index_by("ofmucaffiliation", "roomid")?;
        let mut members = index_by("ofmucmember", "roomid")?;
        let mut services = index_by("ofmucserviceprop", "serviceid")?;
        let mut seen_names = std::collections::HashSet::new();

        snapshot.tables.for_each_row("ofmucroom", |row| {
            let id = row.text("roomid");
            snapshot.progress.advance(1);
            let Some(room) = rooms.remove(id).filter(|room| seen_names.insert(room.name.clone())) else {
                let reason = text!("the room name is invalid or a duplicate, or its service does not exist");
                self.report_skipped(Category::Rooms, reason, row.location(row.text("name")));
                return Ok(());
            };
            let mut parts = vec![self.convert_room_config(&row, &room, &services.claim(row.text("serviceid"))?)];
            parts.extend(self.convert_subject(&row, &room, message_scan.last_subject_changes.get(id)));
            self.convert_affiliations(
                &room,
                affiliation_rows.claim(id)?.into_iter().chain(members.claim(id)?),
                &mut parts,
            );
            self.add_record(Record::new(RecordKind::Room, room.name, parts))
        })?;

        self.report_orphans(&affiliation_rows, Category::RoomAffiliations, "jid")?;
        self.report_orphans(&members, Category::RoomAffiliations, "jid")?;
        for row in snapshot.tables.load_rows("ofmucroomretiree")? {
            let reason = text!("the room was destroyed, and its JID is not reserved in Hearth");
            self.report_skipped(Category::Rooms, reason, row.location(row.text("name")));
        }
        self.add_tombstones(RecordKind::Room)
    }

    /// Converts a room's configuration. `service` holds the MUC service's properties.
    fn convert_room_config(&mut self, row: &Row, room: &Room, service: &[Row]) -> RecordPart {
        let location = || room.name.clone();
        let [title, description, password] = ["naturalname", "description", "roompassword"]
            .map(|column| self.sanitize(row.text(column), MAX_NAME_BYTES, Category::Rooms, &location));
        // Openfire can lock an existing room to keep users out. Hearth locks a room only while it is being created, so
        // the closest equivalent is a hidden, members-only room.
        let is_locked = row.time("lockeddate").is_some();
        if is_locked {
            self.report_altered(
                Category::Rooms,
                text!("the room was locked, so it is imported as hidden and members-only"),
                location(),
            );
        }
        if row.flag("fmucenabled")
            && (row.non_empty("fmucoutboundnode").is_some() || row.non_empty("fmucinboundnodes").is_some())
        {
            self.report_altered(
                Category::Rooms,
                text!("the room is no longer linked to rooms on remote servers (XEP-0289)"),
                location(),
            );
        }

        let is_public = row.flag("publicroom") && !is_locked;
        // A bitmask of the roles whose presence is broadcast. The REST API plugin mistakenly stores 0 for the rooms it
        // creates, so treat 0 as all roles.
        let broadcast_mask = row.int("rolestobroadcast").filter(|roles| *roles > 0).unwrap_or(7);
        let roles = [(4, "moderator"), (2, "participant"), (1, "visitor")]
            .into_iter()
            .filter(|(bit, _)| broadcast_mask & bit != 0);
        let allow_pm = ["anyone", "participants", "moderators", "none"]
            .get(usize::try_from(row.int("allowpm").unwrap_or(0)).unwrap_or(0));
        let history_limit = match property_value(service, "history.type") {
            Some("none") => 0,
            Some("all") => MAX_HISTORY_MESSAGES,
            _ => property_value(service, "history.maxNumber")
                .and_then(|max| max.parse().ok())
                .unwrap_or(DEFAULT_HISTORY_MESSAGES),
        };

        let values = [
            ("muc#roomconfig_roomname", title.clone()),
            ("muc#roomconfig_roomdesc", description),
            ("muc#roomconfig_persistentroom", true.to_string()),
            ("muc#roomconfig_publicroom", is_public.to_string()),
            (
                "muc#roomconfig_membersonly",
                (row.flag("membersonly") || is_locked).to_string(),
            ),
            (
                "muc#roomconfig_passwordprotectedroom",
                (!password.is_empty()).to_string(),
            ),
            ("muc#roomconfig_roomsecret", password),
            (
                "muc#roomconfig_maxusers",
                row.int("maxusers").unwrap_or(0).max(0).to_string(),
            ),
            (
                "muc#roomconfig_whois",
                if row.flag("candiscoverjid") {
                    "anyone"
                } else {
                    "moderators"
                }
                .to_owned(),
            ),
            ("muc#roomconfig_allowpm", allow_pm.copied().unwrap_or("none").to_owned()),
            (
                "muc#maxhistoryfetch",
                history_limit.min(MAX_HISTORY_MESSAGES).to_string(),
            ),
        ];
        let values = values
            .into_iter()
            .chain(BOOLEAN_FIELDS.map(|(field, column)| (field, row.flag(column).to_string())));
        let fields = values.map(|(name, value)| Field::new(name, FieldKind::TextSingle).value(value));
        let roles = Field::new("muc#roomconfig_presencebroadcast", FieldKind::ListMulti)
            .values_from(roles.map(|(_, role)| role));
        let form = fields.fold(Form::new(FormKind::Submit).field(roles), Form::field);
        RecordPart::Room {
            title,
            is_public,
            config_form: form.to_element().to_xml(),
        }
    }

    /// Converts a room's subject. `last_change` is the time and author of the last subject change in the room's history.
    fn convert_subject(
        &mut self,
        row: &Row,
        room: &Room,
        last_change: Option<&(Timestamp, String)>,
    ) -> Option<RecordPart> {
        let text = row.non_empty("subject")?;
        let location = || room.name.clone();
        // Since schema 38, the column may hold a complete message stanza.
        let message = (self.snapshot.schema_version >= 38 && text.starts_with("<message"))
            .then(|| self.parse_stanza(text, Category::RoomSubjects, &location));
        let message = message
            .flatten()
            .filter(|it| it.has("subject", ns::CLIENT))
            .unwrap_or_else(|| {
                let subject = self.sanitize(text, MAX_SUBJECT_BYTES, Category::RoomSubjects, &location);
                Stanza::message(MessageType::Groupchat).child(&Element::new("subject", ns::CLIENT).text(subject))
            });
        let nick = message
            .from
            .as_ref()
            .and_then(Jid::resource)
            .or(last_change.map(|(_, nick)| nick.as_str()))
            .map(str::to_owned);

        // Hearth uses either this subject or the last subject change in the room's history, whichever is newer. Give
        // this one the highest ID that an imported message with the same timestamp can have, so that it takes
        // precedence.
        let at = last_change
            .map(|(at, _)| *at)
            .or(row.time("modificationdate"))
            .or(row.time("creationdate"))
            .filter(|at| *at < Timestamp::now())
            .unwrap_or(Timestamp::UNIX_EPOCH);
        let id = StanzaId {
            id: LogId::from_raw(base_message_id(at, -1) + 3).to_string(),
            by: room.jid.clone(),
        };
        let message = to_room_history(message, &room.jid, nick.as_deref().unwrap_or_default());
        Some(RecordPart::RoomSubject {
            stanza: serialize(&message.child(&id.to_element())),
        })
    }

    /// Converts `ofMucAffiliation` and `ofMucMember` rows. If a JID has several rows, the first one wins.
    fn convert_affiliations(&mut self, room: &Room, rows: impl Iterator<Item = Row>, parts: &mut Vec<RecordPart>) {
        let mut by_jid = BTreeMap::<String, (&str, Option<String>)>::new();
        let mut has_owner = false;
        for row in rows {
            let location = || row.location(&format!("{}: {}", room.name, row.text("jid")));
            let affiliation = match row.int("affiliation") {
                Some(10) => "owner",
                Some(20) => "admin",
                Some(40) => "outcast",
                _ => "member",
            };
            let targets = match (
                decode_group_jid(row.text("jid")),
                self.snapshot.jids.parse(row.text("jid")),
            ) {
                (Some(group), _) if affiliation == "outcast" => self.banned_members(&group, room),
                (Some(group), _) => {
                    has_owner |= affiliation == "owner";
                    parts.push(RecordPart::RoomGroupAffiliation {
                        group: group.trim().to_owned(),
                        affiliation: affiliation.to_owned(),
                    });
                    continue;
                }
                (_, Some(jid)) if affiliation == "outcast" || !self.is_missing_user(&jid) => vec![jid],
                (_, jid) => {
                    let reason = jid.map_or_else(invalid_jid, |_| text!("Openfire has no such account"));
                    self.report_skipped(Category::RoomAffiliations, reason, location());
                    continue;
                }
            };
            for jid in targets {
                has_owner |= affiliation == "owner" && self.snapshot.jids.local_user(&jid).is_some();
                let nick = row
                    .non_empty("nickname")
                    .and_then(|nick| Some(room.jid.with_resource(nick).ok()?.resource()?.to_owned()));
                let entry = by_jid.entry(jid.bare_str().to_owned()).or_insert((affiliation, None));
                entry.1 = entry.1.take().or(nick);
            }
        }

        if !has_owner {
            let reason = text!(
                "no account on this host owns the room: assign an owner in the console. If its owners use another \
                 domain of this server, import with --alias"
            );
            self.report_altered(Category::Rooms, reason, room.name.clone());
        }
        let by_jid = by_jid.into_iter();
        parts.extend(by_jid.map(|(jid, (affiliation, nick))| RecordPart::RoomAffiliation {
            jid,
            affiliation: affiliation.to_owned(),
            nick,
        }));
    }

    /// Expands a banned group to its members, because Hearth does not support group bans.
    fn banned_members(&mut self, group: &str, room: &Room) -> Vec<Jid> {
        let location = format!("{}: {group}", room.name);
        match self.snapshot.properties.uses_default_provider("group") {
            true => self.report_altered(
                Category::RoomAffiliations,
                text!("a group ban was converted to bans of the group's members"),
                location,
            ),
            false => self.report_skipped(
                Category::RoomAffiliations,
                text!("a directory group cannot be banned: ban its members individually"),
                location,
            ),
        }

        let rows = self.snapshot.tables.load_rows("ofgroupuser").unwrap_or_default();
        let jids = &self.snapshot.jids;
        let usernames = rows
            .iter()
            .filter(|row| row.text("groupname") == group)
            .map(|row| row.text("username"));
        let jid = |name: &str| {
            jids.parse(&if name.contains('@') {
                name.to_owned()
            } else {
                format!("{name}@{}", jids.host())
            })
        };
        usernames.filter_map(jid).collect()
    }
}
