//! Detects "ghost users": remote occupants who disappeared without leaving the room (XEP-0045 §18.1.2).
//!
//! Servers return the same errors for a disconnected client, a blocked sender and a full offline queue. The bounce of
//! another occupant's stanza therefore proves nothing, since that occupant may have provoked it. In that case the room
//! sends its own probe and acts only if the probe bounces.

use protocol::{Condition, Jid, MessageType, Stanza, StanzaError, sasl::scram::Hash};

/// Length of a probe ID before hex encoding.
const PROBE_ID_BYTES: usize = 12;

/// Whether a client is still present, as inferred from a bounce.
pub(crate) enum Liveness {
    Present,
    Gone,
    /// Inconclusive; the room should send a [`probe`].
    Unknown,
}

/// Determines whether a bounce shows that a remote client is gone. `hmac_key` is the MUC service's secret.
pub(crate) fn classify_bounce(hmac_key: &[u8], room: &Jid, client: &Jid, stanza: &Stanza) -> Liveness {
    // An "in doubt" error only means that the server-to-server stream broke, which says nothing about the client.
    let Some(error) = StanzaError::from_stanza(stanza).filter(|error| !router::is_delivery_unknown(error)) else {
        return Liveness::Present;
    };
    match error.condition {
        // The remote server is unreachable for every sender, and the stanza has already been queued for minutes.
        Condition::RemoteServerNotFound | Condition::RemoteServerTimeout => Liveness::Gone,
        // Most servers use `service-unavailable` (RFC 6121 §8.5.3.2), although the XEP does not list it.
        Condition::Gone
        | Condition::ItemNotFound
        | Condition::JidMalformed
        | Condition::RecipientUnavailable
        | Condition::Redirect
        | Condition::ServiceUnavailable => match stanza.to.as_ref().and_then(Jid::resource) {
            // The bounce is addressed to a nickname, so the stanza came from another occupant.
            Some(_) => Liveness::Unknown,
            None if stanza.id.as_deref() == Some(&probe_id(hmac_key, room, client)) => Liveness::Gone,
            // The stanza came from the room but is not recognizable as a probe, and may have been an invitation.
            // Sending a probe now would loop forever if the remote server omits IDs from its bounces.
            None => Liveness::Present,
        },
        _ => Liveness::Present,
    }
}

/// Builds an empty groupchat message, which clients do not display and servers bounce if the client is gone (RFC 6121
/// §8.5.3.2.1).
pub(crate) fn probe(hmac_key: &[u8], room: &Jid, client: &Jid) -> Stanza {
    let message = Stanza::message(MessageType::Groupchat).from(room.clone());
    message.id(&probe_id(hmac_key, room, client))
}

/// Derives an ID that occupants cannot forge.
fn probe_id(hmac_key: &[u8], room: &Jid, client: &Jid) -> String {
    let parts = [b"probe\0", room.as_str().as_bytes(), b"\0", client.as_str().as_bytes()];
    data_encoding::HEXLOWER.encode(&Hash::Sha256.hmac(hmac_key, &parts)[..PROBE_ID_BYTES])
}
