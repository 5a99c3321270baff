//! XEP-0486: MUC Avatars. A vCard with a picture of the room.

use protocol::{Condition, Element, PresenceType, Stanza, StanzaError, ns, sasl::scram::Hash, xep::avatar};

use crate::{
    act::{Act, Answer},
    notice::{Notice, configuration_message, status},
    rights::Right,
    state::RoomState,
};

/// Maximum size of the vCard in bytes.
const MAX_BYTES: usize = 128 * 1024;

/// Answers with the vCard.
pub(super) fn read(act: &Act<'_>) -> Result<Answer, StanzaError> {
    let vcard = act.facts.vcard.clone().map(Answer::Result);
    vcard.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "this room has no vCard"))
}

/// Stores the vCard; an empty one removes it.
pub(super) fn set(act: &mut Act<'_>, vcard: Element) -> Result<(), StanzaError> {
    if !act.may(Right::Configure) {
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
    act.room.avatar_hash = hash(&vcard).map(Into::into);
    act.output.vcard = Some(vcard);
    let notice = configuration_message(act.room, &[status::CONFIGURATION_CHANGED]);
    act.output.notices.push(notice);
    act.output.notices.push(Notice::to_everybody(presence(act.room)));
    Ok(())
}

/// Sends the hash of the picture to the sender, who has just entered.
pub(super) fn send(act: &mut Act<'_>) {
    if act.room.avatar_hash.is_some() {
        act.tell(act.sender, presence(act.room));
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
