//! Converts the rows of an Openfire database to the intermediate format defined in `crate::records`.
//!
//! A record is an entity such as an account or a room. It consists of parts, such as a password, a roster item or an
//! affiliation. Each row becomes either a part or a warning in the import report that explains why the row was skipped.

mod accounts;
mod auth_backends;
mod bookmarks;
mod contacts;
mod groups;
mod messages;
mod networks;
mod nodes;
mod passwords;
mod rooms;
mod settings;

use std::collections::{BTreeSet, HashSet};

use i18n::{Text, text};
use protocol::{Element, Jid, Stanza, element::Node, jid::escaping::to_localpart, ns};
use tokio::sync::mpsc;

use crate::{
    openfire::{
        Snapshot,
        tables::{Index, Row},
        transfer::ConvertedBatch,
    },
    records::{Category, ItemWarning, Record, RecordKind, RecordPart},
    xep0227::parse_leniently,
};

pub(crate) use messages::day_for_message_id;
pub(crate) use passwords::check_decryption_keys;
pub use settings::PropertyMapping;

/// Maximum number of records per batch. A batch's new accounts are created in one transaction, which blocks other
/// writers.
const RECORDS_PER_BATCH: usize = 100;
/// Size at which a batch is flushed.
const BATCH_BYTES: usize = 4 << 20;
const MAX_RECORD_BYTES: usize = 40 << 20;

/// Builds records from an Openfire snapshot and sends them off in batches. Each submodule adds the methods for one kind
/// of data.
struct Converter<'a> {
    snapshot: &'a Snapshot,
    /// The records stored by earlier imports. Each is removed when this import encounters it, so those that remain have
    /// been deleted in Openfire.
    previously_imported: HashSet<(RecordKind, String)>,
    /// Localparts of all accounts.
    users: BTreeSet<String>,
    sender: mpsc::Sender<ConvertedBatch>,
    batch: ConvertedBatch,
    batch_bytes: usize,
}

/// Converts all data and sends it to `sender` in dependency order, for example accounts before groups. Stops early if
/// the receiver is dropped.
///
/// `previously_imported` identifies the records that earlier imports have stored.
pub(crate) fn run(
    snapshot: &Snapshot,
    previously_imported: HashSet<(RecordKind, String)>,
    sender: mpsc::Sender<ConvertedBatch>,
) -> Result<(), Text> {
    let mut converter = Converter {
        snapshot,
        previously_imported,
        users: BTreeSet::new(),
        sender,
        batch: ConvertedBatch::default(),
        batch_bytes: 0,
    };
    for (table, line) in &snapshot.tables.unreadable_rows {
        converter.report_skipped(
            category_for_table(table),
            text!("the row is corrupt"),
            format!("{table} (line {line})"),
        );
    }
    if snapshot.is_incomplete() && !converter.previously_imported.is_empty() {
        converter.add_server_warning(text!(
            "Some rows are corrupt or missing, so data that appears to have been deleted in Openfire is kept in \
             Hearth."
        ));
    }
    if snapshot.tables.may_be_truncated {
        converter.add_server_warning(text!(
            "The table ofPubsubDefaultConf is empty, although Openfire populates it at startup. If the file was \
             truncated, copy it again."
        ));
    }

    let message_scan = converter.scan_messages()?;
    converter.convert_settings(&message_scan)?;
    let backends = converter.convert_auth_backends();
    let summary = converter.convert_accounts(&message_scan, &backends)?;
    converter.convert_groups(&backends)?;
    converter.convert_rooms(&message_scan)?;
    converter.convert_service_nodes()?;
    // Authentication backends are added after the accounts, so that the accounts already exist when a backend first
    // looks for them.
    converter.convert_access_settings(backends, &summary)?;
    converter.convert_messages(message_scan)?;
    converter.flush()
}

