//! Storage encoding for events. Payloads are stored as ready-made JSON, so a node can forward events written by a newer
//! version.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use crate::{
    LogId, ServerClock,
    events::{Content, EventAttributes, EventData, EventType, Filter},
};

/// A stored event. It borrows from its *block*, the run of encoded events that makes up one database row.
// This layout is persisted, so the fields must never change.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct EventRecord<'a> {
    id: i64,
    kind: &'a str,
    /// The hosts that the event concerns, for matching filters. Unused entries are empty.
    #[serde(borrow)]
    hosts: [&'a str; 2],
    /// The JIDs that the event concerns, for matching filters. Unused entries are empty.
    #[serde(borrow)]
    addresses: [&'a str; 2],
    /// [`EventData`] as JSON.
    data: &'a str,
    /// [`Content`] as JSON. Empty if there is none.
    content: &'a str,
}

impl<'a> EventRecord<'a> {
    pub(super) fn encode(
        id: LogId,
        attributes: &EventAttributes<'_>,
        data: &EventData,
        content: Option<&Content>,
    ) -> Vec<u8> {
        const INFALLIBLE: &str = "events contain only strings and numbers";
        let data = serde_json::to_string(data).expect(INFALLIBLE);
        let content = content.map_or_else(String::new, |content| serde_json::to_string(content).expect(INFALLIBLE));
        let record = EventRecord {
            id: id.raw(),
            kind: attributes.kind.name(),
            hosts: attributes.hosts,
            addresses: attributes.addresses,
            data: &data,
            content: &content,
        };
        let mut encoded = Vec::with_capacity(data.len() + content.len() + 160);
        postcard::to_extend(&record, &mut encoded).expect(INFALLIBLE);
        encoded
    }

    /// Iterates over the records in `block`, yielding each with its encoded bytes.
    pub(super) fn decode(mut block: &'a [u8]) -> impl Iterator<Item = (Self, &'a [u8])> {
        std::iter::from_fn(move || match postcard::take_from_bytes::<Self>(block) {
            Ok((record, rest)) => Some((record, block.split_off(..block.len() - rest.len())?)),
            Err(_) if block.is_empty() => None,
            Err(error) => {
                tracing::error!(target: "events", %error, "skipping corrupt stored events");
                None
            }
        })
    }

    /// Returns the event's ID, which also encodes its timestamp.
    #[must_use]
    pub fn id(&self) -> LogId {
        LogId::from_raw(self.id)
    }

    /// Renders the record for a subscriber as a single-line JSON [`crate::events::Event`]. Returns `None` if `filter`
    /// excludes it or its type is unknown.
    #[must_use]
    pub fn to_json(&self, position: i64, filter: &Filter, clock: &ServerClock) -> Option<String> {
        let attributes = EventAttributes {
            kind: EventType::named(self.kind)?,
            hosts: self.hosts,
            addresses: self.addresses,
        };
        if !filter.matches(&attributes) {
            return None;
        }
        let id = self.id();
        let members = self.data.strip_prefix('{')?.strip_suffix('}')?;
        let mut json = String::with_capacity(members.len() + self.content.len() + 120);
        let time = clock.id_to_time(id);
        let _ = write!(
            json,
            r#"{{"id":"{id}","timestamp":"{time}","cursor":"{position}",{members}"#
        );
        if filter.include_content && !self.content.is_empty() {
            json.extend([r#","content":"#, self.content]);
        }
        json.push('}');
        Some(json)
    }
}
