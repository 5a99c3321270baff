//! Message Retraction (XEP-0424) and Moderated Message Retraction (XEP-0425). A retracted message is replaced by a
//! tombstone in the archive.
//!
//! Both protocols have a legacy format that wraps the payload in `<apply-to/>` (XEP-0422). Many clients support only
//! one format, so the room accepts either and sends both.

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, MessageType, Stanza, StanzaError, ns,
    xep::{datetime, retraction},
};
use storage::LogId;

use super::messages;
use crate::{
    administration::is_service, message_log::LoggedMessage, notification::occupant_id, permissions::Permission,
    room_request::RoomRequest,
};

/// Fallback body (XEP-0428) for clients that support neither format.
const FALLBACK: &str = "A moderator has retracted a message, but your app cannot hide it.";

/// Retracts one of the sender's own messages and broadcasts the retraction.
pub(super) fn retract(request: &mut RoomRequest<'_>, id: &str) -> Result<(), StanzaError> {
    let by_stanza_id = id.parse().ok().and_then(|id| find(request, id));
    let Some(message) = by_stanza_id.or_else(|| find_own(request, id)) else {
        // Broadcast anyway: clients may still have a message that the room did not store.
        let unverified_retraction = retraction::find(request.stanza).cloned();
        return messages::send_groupchat(request, unverified_retraction.as_slice());
    };
    if message.sender.bare_str() != request.sender.bare_str() {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you can only retract your own messages",
        ));
    }

    let tombstones = [
        tombstone(request).maybe_attr("id", request.stanza.id.as_deref()),
        retraction::legacy_marker(&message.stanza, request.inputs.clock.id_to_time(request.sequence)),
    ];
    replace_with_tombstones(request, &message, &tombstones);

    let requested_id = request
        .stanza
        .find("apply-to", ns::FASTEN)
        .and_then(|element| element.attr("id"));
    let stanza_id = message.id.to_string();
    // The legacy format may name the message by the origin ID that its sender chose (XEP-0359). Ignore an origin ID
    // that looks like a stanza ID, since clients could take it to mean another user's message.
    let origin_id = retraction::origin_id(&message.stanza).filter(|id| id.parse::<LogId>().is_err());
    let legacy_id = requested_id.filter(|id| *id == stanza_id).or(origin_id);
    let formats = [
        Element::new("retract", ns::RETRACT).attr("id", &stanza_id),
        apply_to(&legacy_id.unwrap_or(stanza_id)).child(Element::new("retract", ns::LEGACY_RETRACT)),
    ];
    messages::send_groupchat(request, &formats.each_ref().map(Child::from_element))
}

/// Retracts any user's message on behalf of a moderator or server administrator.
pub(crate) fn moderate(request: &mut RoomRequest<'_>, id: LogId, reason: Option<&str>) -> Result<(), StanzaError> {
    let moderator = moderated_element(request)?;
    let message = find(request, id).ok_or(Condition::ItemNotFound)?;
    let reason = |namespace| reason.map(|text| Element::new("reason", namespace).text(text));
    let current_format = |outer: Element| outer.child(moderator.clone()).children_from(reason(ns::RETRACT));
    let legacy_format = |inner: Element| {
        Element::new("moderated", ns::LEGACY_MODERATE)
            .maybe_attr("by", moderator.get("by"))
            .child(inner)
            .children_from(reason(ns::LEGACY_MODERATE))
    };
    let tombstones = [
        current_format(tombstone(request)),
        legacy_format(retraction::legacy_marker(
            &message.stanza,
            request.inputs.clock.id_to_time(request.sequence),
        )),
    ];
    replace_with_tombstones(request, &message, &tombstones);

    let id = id.to_string();
    let announcement = Stanza::message(MessageType::Groupchat)
        .from(request.room.jid.clone())
        .id(&request.sequence.to_string())
        .child(&current_format(Element::new("retract", ns::RETRACT).attr("id", &id)))
        .child(&apply_to(&id).child(legacy_format(Element::new("retract", ns::LEGACY_RETRACT))))
        .child(&Element::new("fallback", ns::FALLBACK).attr("for", ns::RETRACT))
        .child(&Element::new("body", ns::CLIENT).text(FALLBACK));
    messages::publish(request, announcement);
    Ok(())
}

/// Finds a message by stanza ID, either in the history cache or prefetched from the database.
fn find(request: &RoomRequest<'_>, id: LogId) -> Option<Arc<LoggedMessage>> {
    let in_memory = request.room.messages.iter().find(|message| message.id == id);
    in_memory
        .or(request
            .inputs
            .target_message
            .as_ref()
            .filter(|message| message.id == id))
        .cloned()
}

/// Finds the sender's latest cached message with this client-assigned ID, which older clients use instead of the stanza
/// ID.
fn find_own(request: &RoomRequest<'_>, id: &str) -> Option<Arc<LoggedMessage>> {
    let has_id =
        |stanza: &Stanza| stanza.id.as_deref() == Some(id) || retraction::origin_id(stanza).as_deref() == Some(id);
    let mut messages = request.room.messages.iter().rev();
    let found =
        messages.find(|message| message.sender.bare_str() == request.sender.bare_str() && has_id(&message.stanza));
    found.cloned()
}

fn apply_to(id: &str) -> Element {
    Element::new("apply-to", ns::FASTEN).attr("id", id)
}

/// Builds a tombstone stamped with the time of the request.
fn tombstone(request: &RoomRequest<'_>) -> Element {
    Element::new("retracted", ns::RETRACT).attr(
        "stamp",
        datetime::format(request.inputs.clock.id_to_time(request.sequence)),
    )
}

/// Checks that the sender may moderate and builds the `<moderated/>` element. A server administrator is not an
/// occupant, so the action is attributed to the room.
fn moderated_element(request: &RoomRequest<'_>) -> Result<Element, StanzaError> {
    let moderated = Element::new("moderated", ns::MODERATE);
    if is_service(request.sender, &request.room.jid) {
        return Ok(moderated.attr("by", &request.room.jid));
    }
    if !request.may(Permission::ModerateMessages) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only moderators may retract other users' messages",
        ));
    }
    let moderator = request.occupant()?;
    Ok(moderated
        .attr("by", &moderator.occupant_jid)
        .child(occupant_id(&moderator.id)))
}

/// Replaces a message's content with tombstones in both the cache and the log, keeping the sender's occupant ID.
fn replace_with_tombstones(request: &mut RoomRequest<'_>, message: &LoggedMessage, tombstones: &[Element]) {
    let mut stanza = message.stanza.clone();
    stanza.children.retain(|child| child.is("occupant-id", ns::OCCUPANT_ID));
    stanza.children.extend(tombstones.iter().map(Child::from_element));
    let replacement = Arc::new(LoggedMessage {
        stanza,
        ..message.clone()
    });
    Arc::make_mut(&mut request.room.messages).replace(Arc::clone(&replacement));
    request.output.tombstone = Some(replacement);
}
