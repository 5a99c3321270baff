//! Turns Openfire's rows into records. Each row becomes a part, or a note that says why not.

mod accounts;
mod bookmarks;
mod contacts;
mod groups;
mod messages;
mod networks;
mod nodes;
mod passwords;
mod rooms;
mod settings;
mod sources;

use std::collections::{BTreeSet, HashSet};

use i18n::{Text, text};
use protocol::{Element, Jid, Stanza, element::Node, jid::escaping::localpart, ns};
use tokio::sync::mpsc;

use crate::{
    openfire::{
        Data,
        tables::{Index, Row},
        transfer::Converted,
    },
    records::{Category, Note, Part, Record, RecordKind},
    xep0227::parse_leniently,
};

pub(crate) use messages::day_of;
pub(crate) use passwords::check_keys;
pub use settings::Counterpart;

/// Records in one batch. New accounts are created in one transaction, and other writers wait for that.
const RECORDS_AT_ONCE: usize = 100;
/// Size from which a batch is sent, and the maximum size of a record, in bytes.
const BATCH_BYTES: usize = 4 << 20;
const RECORD_BYTES_MAX: usize = 40 << 20;

struct Converter<'a> {
    data: &'a Data,
    /// The records of earlier imports that this one has not come across yet.
    known: HashSet<(RecordKind, String)>,
    /// Localparts of all accounts.
    users: BTreeSet<String>,
    sender: mpsc::Sender<Converted>,
    batch: Converted,
    batch_bytes: usize,
}

/// Converts all data, in the order in which it can be stored. It ends when the receiver is dropped.
pub(crate) fn all(
    data: &Data,
    known: HashSet<(RecordKind, String)>,
    sender: mpsc::Sender<Converted>,
) -> Result<(), Text> {
    let mut converter = Converter {
        data,
        known,
        users: BTreeSet::new(),
        sender,
        batch: Converted::default(),
        batch_bytes: 0,
    };
    for (table, line) in &data.tables.unreadable {
        converter.lose(
            category_of(table),
            text!("the row is damaged"),
            format!("{table} (line {line})"),
        );
    }
    if data.is_incomplete() && !converter.known.is_empty() {
        converter.remark(text!(
            "Some rows are damaged or missing, so data that appears to be deleted in Openfire is not deleted here."
        ));
    }
    if data.tables.may_be_cut {
        converter.remark(text!(
            "The table ofPubsubDefaultConf is empty, although Openfire fills it when it starts. If the file was cut off, copy it \
             again."
        ));
    }
    let survey = converter.survey_messages()?;
    converter.settings(&survey)?;
    let sources = converter.sources();
    let needs = converter.accounts(&survey, &sources)?;
    converter.groups(&sources)?;
    converter.rooms(&survey)?;
    converter.service_nodes()?;
    // After the accounts, so that the sources find them.
    converter.access(sources, &needs)?;
    converter.messages(survey)?;
    converter.flush()
}

