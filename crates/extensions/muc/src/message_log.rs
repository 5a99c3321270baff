//! The room's message log: deciding which messages to store, and converting between rows and stanzas.

use jiff::Timestamp;
use protocol::{
    Child, Element, Jid, Stanza, ns,
    xep::{
        delay::Delay,
        hints::Hint,
        retraction,
        stanza_id::{self, StanzaId},
    },
};
use serde::{Deserialize, Serialize};
use storage::{LogDirection, LogId, LogOwner, RoomId, ServerClock, StoredMessage};

/// Namespace of the internal `<origin/>` element, which holds the request ID in stored messages. It never leaves the
/// cluster.
const INTERNAL_NS: &str = "urn:hearth:room";

/// Uniquely identifies a stanza sent to a room. The sender's node resends a stanza until the room acks it, and the room
/// uses this ID to discard the duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestId {
    /// Random ID of the process that the sender is connected to.
    pub(crate) process_id: u64,
    /// Increases with each stanza from that process.
    pub(crate) number: i64,
}

/// A message that the room has broadcast.
#[derive(Debug, Clone)]
pub(crate) struct LoggedMessage {
    /// Position in the log, which is also the stanza ID (XEP-0359).
    pub(crate) id: LogId,
    /// The message as it was broadcast, minus the stanza ID.
    pub(crate) stanza: Stanza,
    /// The sender's real JID.
    pub(crate) sender: Jid,
    /// Identifies the stanza that the sender submitted. In the log, only imported messages have none.
    pub(crate) request_id: Option<RequestId>,
}

/// Returns whether a message belongs in the log: it has non-ephemeral content and no hint forbids storing it
/// (XEP-0334).
pub(crate) fn should_log(message: &Stanza) -> bool {
    if Hint::NoStore.is_in(message) || Hint::NoPermanentStore.is_in(message) {
        return false;
    }
    message.children.iter().any(|child| match child.ns() {
        ns::CLIENT => child.name() != "thread",
        ns::HINTS => child.name() == "store",
        ns::CHAT_STATES | ns::STANZA_IDS | ns::OCCUPANT_ID => false,
        _ => true,
    })
}

/// Returns whether a message is a subject change: it has a subject but no body or thread (XEP-0045 §8.1).
pub(crate) fn is_subject_change(message: &Stanza) -> bool {
    let has = |name| message.has(name, ns::CLIENT);
    has("subject") && !has("body") && !has("thread")
}

/// Returns whether a message has been replaced by a tombstone (XEP-0424 §4).
pub(crate) fn is_tombstone(message: &Stanza) -> bool {
    message.has("retracted", ns::RETRACT)
}

/// Returns whether a message has a body in the history and the archive.
pub(crate) fn has_text(message: &Stanza) -> bool {
    message.has("body", ns::CLIENT) && !has_retraction_fallback(message)
}

/// Removes a retraction's fallback text (XEP-0428), which is noise to a reader who never saw the retracted message.
fn strip_retraction_fallback(message: &mut Stanza) {
    if has_retraction_fallback(message) {
        message
            .children
            .retain(|child| !is_fallback_marker(child) && !child.is("body", ns::CLIENT));
    }
}

fn has_retraction_fallback(message: &Stanza) -> bool {
    message.children.iter().any(is_fallback_marker) && retraction::find(message).is_some()
}

fn is_fallback_marker(child: &Child) -> bool {
    child.is("fallback", ns::FALLBACK)
        && child
            .attr("for")
            .is_none_or(|feature| feature.contains("message-retract"))
}

/// Parses a row of a room's log into the message to show in the archive. Logs an error and returns `None` if the row is
/// corrupt.
#[must_use]
pub fn archived_message(row: &StoredMessage) -> Option<Stanza> {
    let mut stanza = Stanza::parse(&row.stanza)
        .inspect_err(|error| tracing::error!(target: "muc", id = %row.id, ?error, "corrupt stored message"))
        .ok()?;
    stanza.children.retain(|child| !child.is_in(INTERNAL_NS));
    strip_retraction_fallback(&mut stanza);
    Some(stanza)
}

impl LoggedMessage {
    /// Encodes the message as a log row, embedding its request ID.
    pub(crate) fn to_row(&self, room: RoomId, expires_at: Option<Timestamp>) -> StoredMessage {
        let mut stanza = self.stanza.clone();
        stanza.children.extend(self.request_id.map(RequestId::to_child));
        let mut xml = Vec::with_capacity(stanza.size());
        stanza.write_standalone(&mut xml);
        StoredMessage {
            owner: LogOwner::Room(room.get()),
            id: self.id,
            peer: self.sender.bare_str().to_owned(),
            peer_resource: self.sender.resource().unwrap_or_default().to_owned(),
            direction: LogDirection::Received,
            stanza: xml.into(),
            is_archived: true,
            is_delivered: true,
            expires_at,
            stranger_origin: None,
        }
    }

    /// Decodes a log row, or returns `None` if it is corrupt.
    pub(crate) fn from_row(row: &StoredMessage) -> Option<Self> {
        let raw_stanza = Stanza::parse(&row.stanza).ok()?;
        let stanza = archived_message(row)?;
        // The archive serves a message whose sender was stored under older JID rules, so the history must not skip it.
        // The occupant JID matches no account, which leaves the message without an author.
        let sender = row.peer_jid().parse().ok().or_else(|| stanza.from.clone())?;
        Some(Self {
            id: row.id,
            stanza,
            sender,
            request_id: raw_stanza.children.iter().find_map(RequestId::from_child),
        })
    }

