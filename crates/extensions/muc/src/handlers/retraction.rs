//! Message Retraction (XEP-0424) and Moderated Message Retraction (XEP-0425). A retracted message is replaced by a
//! tombstone in the archive.
//!
//! Both protocols have a legacy format that wraps the payload in `<apply-to/>` (XEP-0422). Many clients support only
//! one format, so the room accepts either and sends both.
//!
//! A moderation notice has no fallback body. A client that supports neither format could not tell which message it
//! refers to, so removing 60 spam messages would only show that client 60 more.

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, MessageType, Stanza, StanzaError, ns,
    xep::{datetime, retraction},
};
use storage::LogId;

use super::{messages, subject};
use crate::{
    administration::is_service,
    corrections,
    message_log::{LoggedMessage, is_tombstone},
    notification::occupant_id,
    permissions::Permission,
    room_request::RoomRequest,
};

/// Retracts one of the sender's own messages and broadcasts the retraction.
pub(super) fn retract(request: &mut RoomRequest<'_>, id: &str) -> Result<(), StanzaError> {
    let by_stanza_id = id.parse().ok().and_then(|id| find(request, id));
    // Older clients use their own ID instead of the stanza ID.
    let by_client_id = || corrections::find_own(&request.room.messages, request.sender, id).cloned();
    let Some(message) = by_stanza_id.or_else(by_client_id) else {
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

    let now = request.inputs.clock.id_to_time(request.sequence);
    let marker = tombstone(request).maybe_attr("id", request.stanza.id.as_deref());
    let markers = |version: &Stanza| [marker.clone(), retraction::legacy_marker(version, now)];
    let author = request.occupant()?;
    for version in replace_with_tombstones(request, &message, markers) {
        let id = version.to_string();
        let further = Stanza::message(MessageType::Groupchat)
            .from(author.occupant_jid.clone())
            .child(&Element::new("retract", ns::RETRACT).attr("id", &id))
            .child(&apply_to(&id).child(Element::new("retract", ns::LEGACY_RETRACT)))
            .child(&occupant_id(&author.id));
        request.output.follow_ups.push(further);
    }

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
    let now = request.inputs.clock.id_to_time(request.sequence);
    let marker = current_format(tombstone(request));
    let markers = |version: &Stanza| [marker.clone(), legacy_format(retraction::legacy_marker(version, now))];
    let other_versions = replace_with_tombstones(request, &message, markers);

    let room = request.room.jid.clone();
    let notice = |version: LogId| {
        let id = version.to_string();
        Stanza::message(MessageType::Groupchat)
            .from(room.clone())
            .child(&current_format(Element::new("retract", ns::RETRACT).attr("id", &id)))
            .child(&apply_to(&id).child(legacy_format(Element::new("retract", ns::LEGACY_RETRACT))))
    };
    request.output.follow_ups.extend(other_versions.into_iter().map(notice));
    announce(request, notice(id));
    Ok(())
}

/// Stores and broadcasts a retraction or follow-up that the room has built.
pub(crate) fn announce(request: &mut RoomRequest<'_>, retraction: Stanza) {
    let id = request.sequence.to_string();
    messages::publish(request, retraction.id(&id));
}

/// Rejects a correction of a recently retracted message, which would bring that message back.
pub(super) fn check_correction(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    let original = corrections::corrected_id(request.stanza)
        .and_then(|id| corrections::find_own(&request.room.messages, request.sender, &id));
    if original.is_some_and(|original| is_tombstone(&original.stanza)) {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "a retracted message cannot be corrected",
        ));
    }
    Ok(())
}

/// Finds a message by stanza ID.
fn find(request: &RoomRequest<'_>, id: LogId) -> Option<Arc<LoggedMessage>> {
    known_messages(request).find(|message| message.id == id).cloned()
}

/// Returns the messages prefetched from the database, followed by the history cache.
fn known_messages<'a>(request: &'a RoomRequest<'_>) -> impl Iterator<Item = &'a Arc<LoggedMessage>> {
    let uncached = request.inputs.uncached_messages.iter();
    uncached.chain(request.room.messages.iter())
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

/// Replaces the content of every version of `target` with `markers`, in both the cache and the log.
///
/// Returns the other versions whose retraction must be announced. A client knows a corrected message by the stanza ID
/// of either its first or its latest version.
fn replace_with_tombstones(
    request: &mut RoomRequest<'_>,
    target: &LoggedMessage,
    markers: impl Fn(&Stanza) -> [Element; 2],
) -> Vec<LogId> {
    let mut versions = corrections::versions(target, known_messages(request));
    versions.retain(|version| version.id == target.id || !is_tombstone(&version.stanza));
    for version in &versions {
        subject::clear_if_set_by(request, version);

        let mut stanza = version.stanza.clone();
        stanza.children.retain(|child| child.is("occupant-id", ns::OCCUPANT_ID));
        // The links let clients show a single tombstone, and let the room recognize the remaining and future versions.
        let elements = markers(&version.stanza)
            .into_iter()
            .chain(corrections::links(&version.stanza));
        stanza
            .children
            .extend(elements.map(|element| Child::from_element(&element)));
        let tombstone = Arc::new(LoggedMessage {
            stanza,
            ..LoggedMessage::clone(version)
        });
        Arc::make_mut(&mut request.room.messages).replace(Arc::clone(&tombstone));
        request.output.tombstones.push(tombstone);
    }

    let ends = versions.first().into_iter().chain(versions.last());
    ends.map(|version| version.id).filter(|id| *id != target.id).collect()
}