impl Converter<'_> {
    /// Adds a record to the batch. Of parts with the same key, the first one counts.
    fn add(&mut self, mut record: Record) -> Result<(), Text> {
        let (mut keys, mut bytes) = (HashSet::new(), 0);
        if record.name.contains('\0') {
            for part in &record.parts {
                self.lose(
                    part.key().0,
                    text!("its name is not valid"),
                    record.place(&part.key().1),
                );
            }
            return Ok(());
        }
        for part in std::mem::take(&mut record.parts) {
            let (key, size) = (part.key(), serde_json::to_vec(&part).map_or(0, |json| json.len()));
            if bytes + size > RECORD_BYTES_MAX {
                self.lose(
                    key.0,
                    text!("its account or node has too much data"),
                    record.place(&key.1),
                );
            } else if keys.insert(key.clone()) {
                bytes += size;
                record.parts.push(part);
            } else {
                self.lose(key.0, text!("this is a duplicate"), record.place(&key.1));
            }
        }
        self.known.remove(&(record.kind, record.name.clone()));
        self.batch.records.push(record);
        self.batch_bytes += bytes;
        match self.batch.records.len() >= RECORDS_AT_ONCE || self.batch_bytes >= BATCH_BYTES {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Adds a record without parts for each of this kind that Openfire no longer has.
    fn add_deleted(&mut self, kind: RecordKind) -> Result<(), Text> {
        let deleted: BTreeSet<_> = self
            .known
            .iter()
            .filter(|(its, _)| *its == kind && !self.data.is_incomplete())
            .map(|(_, name)| name.clone())
            .collect();
        deleted
            .into_iter()
            .try_for_each(|name| self.add(Record::new(kind, name, Vec::new())))?;
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Text> {
        self.batch_bytes = 0;
        self.sender
            .blocking_send(std::mem::take(&mut self.batch))
            .map_err(Text::untranslated)
    }

    /// Notes something that is left out.
    fn lose(&mut self, category: Category, why: Text, place: String) {
        self.batch.notes.push(Note {
            category,
            is_loss: true,
            why,
            place,
        });
    }

    /// Notes something that is taken over with a difference.
    fn differ(&mut self, category: Category, why: Text, place: String) {
        self.batch.notes.push(Note {
            category,
            is_loss: false,
            why,
            place,
        });
    }

    fn remark(&mut self, text: Text) {
        self.batch.remarks.push(text);
    }

    /// Notes the rows of an index that belong to nothing. `column` names their owner.
    fn lose_rest(&mut self, index: &Index<'_>, category: Category, column: &str) -> Result<(), Text> {
        for row in index.rest() {
            let why = no_owner();
            self.lose(category, why, row?.text(column).to_owned());
        }
        Ok(())
    }

    /// Parses stored XML, and gives its addresses the new domain. Notes it as lost if it is not well-formed.
    fn xml(&mut self, xml: &str, parent_ns: &str, category: Category, place: &dyn Fn() -> String) -> Option<Element> {
        let parsed = self.try_xml(xml, parent_ns, category, place);
        if parsed.is_none() {
            self.lose(category, text!("it is not well-formed XML"), place());
        }
        parsed
    }

    fn try_xml(
        &mut self,
        xml: &str,
        parent_ns: &str,
        category: Category,
        place: &dyn Fn() -> String,
    ) -> Option<Element> {
        let (mut element, has_replaced) = parse_leniently(xml, parent_ns).ok()?;
        if has_replaced {
            self.differ(category, replaced_characters(), place());
        }
        self.data.addresses.rewrite(&mut element);
        Some(element)
    }

    /// Parses a stored stanza. An address in it that is not valid is `None`.
    fn stanza(&mut self, xml: &str, category: Category, place: &dyn Fn() -> String) -> Option<Stanza> {
        let mut element = self.try_xml(xml, ns::CLIENT, category, place)?;
        set_stanza_namespace(&mut element);
        element
            .attributes
            .retain(|(name, value)| !matches!(name.as_str(), "from" | "to") || value.parse::<Jid>().is_ok());
        let mut stanza = Stanza::from_element(&element)?.ok()?;
        // Only a server makes carbons, and it does not store them. Clients would believe a forged one.
        stanza.children.retain(|child| !child.is_in(ns::CARBONS));
        Some(stanza)
    }

    /// A text for XML: without the characters that XML forbids, and with at most `max` bytes.
    fn text(&mut self, text: &str, max: usize, category: Category, place: &dyn Fn() -> String) -> String {
        let is_forbidden =
            |it: char| it < ' ' && !matches!(it, '\t' | '\n' | '\r') || matches!(it, '\u{fffe}' | '\u{ffff}');
        let mut clean = text.replace(is_forbidden, "\u{fffd}");
        if clean != text {
            self.differ(category, replaced_characters(), place());
        }
        if clean.len() > max {
            clean.truncate(clean.floor_char_boundary(max));
            self.differ(category, text!("a text was cut off after {max} bytes"), place());
        }
        clean
    }

    /// Indexes a table by the normalised names in its column `username`.
    fn by_user<'d>(data: &'d Data, table: &str) -> Result<Index<'d>, Text> {
        data.tables
            .index(table, |row| localpart(row.text("username")).unwrap_or_default())
    }

    /// Whether an address is at the host, but is no account there. Whoever registered it would get its rights.
    fn is_missing_user(&self, jid: &Jid) -> bool {
        let user = self.data.addresses.user(jid).filter(|_| self.has_only_own_users());
        user.is_some_and(|user| !self.users.contains(user))
    }

    /// Whether `ofUser` has all accounts.
    fn has_only_own_users(&self) -> bool {
        self.data
            .properties
            .providers("user")
            .iter()
            .all(|it| it.starts_with("Default"))
    }
}

fn replaced_characters() -> Text {
    text!("characters that XML does not allow were replaced")
}

fn no_owner() -> Text {
    text!("its account, group, room or node does not exist in Openfire")
}

fn invalid_address() -> Text {
    text!("its address is not valid")
}

/// Openfire stores stanzas without their namespace, or with that of a server's stream.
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

/// A stanza as this server stores it.
fn stored(stanza: &Stanza) -> String {
    let mut xml = Vec::with_capacity(stanza.size());
    stanza.write_standalone(&mut xml);
    String::from_utf8(xml).unwrap_or_default()
}

fn property(name: &str, value: impl Into<String>) -> Part {
    let (name, value) = (name.to_owned(), value.into());
    Part::Property {
        name,
        value,
        entry: None,
    }
}

/// One entry of a property that is a list.
fn entry(name: &str, value: &str) -> Part {
    let entry = value.split('=').next().map(str::to_owned);
    let (name, value) = (name.to_owned(), value.to_owned());
    Part::Property { name, value, entry }
}

/// The value of a property, in rows with the columns `name` and `propValue`.
fn value_in<'r>(rows: &'r [Row], name: &str) -> Option<&'r str> {
    rows.iter().find(|row| row.text("name") == name)?.filled("propvalue")
}

/// The kind of data in a table.
fn category_of(table: &str) -> Category {
    match &table.to_lowercase()[2..] {
        "user" => Category::Accounts,
        "userscram" => Category::Passwords,
        "userflag" => Category::Locks,
        "userprop" | "presence" => Category::Values,
        "roster" | "rostergroups" => Category::Contacts,
        "vcard" => Category::Profiles,
        "offline" => Category::OfflineMessages,
        "private" => Category::PrivateXml,
        "privacylist" => Category::Blocked,
        "group" | "groupprop" => Category::Groups,
        "groupuser" => Category::Members,
        "mucroom" => Category::Rooms,
        "mucaffiliation" | "mucmember" => Category::Affiliations,
        "mucconversationlog" => Category::RoomMessages,
        "messagearchive" => Category::Messages,
        "pubsubitem" => Category::Items,
        other if other.starts_with("pubsub") => Category::Nodes,
        other if other.starts_with("bookmark") => Category::Bookmarks,
        _ => Category::Properties,
    }
}
