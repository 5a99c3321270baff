//! Occupants of other servers who have gone without a word (XEP-0045 §18.1.2, "ghost users").
//!
//! Servers give the same errors for a client that is gone, for a sender whom it has blocked, and for a full mailbox. So
//! an error for another occupant's stanza proves nothing: that occupant may have provoked it. The room then sends a
//! probe in its own name, and believes the answer to that.

use protocol::{Condition, Jid, MessageType, Stanza, StanzaError, sasl::scram::Hash};

/// Bytes of the id of a probe. It is written in hexadecimal.
const PROBE_ID_BYTES: usize = 12;

/// What an error says about a client.
pub(crate) enum Verdict {
    Stays,
    Gone,
    /// A [`probe`] will tell.
    Unknown,
}

/// Judges an error from the address of a client on another server. `key` is the secret of the service.
pub(crate) fn judge(key: &[u8], room: &Jid, client: &Jid, stanza: &Stanza) -> Verdict {
    let Some(error) = StanzaError::of(stanza).filter(|error| !router::is_in_doubt(error)) else {
        return Verdict::Stays;
    };
    match error.condition {
        // The whole server is out of reach, whoever writes. The stanza has waited for it for minutes.
        Condition::RemoteServerNotFound | Condition::RemoteServerTimeout => Verdict::Gone,
        // Most servers use `service-unavailable` (RFC 6121 §8.5.3.2), which is not in the list of the XEP.
        Condition::Gone
        | Condition::ItemNotFound
        | Condition::JidMalformed
        | Condition::RecipientUnavailable
        | Condition::Redirect
        | Condition::ServiceUnavailable => match stanza.to.as_ref().and_then(Jid::resource) {
            Some(_) => Verdict::Unknown,
            None if stanza.id.as_deref() == Some(&probe_id(key, room, client)) => Verdict::Gone,
            // It may answer an invitation. Another probe would never end with a server that drops ids.
            None => Verdict::Stays,
        },
        _ => Verdict::Stays,
    }
}

/// An empty message. Clients do not show it, and a server returns it if the client is gone (RFC 6121 §8.5.3.2.1).
pub(crate) fn probe(key: &[u8], room: &Jid, client: &Jid) -> Stanza {
    let message = Stanza::message(MessageType::Groupchat).from(room.clone());
    message.id(&probe_id(key, room, client))
}

/// An id that no occupant can give to a stanza.
fn probe_id(key: &[u8], room: &Jid, client: &Jid) -> String {
    let parts = [b"probe\0", room.as_str().as_bytes(), b"\0", client.as_str().as_bytes()];
    data_encoding::HEXLOWER.encode(&Hash::Sha256.hmac(key, &parts)[..PROBE_ID_BYTES])
}