    /// Returns the stanza for live delivery, with its stanza ID.
    pub(crate) fn to_live(&self, room: &Jid) -> Stanza {
        let id = StanzaId {
            id: self.id.to_string(),
            by: room.clone(),
        };
        self.stanza.clone().child(&id.to_element())
    }

    /// Returns the stanza for the join history, with its stanza ID and a delay stamp (XEP-0045 §7.2.13).
    pub(crate) fn to_delayed(&self, room: &Jid, clock: &ServerClock) -> Stanza {
        let delay = Delay::new(room.clone(), clock.id_to_time(self.id));
        let mut stanza = self.to_live(room);
        strip_retraction_fallback(&mut stanza);
        stanza.child(&delay.to_element())
    }

    /// Serializes a subject change for storage in the room's own row.
    pub(crate) fn to_subject(&self, room: &Jid) -> Vec<u8> {
        let mut xml = Vec::new();
        self.to_live(room).write_standalone(&mut xml);
        xml
    }

    /// Parses the output of [`LoggedMessage::to_subject`].
    pub(crate) fn from_subject(xml: &[u8], room: &Jid) -> Option<Self> {
        let mut stanza = Stanza::parse(xml).ok()?;
        let id: LogId = StanzaId::find(&stanza, room)?.id.parse().ok()?;
        stanza_id::strip(&mut stanza, room);
        Some(Self {
            id,
            stanza,
            sender: room.clone(),
            request_id: None,
        })
    }
}

impl RequestId {
    /// Returns the ID of a message that the room generated. It matches no request, so a resent IQ is still answered.
    pub(crate) fn generated(sequence: LogId) -> Self {
        Self {
            process_id: 0,
            number: sequence.raw(),
        }
    }

    fn to_child(self) -> Child {
        let element = Element::new("origin", INTERNAL_NS)
            .attr("process", self.process_id.to_string())
            .attr("number", self.number.to_string());
        Child::from_element(&element)
    }

    fn from_child(child: &Child) -> Option<Self> {
        if !child.is("origin", INTERNAL_NS) {
            return None;
        }
        Some(Self {
            process_id: child.attr("process")?.parse().ok()?,
            number: child.attr("number")?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn message(content: &str) -> Stanza {
        Stanza::parse(format!("<message type='groupchat'>{content}</message>").as_bytes()).unwrap()
    }

    #[test]
    fn ephemeral_messages_are_not_logged() {
        for (inside, expected) in [
            ("<body>hi</body>", true),
            ("<subject/>", true),
            ("<encrypted xmlns='urn:example'/>", true),
            ("<store xmlns='urn:xmpp:hints'/>", true),
            ("", false),
            ("<thread>1</thread>", false),
            ("<composing xmlns='http://jabber.org/protocol/chatstates'/>", false),
            ("<body>hi</body><no-store xmlns='urn:xmpp:hints'/>", false),
            ("<body>hi</body><no-permanent-store xmlns='urn:xmpp:hints'/>", false),
        ] {
            assert_eq!(should_log(&message(inside)), expected, "{inside}");
        }
    }

    #[test]
    fn row_with_unparsable_sender_is_kept_without_an_author() {
        let xml = "<message xmlns='jabber:client' type='groupchat' from='hall@rooms.localhost/Nurse'/>";
        let row = StoredMessage::archived(LogOwner::Room(1), LogId::from_raw(1), "old name@localhost", xml);
        let message = LoggedMessage::from_row(&row).unwrap();
        assert_eq!(message.sender.as_str(), "hall@rooms.localhost/Nurse");
    }

    #[test]
    fn subject_with_body_or_thread_is_not_subject_change() {
        for (inside, expected) in [
            ("<subject>Fire Burn</subject>", true),
            ("<subject/>", true),
            ("<subject>a</subject><subject xml:lang='de'>b</subject>", true),
            ("<subject/><encrypted xmlns='urn:example'/>", true),
            ("<subject>a</subject><body>b</body>", false),
            ("<subject>a</subject><thread>b</thread>", false),
            ("<body>b</body>", false),
        ] {
            assert_eq!(is_subject_change(&message(inside)), expected, "{inside}");
        }
    }

    #[test]
    fn request_id_is_stored_but_stripped_from_message() {
        let logged = LoggedMessage {
            id: LogId::from_raw(1 << 40),
            stanza: message("<body>hi</body>"),
            sender: "crone1@shakespeare.lit/desktop".parse().unwrap(),
            request_id: Some(RequestId {
                process_id: u64::MAX,
                number: 7,
            }),
        };
        let row = logged.to_row(RoomId::new(1), None);
        let decoded = LoggedMessage::from_row(&row).unwrap();
        assert_eq!(
            (decoded.id, decoded.request_id, &decoded.sender),
            (logged.id, logged.request_id, &logged.sender)
        );
        for stanza in [decoded.stanza, archived_message(&row).unwrap()] {
            assert_eq!(stanza.to_xml(), logged.stanza.to_xml());
        }
    }

    #[test]
    fn stored_subject_keeps_timestamp() {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        let logged = LoggedMessage {
            id: LogId::from_raw(5 << 12),
            stanza: message("<subject>Fire Burn</subject>"),
            sender: room.clone(),
            request_id: None,
        };
        let decoded = LoggedMessage::from_subject(&logged.to_subject(&room), &room).unwrap();
        assert_eq!(
            (decoded.id, decoded.stanza.to_xml()),
            (logged.id, logged.stanza.to_xml())
        );
    }
}
