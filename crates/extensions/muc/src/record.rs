//! Record that a node with occupants of a room keeps of it. The owner of the room keeps it up to date. When the owner
//! dies, the next one builds the room from the records of all nodes.

use std::collections::{BTreeMap, VecDeque};

use protocol::Jid;

use crate::{
    logged::Origin,
    wire::{Knowledge, Report, SessionRecord},
};

/// Messages that a node remembers. More can hardly be on their way to a room at the same time.
pub(crate) const RECENT_MAX: usize = 1000;
/// Sessions in one part of a report. It fits into a message, because presence in a room is small.
const SESSIONS_PER_PART: usize = 40;
/// Nicknames in one part of a report.
const NICKS_PER_PART: usize = 500;

/// Knowledge of one node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    /// ID of the room that the sessions have entered.
    pub(crate) room: Option<i64>,
    /// Sessions on the node.
    pub(crate) sessions: BTreeMap<Jid, SessionRecord>,
    /// Everybody whom the occupants on the node see, with the version of the presence.
    pub(crate) visible: BTreeMap<String, i64>,
    /// Recent messages, oldest first.
    pub(crate) messages: VecDeque<Origin>,
    /// Sequence number of the last change that the node knows.
    pub(crate) last_sequence: i64,
}

impl Record {
    /// Adds what is new. Without occupants of the room, a node knows nothing of it.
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

    /// The record in parts that fit into a message each. There is at least one.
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

/// Notes a recent message, and forgets the oldest one if there are too many.
pub(crate) fn note(messages: &mut VecDeque<Origin>, message: Origin) {
    if messages.len() >= RECENT_MAX {
        messages.pop_front();
    }
    messages.push_back(message);
}

/// Sorts messages from several sources by their age, and keeps each of the recent ones once.
pub(crate) fn keep_recent(messages: &mut VecDeque<Origin>) {
    let mut sorted = Vec::from(std::mem::take(messages));
    // The numbers of all processes follow the clock.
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
