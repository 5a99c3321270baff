//! Converts room history and the Monitoring plugin's message archive.
//!
//! An import can be repeated, and must not then restore messages that have since been deleted in Hearth. There are too
//! many messages to track individually, so the tables are read twice. The first pass computes a digest of each day's
//! messages. The second pass converts the messages, but skips any day that an earlier import stored with the same
//! digest.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use i18n::{StaticText, Text, text};
use jiff::Timestamp;
use protocol::{Element, Jid, Kind, MessageType, Stanza, ns};
use sha2::{Digest as _, Sha256};
use storage::LogId;

use super::{Converter, invalid_jid, rooms, serialize};
use crate::{
    openfire::{Snapshot, tables::Row},
    records::{ArchivedMessage, Category, MessageCopy, Record, RecordKind},
};

/// The message tables, each with its report category and timestamp column.
const MESSAGE_TABLES: [(&str, Category, &str); 2] = [
    ("ofmucconversationlog", Category::RoomMessages, "logtime"),
    ("ofmessagearchive", Category::Messages, "sentdate"),
];
/// Maximum tolerated clock skew for messages dated in the future.
const MAX_SKEW: Duration = Duration::from_secs(3_600);
/// Size at which a message batch is flushed. Each batch is stored in one transaction.
const BATCH_BYTES: usize = 4 << 20;
/// Maximum body size for a message that is reconstructed from plain text.
const MAX_BODY_BYTES: usize = 1 << 20;

/// Results of the first pass over the message tables.
#[derive(Default)]
pub(super) struct MessageScan {
    /// Maps `(category, days since the Unix epoch)` to `(message count, digest)`. The digest is a sum of per-message
    /// hashes, so it does not depend on the order of the rows.
    days: BTreeMap<(Category, i64), (u64, u64)>,
    /// Localparts of senders and recipients. Collected only if Openfire has an external user provider.
    pub(super) users: BTreeSet<String>,
    /// Time and author nickname of each room's last subject change, keyed by `roomID`.
    pub(super) last_subject_changes: HashMap<String, (Timestamp, String)>,
}

impl MessageScan {
    pub(super) fn has_messages(&self, category: Category) -> bool {
        self.days.keys().any(|(day_category, _)| *day_category == category)
    }
}

/// Returns whether to enable the compliance archive, which replaces the Monitoring plugin's recording of all messages.
pub(super) fn should_enable_compliance(snapshot: &Snapshot) -> bool {
    !snapshot.options.no_compliance && snapshot.properties.is_true("conversation.messageArchiving")
}