impl Converter<'_> {
    /// Adds a record to the batch. If several parts have the same key, the first one wins.
    fn add_record(&mut self, mut record: Record) -> Result<(), Text> {
        let mut keys = HashSet::new();
        let mut bytes = 0;
        if record.name.contains('\0') {
            for part in &record.parts {
                self.report_skipped(part.key().0, text!("invalid name"), record.location(&part.key().1));
            }
            return Ok(());
        }

        for part in std::mem::take(&mut record.parts) {
            let key = part.key();
            let size = serde_json::to_vec(&part).map_or(0, |json| json.len());
            if bytes + size > MAX_RECORD_BYTES {
                self.report_skipped(
                    key.0,
                    text!("the account or PubSub node has too much data"),
                    record.location(&key.1),
                );
            } else if keys.insert(key.clone()) {
                bytes += size;
                record.parts.push(part);
            } else {
                self.report_skipped(key.0, text!("duplicate entry"), record.location(&key.1));
            }
        }

        self.previously_imported.remove(&(record.kind, record.name.clone()));
        self.batch.records.push(record);
        self.batch_bytes += bytes;
        match self.batch.records.len() >= RECORDS_PER_BATCH || self.batch_bytes >= BATCH_BYTES {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Adds a tombstone (a record without parts) for each previously imported record of this kind that Openfire no
    /// longer has.
    ///
    /// Adds none if the snapshot is incomplete, because a missing record then does not prove that it was deleted.
    fn add_tombstones(&mut self, kind: RecordKind) -> Result<(), Text> {
        let deleted: BTreeSet<_> = self
            .previously_imported
            .iter()
            .filter(|(record_kind, _)| *record_kind == kind && !self.snapshot.is_incomplete())
            .map(|(_, name)| name.clone())
            .collect();
        deleted
            .into_iter()
            .try_for_each(|name| self.add_record(Record::new(kind, name, Vec::new())))?;
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Text> {
        self.batch_bytes = 0;
        self.sender
            .blocking_send(std::mem::take(&mut self.batch))
            .map_err(Text::untranslated)
    }

    /// Reports data that is not imported.
    fn report_skipped(&mut self, category: Category, reason: Text, location: String) {
        self.batch.item_warnings.push(ItemWarning {
            category,
            is_skipped: true,
            reason,
            location,
        });
    }

    /// Reports data that is imported with changes.
    fn report_altered(&mut self, category: Category, reason: Text, location: String) {
        self.batch.item_warnings.push(ItemWarning {
            category,
            is_skipped: false,
            reason,
            location,
        });
    }

    /// Adds a warning that concerns the server as a whole rather than a particular row.
    fn add_server_warning(&mut self, text: Text) {
        self.batch.server_warnings.push(text);
    }

    /// Reports the rows that were never claimed from `index` as skipped, because the account, group or room that they
    /// belong to does not exist. `column` identifies each row in the report.
    fn report_orphans(&mut self, index: &Index<'_>, category: Category, column: &str) -> Result<(), Text> {
        for row in index.unclaimed() {
            let reason = orphan_reason();
            self.report_skipped(category, reason, row?.text(column).to_owned());
        }
        Ok(())
    }

    /// Parses stored XML and rewrites its JIDs to the new domain. Malformed XML is reported as skipped.
    fn parse_xml(
        &mut self,
        xml: &str,
        parent_ns: &str,
        category: Category,
        location: &dyn Fn() -> String,
    ) -> Option<Element> {
        let parsed = self.try_parse_xml(xml, parent_ns, category, location);
        if parsed.is_none() {
            self.report_skipped(category, text!("malformed XML"), location());
        }
        parsed
    }

    fn try_parse_xml(
        &mut self,
        xml: &str,
        parent_ns: &str,
        category: Category,
        location: &dyn Fn() -> String,
    ) -> Option<Element> {
        let (mut element, has_replaced) = parse_leniently(xml, parent_ns).ok()?;
        if has_replaced {
            self.report_altered(category, replaced_characters_reason(), location());
        }
        self.snapshot.jids.rewrite(&mut element);
        Some(element)
    }

    /// Parses a stored stanza, dropping a `from` or `to` attribute that is not a valid JID.
    fn parse_stanza(&mut self, xml: &str, category: Category, location: &dyn Fn() -> String) -> Option<Stanza> {
        let mut element = self.try_parse_xml(xml, ns::CLIENT, category, location)?;
        set_stanza_namespace(&mut element);
        element
            .attributes
            .retain(|(name, value)| !matches!(name.as_str(), "from" | "to") || value.parse::<Jid>().is_ok());
        let mut stanza = Stanza::from_element(&element)?.ok()?;
        // Carbons (XEP-0280) are generated by servers and never stored, so a carbon element in a stored stanza was
        // forged by its sender. Remove it, because clients would trust it.
        stanza.children.retain(|child| !child.is_in(ns::CARBONS));
        Some(stanza)
    }

    /// Replaces characters that XML forbids and truncates the text to `max` bytes, reporting either change.
    fn sanitize(&mut self, text: &str, max: usize, category: Category, location: &dyn Fn() -> String) -> String {
        let is_forbidden =
            |ch: char| ch < ' ' && !matches!(ch, '\t' | '\n' | '\r') || matches!(ch, '\u{fffe}' | '\u{ffff}');
        let mut clean = text.replace(is_forbidden, "\u{fffd}");
        if clean != text {
            self.report_altered(category, replaced_characters_reason(), location());
        }
        if clean.len() > max {
            clean.truncate(clean.floor_char_boundary(max));
            self.report_altered(category, text!("text was truncated to {max} bytes"), location());
        }
        clean
    }

    /// Indexes a table by its normalized `username` column.
    fn index_by_user<'d>(snapshot: &'d Snapshot, table: &str) -> Result<Index<'d>, Text> {
        snapshot
            .tables
            .index(table, |row| to_localpart(row.text("username")).unwrap_or_default())
    }

    /// Returns whether `jid` belongs to the imported host but has no account.
    ///
    /// Permissions for such a JID must not be imported, because anyone who later registered the username would inherit
    /// them.
    fn is_missing_user(&self, jid: &Jid) -> bool {
        if !self.has_only_internal_users() {
            return false;
        }
        let user = self.snapshot.jids.local_user(jid);
        user.is_some_and(|user| !self.users.contains(user))
    }

    /// Returns whether every account is in `ofUser`, meaning that there is no external user provider.
    fn has_only_internal_users(&self) -> bool {
        self.snapshot
            .properties
            .providers("user")
            .iter()
            .all(|provider| provider.starts_with("Default"))
    }
}

