//! XEP-0486: MUC Avatars. A vCard with a picture of the room.

use protocol::{Condition, Element, PresenceType, Stanza, StanzaError, ns, sasl::scram::Hash, xep::avatar};

use crate::{
    notification::{Notification, configuration_message, status},
    rights::Right,
    room_request::{Answer, RoomRequest},
    state::RoomState,
};

/// Maximum size of the vCard in bytes.
const MAX_BYTES: usize = 128 * 1024;

/// Answers with the vCard.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Answer, StanzaError> {
    let vcard = request.facts.vcard.clone().map(Answer::Result);
    vcard.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "this room has no vCard"))
}

/// Stores the vCard; an empty one removes it.
pub(super) fn set(request: &mut RoomRequest<'_>, vcard: Element) -> Result<(), StanzaError> {
    if !request.may(Right::Configure) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only owners may change the picture of a room",
        ));
    }
    if vcard.to_xml().len() > MAX_BYTES {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the picture is too large",
        ));
    }
    request.room.avatar_hash = hash(&vcard).map(Into::into);
    request.output.vcard = Some(vcard);
    let notification = configuration_message(request.room, &[status::CONFIGURATION_CHANGED]);
    request.output.notifications.push(notification);
    request
        .output
        .notifications
        .push(Notification::to_everybody(presence(request.room)));
    Ok(())
}

/// Sends the hash of the picture to the sender, who has just entered.
pub(super) fn send(request: &mut RoomRequest<'_>) {
    if request.room.avatar_hash.is_some() {
        request.tell(request.sender, presence(request.room));
    }
}

/// Presence of the room itself with the hash, as in XEP-0153. Many clients learn of a picture only by it.
fn presence(room: &RoomState) -> Stanza {
    let mut presence = Stanza::presence(PresenceType::Available).from(room.address.clone());
    avatar::set_id(&mut presence, room.avatar_hash.as_deref().unwrap_or_default());
    presence
}

/// Hash of the picture in a vCard, as in XEP-0153 §3.1; `None` if there is no picture.
pub(crate) fn hash(vcard: &Element) -> Option<String> {
    let photo = vcard.find("PHOTO", ns::VCARD)?;
    let encoded = photo.find("BINVAL", ns::VCARD)?.own_text();
    let encoded: String = encoded.split_whitespace().collect();
    let picture = data_encoding::BASE64.decode(encoded.as_bytes()).ok()?;
    Some(data_encoding::HEXLOWER.encode(&Hash::Sha1.digest(&picture)))
}