impl Converter<'_> {
    pub(super) fn scan_messages(&self) -> Result<MessageScan, Text> {
        let snapshot = self.snapshot;
        let mut message_scan = MessageScan::default();
        let has_only_internal_users = self.has_only_internal_users();
        snapshot.progress.begin(
            StaticText("counting messages"),
            MESSAGE_TABLES
                .iter()
                .map(|(table, ..)| snapshot.tables.row_count(table))
                .sum(),
        );
        for (table, category, time_column) in MESSAGE_TABLES {
            snapshot.tables.for_each_row(table, |row| {
                snapshot.progress.advance(1);
                if is_empty_subject(&row) {
                    return Ok(());
                }
                let at = row.time(time_column).unwrap_or(Timestamp::UNIX_EPOCH);
                let columns = [time_column, "messageid", "roomid", "sender", "fromjid", "tojid", "body"];
                let digest = columns
                    .iter()
                    .fold(Sha256::new(), |hash, column| {
                        hash.chain_update(row.text(column)).chain_update([0])
                    })
                    .finalize();
                let (count, sum) = message_scan.days.entry((category, day_number(at))).or_default();
                (*count, *sum) = (
                    *count + 1,
                    sum.wrapping_add(u64::from_le_bytes(std::array::from_fn(|i| digest[i]))),
                );

                if row.get("subject").is_some() && row.non_empty("body").is_none() {
                    let last = message_scan
                        .last_subject_changes
                        .entry(row.text("roomid").to_owned())
                        .or_default();
                    *last = std::mem::take(last).max((at, row.text("nickname").to_owned()));
                }
                let parties = ["fromjid", "tojid"]
                    .into_iter()
                    .filter_map(|column| row.non_empty(column))
                    .filter(|jid| !has_only_internal_users && jid.contains('@'));
                message_scan
                    .users
                    .extend(parties.filter_map(|jid| snapshot.jids.parse_local_user(jid)));
                Ok(())
            })?;
        }
        Ok(message_scan)
    }

    pub(super) fn convert_messages(&mut self, mut message_scan: MessageScan) -> Result<(), Text> {
        let snapshot = self.snapshot;
        let rooms = rooms::by_id(self.snapshot)?;
        let max_timestamp = Timestamp::now() + MAX_SKEW;
        let has_compliance_archive = should_enable_compliance(snapshot);
        // A day's record name includes the options that affect conversion, so changing them imports the day again.
        let options = format!("{has_compliance_archive} {}", snapshot.options.aliases.join(" "));
        let record_name =
            |(category, day): &(Category, i64), digest: u64| format!("{category:?} {day} {digest:x} {options}");
        message_scan.days.retain(|day, (count, digest)| {
            let is_imported = self
                .previously_imported
                .contains(&(RecordKind::ArchiveDayMarker, record_name(day, *digest)));
            self.batch
                .unchanged_message_counts
                .extend(is_imported.then_some((day.0, *count)));
            !is_imported
        });

        for (table, category, time_column) in MESSAGE_TABLES {
            snapshot
                .progress
                .begin(category.label(), snapshot.tables.row_count(table));
            // The previous row's timestamp and its index among consecutive rows with that timestamp. The index
            // distinguishes messages that have no `messageID`.
            let mut previous_at = Timestamp::UNIX_EPOCH;
            let mut index_at_timestamp = 0;
            snapshot.tables.for_each_row(table, |row| {
                snapshot.progress.advance(1);
                let at = row.time(time_column).unwrap_or(Timestamp::UNIX_EPOCH);
                index_at_timestamp = if previous_at == at { index_at_timestamp + 1 } else { 0 };
                previous_at = at;
                if is_empty_subject(&row) || !message_scan.days.contains_key(&(category, day_number(at))) {
                    return Ok(());
                }
                let converted = match category {
                    _ if at == Timestamp::UNIX_EPOCH || at > max_timestamp => {
                        Err((text!("invalid timestamp"), row.location(table)))
                    }
                    Category::RoomMessages => self.convert_room_message(&row, rooms.get(row.text("roomid"))),
                    _ => self.convert_archived_message(&row, has_compliance_archive),
                };
                match converted {
                    Ok((stanza, copies)) => {
                        self.batch_bytes += stanza.len();
                        let id = base_message_id(at, row.int("messageid").unwrap_or(index_at_timestamp));
                        self.batch
                            .messages
                            .push((category, ArchivedMessage { id, stanza, copies }));
                    }
                    Err((reason, location)) => self.report_skipped(category, reason, location),
                }
                if self.batch_bytes >= BATCH_BYTES || self.batch.item_warnings.len() >= 1000 {
                    self.flush()
                } else {
                    Ok(())
                }
            })?;
        }

        let days = message_scan.days.iter().map(|(day, (_, digest))| {
            (
                day.1,
                Record::new(RecordKind::ArchiveDayMarker, record_name(day, *digest), Vec::new()),
            )
        });
        self.batch.day_markers = days.collect();
        Ok(())
    }

    fn convert_room_message(&mut self, row: &Row, room: Option<&rooms::Room>) -> MessageResult {
        let Some(room) = room else {
            let reason = text!("the room was temporary or has been destroyed");
            return Err((reason, format!("roomID {}", row.text("roomid"))));
        };
        let message = self.extract_message(row, Category::RoomMessages, MessageType::Groupchat, &|| {
            row.location(&room.name)
        })?;
        if message.kind == Kind::Message(MessageType::Chat) {
            return Err((
                text!("private messages must not appear in a room's history"),
                row.location(&room.name),
            ));
        }
        let sender = self
            .snapshot
            .jids
            .parse(row.text("sender"))
            .unwrap_or_else(|| room.jid.clone());
        let message = to_room_history(message, &room.jid, row.text("nickname"));
        Ok((
            serialize(&message),
            vec![archive_copy(
                Some((RecordKind::Room, room.name.clone())),
                &sender,
                false,
            )],
        ))
    }

    /// Converts a row from the Monitoring plugin's archive.
    ///
    /// The sender and the recipient each get a copy if they are local. The compliance archive gets another if
    /// `has_compliance_archive` is set.
    fn convert_archived_message(&mut self, row: &Row, has_compliance_archive: bool) -> MessageResult {
        let jids = &self.snapshot.jids;
        let location = || row.location(&format!("{} → {}", row.text("fromjid"), row.text("tojid")));
        let [from, to] = [["fromjid", "fromjidresource"], ["tojid", "tojidresource"]].map(|[bare, resource]| {
            let jid = jids.parse(row.text(bare))?;
            Some(
                row.non_empty(resource)
                    .and_then(|resource| jid.with_resource(resource).ok())
                    .unwrap_or(jid),
            )
        });
        let (from, to) = from.zip(to).ok_or_else(|| (invalid_jid(), location()))?;
        let is_in_room = jids.is_room_jid(&to);
        let private_recipient = row.non_empty("ispmforjid").and_then(|jid| jids.parse(jid));
        let kind = if is_in_room && private_recipient.is_none() {
            MessageType::Groupchat
        } else {
            MessageType::Chat
        };
        let mut message = self.extract_message(row, Category::Messages, kind, &location)?;
        message
            .children
            .retain(|child| !child.is_in(ns::STANZA_IDS) || child.name() != "stanza-id");

        let archive_owner_for = |jid: &Jid| {
            jids.local_user(jid)
                .map(|user| Some((RecordKind::Account, user.to_owned())))
        };
        let mut copies = Vec::new();
        if is_in_room {
            // For messages in a room, the plugin stores the sender's nickname as the resource of the room's JID.
            let room = to.to_bare();
            let occupant = message.to.take().filter(|jid| jid.bare_str() == to.bare_str());
            message
                .children
                .retain(|child| !child.is_in(ns::ADDRESSES) && !child.is_in(ns::OCCUPANT_ID));
            if message.kind == Kind::Message(MessageType::Groupchat) && private_recipient.is_none() {
                if !has_compliance_archive {
                    let reason = text!(
                        "this is the Monitoring plugin's copy of a room message, which only a compliance archive \
                         needs"
                    );
                    return Err((reason, room.to_string()));
                }
                return Ok((
                    serialize(&message.from(from.clone()).to(room)),
                    vec![archive_copy(None, &from, false)],
                ));
            }
            if !message.has("x", ns::MUC_USER) {
                message = message.child(&Element::new("x", ns::MUC_USER));
            }
            if let Some((owner, recipient)) = private_recipient.and_then(|jid| archive_owner_for(&jid).zip(Some(jid))) {
                let stanza = Some(serialize(&message.clone().from(to.clone()).to(recipient)));
                copies.push(MessageCopy {
                    stanza,
                    ..archive_copy(owner, &to, false)
                });
            }
            message = message.from(from.clone()).to(occupant.unwrap_or(room));
        } else {
            // Older plugin versions store the resources only in the stanza.
            message.from = message
                .from
                .filter(|jid| jid.bare_str() == from.bare_str())
                .or(Some(from.clone()));
            message.to = message
                .to
                .filter(|jid| jid.bare_str() == to.bare_str())
                .or(Some(to.clone()));
            let peer = message.from.as_ref().unwrap_or(&from);
            copies.extend(archive_owner_for(&to).map(|owner| archive_copy(owner, peer, false)));
        }
        if from.bare_str() != to.bare_str() {
            copies.extend(
                archive_owner_for(&from).map(|owner| archive_copy(owner, message.to.as_ref().unwrap_or(&to), true)),
            );
        }
        copies.extend(has_compliance_archive.then(|| archive_copy(None, &from, false)));
        match copies.is_empty() {
            true => Err((
                text!(
                    "neither party is an account on this host; if they use another of its domains, import with \
                     --alias"
                ),
                location(),
            )),
            false => Ok((serialize(&message), copies)),
        }
    }

    /// Extracts a row's message, rebuilding it from the subject and body for old rows that have no stanza.
    fn extract_message(
        &mut self,
        row: &Row,
        category: Category,
        kind: MessageType,
        location: &dyn Fn() -> String,
    ) -> Result<Stanza, (Text, String)> {
        let parsed = row
            .non_empty("stanza")
            .map(|xml| self.parse_stanza(xml, category, location));
        if let Some(message) = parsed
            .clone()
            .flatten()
            .filter(|stanza| matches!(stanza.kind, Kind::Message(_)))
        {
            return Ok(message);
        }

        let mut message = Stanza::message(kind);
        for (column, text) in ["subject", "body"]
            .into_iter()
            .filter_map(|column| Some((column, row.non_empty(column)?)))
        {
            let text = self.sanitize(text, MAX_BODY_BYTES, category, location);
            message = message.child(&Element::new(column, ns::CLIENT).text(text));
        }
        if message.children.is_empty() {
            return Err((text!("the row has neither text nor a well-formed stanza"), location()));
        } else if parsed.is_some() {
            self.report_altered(
                category,
                text!("the stanza is malformed, so only its text is imported"),
                location(),
            );
        }
        Ok(message)
    }
}