fn replaced_characters_reason() -> Text {
    text!("invalid XML characters were replaced")
}

fn orphan_reason() -> Text {
    text!("the owning account, group, room or PubSub node does not exist in Openfire")
}

fn invalid_jid() -> Text {
    text!("invalid JID")
}

/// Moves a stanza into the client namespace. Openfire stores stanzas with either no namespace or the s2s one.
fn set_stanza_namespace(element: &mut Element) {
    if matches!(element.ns.as_str(), "" | ns::SERVER | ns::CLIENT) {
        element.ns = ns::CLIENT.into();
        for node in &mut element.nodes {
            if let Node::Element(child) = node {
                set_stanza_namespace(child);
            }
        }
    }
}

/// Serializes a stanza in Hearth's storage format.
fn serialize(stanza: &Stanza) -> String {
    let mut xml = Vec::with_capacity(stanza.size());
    stanza.write_standalone(&mut xml);
    String::from_utf8(xml).unwrap_or_default()
}

fn property(name: &str, value: impl Into<String>) -> RecordPart {
    let name = name.to_owned();
    let value = value.into();
    RecordPart::Property {
        name,
        value,
        entry_key: None,
    }
}

/// Builds one entry of a list-valued property.
fn list_entry(name: &str, value: &str) -> RecordPart {
    let entry_key = value.split('=').next().map(str::to_owned);
    let name = name.to_owned();
    let value = value.to_owned();
    RecordPart::Property { name, value, entry_key }
}

/// Looks up a property in rows that have `name` and `propValue` columns.
fn property_value<'r>(rows: &'r [Row], name: &str) -> Option<&'r str> {
    rows.iter().find(|row| row.text("name") == name)?.non_empty("propvalue")
}

/// Maps an Openfire table to its report category.
fn category_for_table(table: &str) -> Category {
    // Skip the `of` prefix that all of Openfire's table names have.
    match &table.to_lowercase()[2..] {
        "user" => Category::Accounts,
        "userscram" => Category::Passwords,
        "userflag" => Category::Locks,
        "userprop" | "presence" => Category::AccountProperties,
        "roster" | "rostergroups" => Category::RosterItems,
        "vcard" => Category::Vcards,
        "offline" => Category::OfflineMessages,
        "private" => Category::PrivateXml,
        "privacylist" => Category::BlockedJids,
        "group" | "groupprop" => Category::Groups,
        "groupuser" => Category::GroupMembers,
        "mucroom" => Category::Rooms,
        "mucaffiliation" | "mucmember" => Category::RoomAffiliations,
        "mucconversationlog" => Category::RoomMessages,
        "messagearchive" => Category::Messages,
        "pubsubitem" => Category::PubsubItems,
        other if other.starts_with("pubsub") => Category::PubsubNodes,
        other if other.starts_with("bookmark") => Category::Bookmarks,
        _ => Category::Properties,
    }
}
