//! The *record*: a partial replica of a room, kept by each node that has occupants in it.
//!
//! The node that runs the room, its *owner node*, keeps the records up to date by sending deltas. If it fails, every
//! node sends its record to the new owner node as a multi-part *report*, and the new owner rebuilds the room from the
//! reports.

use std::collections::{BTreeMap, VecDeque};

use protocol::Jid;
use storage::LogId;

use crate::{
    message_log::{LoggedMessage, RequestId},
    wire::{RecordDelta, Report, SessionRecord},
};

/// Number of request IDs kept to detect resent messages. More messages are unlikely to be in flight to one room.
pub(crate) const MAX_RECENT_REQUESTS: usize = 1000;
/// Maximum number of sessions per report part. Room presence is limited in size, so a part fits in one message.
const SESSIONS_PER_PART: usize = 40;
/// Maximum number of nicknames per report part.
const NICKS_PER_PART: usize = 500;

/// One node's view of a room.
#[derive(Debug, Clone, Default)]
pub(crate) struct Record {
    /// Database ID of the room that the sessions joined.
    pub(crate) room: Option<i64>,
    /// Sessions served by the node. They are boxed because a B-tree allocates eleven slots at a time, and a node often
    /// serves only one or two of a room's occupants.
    pub(crate) sessions: BTreeMap<Jid, Box<SessionRecord>>,
    /// Nickname and presence version of every occupant visible to those sessions.
    pub(crate) visible_occupants: BTreeMap<String, i64>,
    /// Request IDs of recent messages, oldest first.
    pub(crate) recent_request_ids: VecDeque<RequestId>,
    /// Sequence number of the last change applied.
    pub(crate) last_sequence: i64,
    /// ID of the last archived message that the sessions have received, or that preceded their joins. Unlike
    /// `last_sequence`, an expelled owner cannot advance it past its successor's messages.
    pub(crate) last_message: Option<LogId>,
}

impl Record {
    /// Applies a delta. The record is cleared if no sessions remain on the node.
    pub(crate) fn apply(&mut self, delta: RecordDelta) {
        for session in &delta.removed_sessions {
            self.sessions.remove(session);
        }
        self.sessions.extend(
            delta
                .sessions
                .into_iter()
                .map(|session| (session.jid.clone(), Box::new(session))),
        );
        if self.sessions.is_empty() {
            *self = Self::default();
            return;
        }

        self.room = delta.room.or(self.room);
        for nick in &delta.removed_nicks {
            self.visible_occupants.remove(nick);
        }
        self.visible_occupants.extend(delta.visible_occupants);
        for request_id in delta.request_ids {
            push_recent(&mut self.recent_request_ids, request_id);
        }
        self.last_sequence = self.last_sequence.max(delta.last_sequence);
        self.last_message = self.last_message.max(delta.last_message);
    }

    /// Returns the archive position after which the sessions need messages, or `None` if it is unknown.
    pub(crate) fn position(&self) -> Option<LogId> {
        let last_change = (self.last_sequence > 0).then(|| LogId::from_raw(self.last_sequence));
        self.last_message.or(last_change)
    }

    /// Returns whether the sessions have yet to receive `message`.
    pub(crate) fn has_missed(&self, message: &LoggedMessage) -> bool {
        let is_imported = message.request_id.is_none() && message.id.raw() <= self.last_sequence;
        !is_imported && self.position().is_some_and(|position| message.id > position)
    }

    /// Splits the record into one or more parts that each fit in a message.
    pub(crate) fn to_report(&self) -> Vec<Report> {
        let sessions: Vec<&SessionRecord> = self.sessions.values().map(Box::as_ref).collect();
        let visible: Vec<_> = self
            .visible_occupants
            .iter()
            .map(|(nick, version)| (nick.clone(), *version))
            .collect();
        let sessions = sessions.chunks(SESSIONS_PER_PART).map(|sessions| RecordDelta {
            sessions: sessions.iter().copied().cloned().collect(),
            ..RecordDelta::default()
        });
        let visible = visible.chunks(NICKS_PER_PART).map(|visible| RecordDelta {
            visible_occupants: visible.to_vec(),
            ..RecordDelta::default()
        });
        let last = RecordDelta {
            room: self.room,
            request_ids: self.recent_request_ids.iter().copied().collect(),
            last_sequence: self.last_sequence,
            last_message: self.last_message,
            ..RecordDelta::default()
        };
        let parts = sessions.chain(visible).map(|delta| Report {
            delta,
            is_last_part: false,
            ..Report::default()
        });
        let last = Report {
            delta: last,
            is_last_part: true,
            ..Report::default()
        };
        parts.chain([last]).collect()
    }
}

/// Appends a request ID, evicting the oldest if the list is full.
pub(crate) fn push_recent(request_ids: &mut VecDeque<RequestId>, request_id: RequestId) {
    if request_ids.len() >= MAX_RECENT_REQUESTS {
        request_ids.pop_front();
    }
    request_ids.push_back(request_id);
}

/// Sorts request IDs merged from several sources by age, removes duplicates, and keeps only the most recent.
pub(crate) fn keep_recent(request_ids: &mut VecDeque<RequestId>) {
    let mut sorted = Vec::from(std::mem::take(request_ids));
    // Request numbers are derived from the clock, so they are comparable across processes.
    sorted.sort_unstable_by_key(|request_id| (request_id.number, request_id.process_id));
    sorted.dedup();
    request_ids.extend(&sorted[sorted.len().saturating_sub(MAX_RECENT_REQUESTS)..]);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use protocol::{PresenceType, Stanza};

    fn session(number: usize) -> SessionRecord {
        SessionRecord {
            jid: format!("user{number}@localhost/a").parse().unwrap(),
            id: None,
            nick: format!("user{number}"),
            role: "participant".into(),
            affiliation: "none".into(),
            version: 1,
            is_present: true,
            is_detached: false,
            presence: Stanza::presence(PresenceType::Available),
        }
    }

    fn large_record() -> Record {
        let mut record = Record::default();
        record.apply(RecordDelta {
            sessions: (0..120).map(session).collect(),
            visible_occupants: (0..1200).map(|number| (format!("user{number}"), 1)).collect(),
            request_ids: (0..3).map(|number| RequestId { process_id: 7, number }).collect(),
            last_sequence: 5,
            ..RecordDelta::default()
        });
        record
    }

    #[test]
    fn report_round_trips_in_bounded_parts() {
        let record = large_record();
        let parts = record.to_report();
        assert!(parts.iter().all(|part| part.delta.sessions.len() <= SESSIONS_PER_PART));
        assert_eq!(parts.iter().filter(|part| part.is_last_part).count(), 1);
        assert!(parts.last().unwrap().is_last_part);
        let mut copy = Record::default();
        for part in parts {
            copy.apply(part.delta);
        }
        assert_eq!(format!("{copy:?}"), format!("{record:?}"));
    }

    #[test]
    fn record_is_cleared_when_last_session_leaves() {
        let mut record = large_record();
        let removed_sessions: Vec<Jid> = record.sessions.keys().cloned().collect();
        record.apply(RecordDelta {
            removed_sessions,
            visible_occupants: vec![("somebody".into(), 2)],
            last_sequence: 6,
            ..RecordDelta::default()
        });
        assert!(
            record.visible_occupants.is_empty() && record.recent_request_ids.is_empty() && record.last_sequence == 0
        );
        assert_eq!(record.to_report().len(), 1);
    }
}