/// A serialized stanza and its archive copies, or the reason for skipping the row and its location in Openfire.
type MessageResult = Result<(String, Vec<MessageCopy>), (Text, String)>;

/// Creates a copy for the archive of `owner`, or for the compliance archive if it is `None`. `is_sent` indicates
/// whether the owner is the message's sender.
fn archive_copy(owner: Option<(RecordKind, String)>, peer: &Jid, is_sent: bool) -> MessageCopy {
    MessageCopy {
        owner,
        owner_id: 0,
        peer: peer.to_string(),
        is_sent,
        stanza: None,
    }
}

/// Returns whether this is the empty subject that Openfire logs for each new room, rather than a real message.
fn is_empty_subject(row: &Row) -> bool {
    row.get("subject") == Some("") && row.non_empty("body").is_none()
}

/// Converts a message to the form used in Hearth's room history. This strips Openfire's IDs, which mean nothing to
/// Hearth, and the sender's real JID, which must not leak to other occupants.
pub(super) fn to_room_history(mut message: Stanza, room: &Jid, nick: &str) -> Stanza {
    let stripped_namespaces = [
        ns::OCCUPANT_ID,
        ns::ADDRESSES,
        ns::DELAY,
        ns::MUC_USER,
        "jabber:x:delay",
    ];
    message
        .children
        .retain(|child| !stripped_namespaces.contains(&child.ns()) && !child.is("stanza-id", ns::STANZA_IDS));
    let from = room.with_resource(nick).unwrap_or_else(|_| room.clone());
    Stanza {
        kind: Kind::Message(MessageType::Groupchat),
        to: None,
        ..message.from(from)
    }
}

/// Returns the first of four consecutive IDs reserved for a message sent at `at`.
///
/// The IDs are for the recipient's archive, the sender's archive, the compliance archive and the offline queue, in that
/// order. `sequence` distinguishes messages sent in the same millisecond.
pub(super) fn base_message_id(at: Timestamp, sequence: i64) -> i64 {
    LogId::first_at(at).raw() + sequence.rem_euclid(1024) * 4
}

/// Returns the day that a message ID falls on, in days since the Unix epoch.
pub(crate) fn day_for_message_id(id: i64) -> i64 {
    day_number(LogId::from_raw(id).timestamp())
}

fn day_number(at: Timestamp) -> i64 {
    at.as_second() / 86_400
}
