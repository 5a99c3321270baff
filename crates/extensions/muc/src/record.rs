//! The partial replica of a room kept by each node that has occupants in it.
//!
//! The owner node keeps these records up to date. If it fails, its successor rebuilds the room from them.

use std::collections::{BTreeMap, VecDeque};

use protocol::Jid;

use crate::{
    logged::Origin,
    wire::{Knowledge, Report, SessionRecord},
};

/// Number of message origins kept for deduplication. More are unlikely to be in flight to one room.
pub(crate) const RECENT_MAX: usize = 1000;
/// Maximum number of sessions per report part. Room presence is limited in size, so a part fits in one message.
const SESSIONS_PER_PART: usize = 40;
/// Maximum number of nicknames per report part.
const NICKS_PER_PART: usize = 500;

/// One node's view of a room.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    /// Database ID of the room that the sessions joined.
    pub(crate) room: Option<i64>,
    /// Sessions served by the node.
    pub(crate) sessions: BTreeMap<Jid, SessionRecord>,
    /// Nickname and presence version of every occupant visible to those sessions.
    pub(crate) visible: BTreeMap<String, i64>,
    /// Origins of recent messages, oldest first.
    pub(crate) messages: VecDeque<Origin>,
    /// Sequence number of the last change applied.
    pub(crate) last_sequence: i64,
}

impl Record {
    /// Applies a delta. The record is cleared if no sessions remain on the node.
    pub(crate) fn apply(&mut self, new: Knowledge) {
        for session in &new.left {
            self.sessions.remove(session);
        }
        self.sessions
            .extend(new.sessions.into_iter().map(|session| (session.jid.clone(), session)));
        if self.sessions.is_empty() {
            *self = Self::default();
            return;
        }

        self.room = new.room.or(self.room);
        for nick in &new.vanished {
            self.visible.remove(nick);
        }
        self.visible.extend(new.visible);
        for message in new.messages {
            note(&mut self.messages, message);
        }
        self.last_sequence = self.last_sequence.max(new.last_sequence);
    }

    /// Splits the record into one or more parts that each fit in a message.
    pub(crate) fn report(&self) -> Vec<Report> {
        let sessions: Vec<&SessionRecord> = self.sessions.values().collect();
        let visible: Vec<_> = self
            .visible
            .iter()
            .map(|(nick, version)| (nick.clone(), *version))
            .collect();
        let sessions = sessions.chunks(SESSIONS_PER_PART).map(|sessions| Knowledge {
            sessions: sessions.iter().copied().cloned().collect(),
            ..Knowledge::default()
        });
        let visible = visible.chunks(NICKS_PER_PART).map(|visible| Knowledge {
            visible: visible.to_vec(),
            ..Knowledge::default()
        });
        let last = Knowledge {
            room: self.room,
            messages: self.messages.iter().copied().collect(),
            last_sequence: self.last_sequence,
            ..Knowledge::default()
        };
        let parts = sessions.chain(visible).map(|knowledge| Report {
            knowledge,
            is_complete: false,
        });
        let last = Report {
            knowledge: last,
            is_complete: true,
        };
        parts.chain([last]).collect()
    }
}

/// Appends a message origin, evicting the oldest if the list is full.
pub(crate) fn note(messages: &mut VecDeque<Origin>, message: Origin) {
    if messages.len() >= RECENT_MAX {
        messages.pop_front();
    }
    messages.push_back(message);
}

/// Sorts origins merged from several sources by age, removes duplicates, and keeps only the most recent.
pub(crate) fn keep_recent(messages: &mut VecDeque<Origin>) {
    let mut sorted = Vec::from(std::mem::take(messages));
    // Request numbers are derived from the clock, so they are comparable across processes.
    sorted.sort_unstable_by_key(|message| (message.number, message.process));
    sorted.dedup();
    messages.extend(&sorted[sorted.len().saturating_sub(RECENT_MAX)..]);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use protocol::{PresenceType, Stanza};

    fn session(number: usize) -> SessionRecord {
        SessionRecord {
            jid: format!("user{number}@localhost/a").parse().unwrap(),
            nick: format!("user{number}"),
            role: "participant".into(),
            affiliation: "none".into(),
            version: 1,
            presence: Stanza::presence(PresenceType::Available),
        }
    }

    fn full() -> Record {
        let mut record = Record::default();
        record.apply(Knowledge {
            sessions: (0..120).map(session).collect(),
            visible: (0..1200).map(|number| (format!("user{number}"), 1)).collect(),
            messages: (0..3).map(|number| Origin { process: 7, number }).collect(),
            last_sequence: 5,
            ..Knowledge::default()
        });
        record
    }

    #[test]
    fn a_report_has_everything_in_small_parts() {
        let record = full();
        let parts = record.report();
        assert!(
            parts
                .iter()
                .all(|part| part.knowledge.sessions.len() <= SESSIONS_PER_PART)
        );
        assert_eq!(parts.iter().filter(|part| part.is_complete).count(), 1);
        assert!(parts.last().unwrap().is_complete);
        let mut copy = Record::default();
        for part in parts {
            copy.apply(part.knowledge);
        }
        assert_eq!(format!("{copy:?}"), format!("{record:?}"));
    }

    #[test]
    fn a_node_without_people_in_the_room_forgets_it() {
        let mut record = full();
        let left: Vec<Jid> = record.sessions.keys().cloned().collect();
        record.apply(Knowledge {
            left,
            visible: vec![("somebody".into(), 2)],
            last_sequence: 6,
            ..Knowledge::default()
        });
        assert!(record.visible.is_empty() && record.messages.is_empty() && record.last_sequence == 0);
        assert_eq!(record.report().len(), 1);
    }
}
