//! XEP-0424: Message Retraction, and XEP-0425: Moderated Message Retraction. The archive keeps a note in place of the
//! message.

use std::sync::Arc;

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::datetime};
use storage::LogId;

use super::messages;
use crate::{act::Act, administration::is_service, logged::Logged, notice::occupant_id, rights::Right};

/// The sender takes back an own message. Everybody gets the message that says so.
pub(super) fn retract(act: &mut Act<'_>, id: LogId) -> Result<(), StanzaError> {
    if let Some(message) = find(act, id) {
        if message.sender.bare_str() != act.sender.bare_str() {
            return Err(StanzaError::with_text(
                Condition::Forbidden,
                "you can only take back your own messages",
            ));
        }
        let note = retracted(act).maybe_attr("id", act.stanza.id.as_deref());
        replace(act, &message, &note);
    }
    messages::speak(act)
}

/// A moderator retracts a message of anybody, or an administrator of the server does.
pub(crate) fn moderate(act: &mut Act<'_>, id: LogId, reason: Option<&str>) -> Result<(), StanzaError> {
    let moderator = moderator(act)?;
    let message = find(act, id).ok_or(Condition::ItemNotFound)?;
    let note = retracted(act)
        .child(moderator.clone())
        .children_from(reason_element(reason));
    replace(act, &message, &note);
    let retract = Element::new("retract", ns::RETRACT).attr("id", id.to_string());
    let announcement = Stanza::message(MessageType::Groupchat)
        .from(act.room.address.clone())
        .id(&act.now.to_string())
        .child(&retract.child(moderator).children_from(reason_element(reason)));
    messages::publish(act, announcement);
    Ok(())
}

fn find(act: &Act<'_>, id: LogId) -> Option<Arc<Logged>> {
    let in_memory = act.room.messages.iter().find(|message| message.id == id);
    in_memory
        .or(act.facts.message.as_ref().filter(|message| message.id == id))
        .cloned()
}

/// Note that a message was retracted now.
fn retracted(act: &Act<'_>) -> Element {
    Element::new("retracted", ns::RETRACT).attr("stamp", datetime::format_micros(act.now.timestamp()))
}

/// Element that names the moderator. An administrator of the server is in no room, so the room itself is named.
fn moderator(act: &Act<'_>) -> Result<Element, StanzaError> {
    let moderated = Element::new("moderated", ns::MODERATE);
    if is_service(act.sender, &act.room.address) {
        return Ok(moderated.attr("by", &act.room.address));
    }
    if !act.may(Right::ModerateMessages) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only moderators may retract the messages of others",
        ));
    }
    let moderator = act.occupant()?;
    Ok(moderated
        .attr("by", &moderator.address)
        .child(occupant_id(&moderator.id)))
}

fn reason_element(reason: Option<&str>) -> Option<Element> {
    reason.map(|text| Element::new("reason", ns::RETRACT).text(text))
}

/// Replaces the content of a message in memory and in the log. The id of its sender stays.
fn replace(act: &mut Act<'_>, message: &Logged, note: &Element) {
    let mut stanza = message.stanza.clone();
    stanza.children.retain(|child| child.is("occupant-id", ns::OCCUPANT_ID));
    let replacement = Arc::new(Logged {
        stanza: stanza.child(note),
        ..message.clone()
    });
    Arc::make_mut(&mut act.room.messages).replace(Arc::clone(&replacement));
    act.output.replaced = Some(replacement);
}
