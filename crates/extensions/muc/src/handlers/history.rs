//! Discussion history sent on join (XEP-0045 §7.2.13).

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use protocol::{Stanza, xep::retraction};
use storage::{LogId, ServerClock};

use crate::{
    message_log::{LoggedMessage, has_text, is_subject_change, is_tombstone},
    request::HistoryLimits,
    room_request::RoomRequest,
    state::RoomState,
};

/// Sends recent messages to the joining session, subject to both the room's and the client's limits.
pub(super) fn send(request: &mut RoomRequest<'_>, limits: HistoryLimits) {
    let clock = &request.inputs.clock;
    let (count, earliest) = effective_limits(request.room, limits, clock.id_to_time(request.sequence));
    let mut bytes_left = limits.bytes.unwrap_or(usize::MAX);
    let mut slots_left = count;
    let messages: Vec<Stanza> = newest_first(request.room)
        .take(limits.stanzas.unwrap_or(usize::MAX))
        .take_while(|message| {
            let has_slot = slots_left > 0;
            slots_left = slots_left.saturating_sub(usize::from(uses_slot(message)));
            has_slot
        })
        .take_while(|message| clock.id_to_time(message.id) >= earliest)
        .map(|message| message.to_delayed(&request.room.jid, clock))
        .take_while(|message| {
            let rest = bytes_left.checked_sub(message.to_xml().len());
            bytes_left = rest.unwrap_or_default();
            rest.is_some()
        })
        .collect();
    for message in messages.into_iter().rev() {
        request.send_to(request.sender, message);
    }
}

/// Returns whether a join with these limits may need messages older than those in the history cache.
pub(crate) fn needs_older_history(room: &RoomState, limits: HistoryLimits, now: LogId, clock: &ServerClock) -> bool {
    let (count, earliest) = effective_limits(room, limits, clock.id_to_time(now));
    let has_earlier = newest_first(room).any(|message| clock.id_to_time(message.id) < earliest);
    limits.bytes != Some(0) && !has_earlier && newest_first(room).filter(|message| uses_slot(message)).count() < count
}

/// Returns whether a message counts against the room's history limit. Retractions and tombstones do not, or cleaning
/// up after a spammer would leave newcomers with no conversation to read.
fn uses_slot(message: &LoggedMessage) -> bool {
    let stanza = &message.stanza;
    let is_cleanup = is_tombstone(stanza) || retraction::find(stanza).is_some();
    has_text(stanza) || !is_cleanup
}

/// Returns the maximum number of messages to send and the earliest timestamp to include.
fn effective_limits(room: &RoomState, limits: HistoryLimits, now: Timestamp) -> (usize, Timestamp) {
    let room_max = usize::try_from(room.config.max_history).unwrap_or(usize::MAX);
    let count = limits.stanzas.map_or(room_max, |stanzas| stanzas.min(room_max));
    let age_cutoff = limits
        .secs
        .map(|secs| storage::earlier(now, Duration::from_secs(u64::from(secs))));
    (count, age_cutoff.max(limits.since).unwrap_or(Timestamp::MIN))
}

fn newest_first(room: &RoomState) -> impl Iterator<Item = &Arc<LoggedMessage>> {
    let messages = room.messages.iter().rev();
    messages.filter(|message| !is_subject_change(&message.stanza))
}

/// Evicts cached messages that a server administrator has deleted. The subject is kept.
pub(super) fn evict_before(request: &mut RoomRequest<'_>, before: LogId) {
    Arc::make_mut(&mut request.room.messages).evict_before(before);
}
