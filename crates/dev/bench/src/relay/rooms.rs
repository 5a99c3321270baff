//! Minimal rooms for the relay: messages go to every occupant, but presence is not broadcast.

use super::peer::write_formatted;
use crate::scan;
use crate::wire::Writers;
use foldhash::fast::FixedState;
use std::collections::HashMap;

/// Occupants' connection slots, keyed by room JID.
#[derive(Debug, Default)]
pub(super) struct Rooms(HashMap<Vec<u8>, Vec<usize>, FixedState>);

pub(super) fn is_groupchat(message: &[u8]) -> bool {
    scan::attribute(message, b"type") == Some(b"groupchat")
}

impl Rooms {
    /// Forwards a message unchanged to every occupant.
    pub(super) fn forward(&self, message: &[u8], out: &mut Writers) {
        let room = scan::attribute(message, b"to").unwrap_or_default();
        for slot in self.0.get(room).into_iter().flatten() {
            out.outbox(*slot).extend_from_slice(message);
        }
    }

    /// Treats directed presence as a join or leave, and confirms it with self-presence (XEP-0045 §7.2.2, §7.14).
    pub(super) fn handle_presence(&mut self, slot: usize, presence: &[u8], outbox: &mut Vec<u8>) {
        let Some(occupant_jid) = scan::attribute(presence, b"to") else {
            return;
        };
        let room = memchr::memchr(b'/', occupant_jid).map_or(occupant_jid, |slash| &occupant_jid[..slash]);
        let occupants = self.0.entry(room.to_vec()).or_default();
        let is_leaving = scan::attribute(presence, b"type") == Some(b"unavailable");
        match is_leaving {
            true => occupants.retain(|occupant| *occupant != slot),
            false => occupants.push(slot),
        }
        let kind = if is_leaving { " type='unavailable'" } else { "" };
        write_formatted(
            outbox,
            format_args!(
                "<presence from='{}'{kind}><x xmlns='http://jabber.org/protocol/muc#user'><status code='110'/></x>\
                 </presence>",
                String::from_utf8_lossy(occupant_jid)
            ),
        );
    }

    /// Removes a client from all rooms.
    pub(super) fn leave(&mut self, slot: usize) {
        self.0.retain(|_, occupants| {
            occupants.retain(|occupant| *occupant != slot);
            !occupants.is_empty()
        });
    }
}
