//! Room avatars, stored in the room's vCard (XEP-0486).

use protocol::{Condition, Element, PresenceType, Stanza, StanzaError, ns, sasl::scram::Hash, xep::avatar};

use crate::{
    notification::{Notification, configuration_message, status},
    permissions::Permission,
    room_request::{Reply, RoomRequest},
    state::RoomState,
};

/// Maximum size of the vCard in bytes.
const MAX_VCARD_BYTES: usize = 128 * 1024;

/// Responds with the room's vCard.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Reply, StanzaError> {
    let vcard = request.inputs.vcard.clone().map(Reply::Result);
    vcard.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "this room has no vCard"))
}

/// Sets the room's vCard. An empty one removes the avatar, and is returned to readers like any other.
pub(super) fn set(request: &mut RoomRequest<'_>, vcard: Element) -> Result<(), StanzaError> {
    if !request.may(Permission::Configure) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only owners may change the room's avatar",
        ));
    }
    if vcard.to_xml().len() > MAX_VCARD_BYTES {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the avatar is too large",
        ));
    }

    request.room.avatar_hash = hash(&vcard).map(Into::into);
    request.output.vcard = Some(vcard);
    let notification = configuration_message(request.room, &[status::CONFIGURATION_CHANGED]);
    request.output.notifications.push(notification);
    request
        .output
        .notifications
        .push(Notification::broadcast(presence(request.room)));
    Ok(())
}

/// Sends the avatar hash to an occupant who has just joined.
pub(super) fn send(request: &mut RoomRequest<'_>) {
    if request.room.avatar_hash.is_some() {
        request.send_to(request.sender, presence(request.room));
    }
}

/// Builds the room's own presence with the avatar hash (XEP-0153). Many clients discover the avatar only this way.
fn presence(room: &RoomState) -> Stanza {
    let mut presence = Stanza::presence(PresenceType::Available).from(room.jid.clone());
    avatar::set_id(&mut presence, room.avatar_hash.as_deref().unwrap_or_default());
    presence
}

/// Returns the hash of the photo in `vcard` (XEP-0153 §3.1), or `None` if it has none.
pub(crate) fn hash(vcard: &Element) -> Option<String> {
    let photo = vcard.find("PHOTO", ns::VCARD)?;
    let encoded = photo.find("BINVAL", ns::VCARD)?.own_text();
    let encoded: String = encoded.split_whitespace().collect();
    let image = data_encoding::BASE64.decode(encoded.as_bytes()).ok()?;
    Some(data_encoding::HEXLOWER.encode(&Hash::Sha1.digest(&image)))
}
