//! XEP-0424: Message Retraction, and XEP-0425: Moderated Message Retraction. The archive keeps a note in place of the
//! message.
//!
//! Both have an old form, which wraps its elements in `<apply-to/>` (XEP-0422). Many clients know only one form. So the
//! room takes either, and sends both.

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, MessageType, Stanza, StanzaError, ns,
    xep::{datetime, retraction},
};
use storage::LogId;

use super::messages;
use crate::{
    administration::is_service, logged::Logged, notification::occupant_id, rights::Right, room_request::RoomRequest,
};

/// Text for clients that know neither form (XEP-0428).
const FALLBACK: &str = "A moderator has retracted a message, but your app cannot hide it.";

/// The sender takes back an own message. Everybody gets the message that says so.
pub(super) fn retract(request: &mut RoomRequest<'_>, id: &str) -> Result<(), StanzaError> {
    let by_stanza_id = id.parse().ok().and_then(|id| find(request, id));
    let Some(message) = by_stanza_id.or_else(|| find_own(request, id)) else {
        // Clients may still have a message that the room has not kept.
        let unknown = retraction::find(request.stanza).cloned();
        return messages::speak(request, unknown.as_slice());
    };
    if message.sender.bare_str() != request.sender.bare_str() {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you can only take back your own messages",
        ));
    }
    let notes = [
        retracted(request).maybe_attr("id", request.stanza.id.as_deref()),
        retraction::old_note(&message.stanza, request.facts.clock.time_of(request.now)),
    ];
    replace(request, &message, &notes);
    let old = request
        .stanza
        .find("apply-to", ns::FASTEN)
        .and_then(|old| old.attr("id"));
    let stanza_id = message.id.to_string();
    // An origin ID that looks like a stanza ID could name the message of somebody else.
    let origin_id = retraction::origin_id(&message.stanza).filter(|id| id.parse::<LogId>().is_err());
    let old_id = old.filter(|old| *old == stanza_id).or(origin_id);
    let forms = [
        Element::new("retract", ns::RETRACT).attr("id", &stanza_id),
        apply_to(&old_id.unwrap_or(stanza_id)).child(Element::new("retract", ns::OLD_RETRACT)),
    ];
    messages::speak(request, &forms.each_ref().map(Child::from_element))
}

/// A moderator retracts a message of anybody, or an administrator of the server does.
pub(crate) fn moderate(request: &mut RoomRequest<'_>, id: LogId, reason: Option<&str>) -> Result<(), StanzaError> {
    let moderator = moderator(request)?;
    let message = find(request, id).ok_or(Condition::ItemNotFound)?;
    let reason = |namespace| reason.map(|text| Element::new("reason", namespace).text(text));
    let new = |outer: Element| outer.child(moderator.clone()).children_from(reason(ns::RETRACT));
    let old = |inner: Element| {
        Element::new("moderated", ns::OLD_MODERATE)
            .maybe_attr("by", moderator.get("by"))
            .child(inner)
            .children_from(reason(ns::OLD_MODERATE))
    };
    let notes = [
        new(retracted(request)),
        old(retraction::old_note(
            &message.stanza,
            request.facts.clock.time_of(request.now),
        )),
    ];
    replace(request, &message, &notes);
    let id = id.to_string();
    let announcement = Stanza::message(MessageType::Groupchat)
        .from(request.room.address.clone())
        .id(&request.now.to_string())
        .child(&new(Element::new("retract", ns::RETRACT).attr("id", &id)))
        .child(&apply_to(&id).child(old(Element::new("retract", ns::OLD_RETRACT))))
        .child(&Element::new("fallback", ns::FALLBACK).attr("for", ns::RETRACT))
        .child(&Element::new("body", ns::CLIENT).text(FALLBACK));
    messages::publish(request, announcement);
    Ok(())
}

fn find(request: &RoomRequest<'_>, id: LogId) -> Option<Arc<Logged>> {
    let in_memory = request.room.messages.iter().find(|message| message.id == id);
    in_memory
        .or(request.facts.message.as_ref().filter(|message| message.id == id))
        .cloned()
}

/// The last message in memory to which the sender has given this ID. Older clients name their messages by it.
fn find_own(request: &RoomRequest<'_>, id: &str) -> Option<Arc<Logged>> {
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

/// Note that a message was retracted now.
fn retracted(request: &RoomRequest<'_>) -> Element {
    Element::new("retracted", ns::RETRACT).attr("stamp", datetime::format(request.facts.clock.time_of(request.now)))
}

/// Element that names the moderator. An administrator of the server is in no room, so the room itself is named.
fn moderator(request: &RoomRequest<'_>) -> Result<Element, StanzaError> {
    let moderated = Element::new("moderated", ns::MODERATE);
    if is_service(request.sender, &request.room.address) {
        return Ok(moderated.attr("by", &request.room.address));
    }
    if !request.may(Right::ModerateMessages) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only moderators may retract the messages of others",
        ));
    }
    let moderator = request.occupant()?;
    Ok(moderated
        .attr("by", &moderator.address)
        .child(occupant_id(&moderator.id)))
}

/// Replaces the content of a message in memory and in the log. The id of its sender stays.
fn replace(request: &mut RoomRequest<'_>, message: &Logged, notes: &[Element]) {
    let mut stanza = message.stanza.clone();
    stanza.children.retain(|child| child.is("occupant-id", ns::OCCUPANT_ID));
    stanza.children.extend(notes.iter().map(Child::from_element));
    let replacement = Arc::new(Logged {
        stanza,
        ..message.clone()
    });
    Arc::make_mut(&mut request.room.messages).replace(Arc::clone(&replacement));
    request.output.replaced = Some(replacement);
}
