//! Destruction of a room (XEP-0045 §10.9).

use protocol::{
    Element, PresenceType, Stanza, StanzaError, ns,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use crate::{notification::status, request::Destruction, rights::Right, room_request::RoomRequest};

/// An owner destroys the room.
pub(super) fn request(request: &mut RoomRequest<'_>, destruction: &Destruction) -> Result<(), StanzaError> {
    request.require(Right::Configure)?;
    destroy(request, destruction);
    Ok(())
}

/// Removes everybody and destroys the room. Each session gets one stanza.
pub(super) fn destroy(request: &mut RoomRequest<'_>, destruction: &Destruction) {
    remove_everybody(request, Some(element(destruction)));
    request.output.destroyed = Some(destruction.clone());
}

/// Destroys a room whose creator leaves it before it is open.
// COMPAT(Smack, 4.5): with the `<destroy/>` of §10.1.3 in the answer, its `leave()` blocks until it times out.
pub(super) fn abandon(request: &mut RoomRequest<'_>) {
    remove_everybody(request, None);
    request.output.destroyed = Some(Destruction::default());
}

fn remove_everybody(request: &mut RoomRequest<'_>, notification: Option<Element>) {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let x = user_element(Some(&item), &[status::SELF]).children_from(notification);
    let occupants = std::mem::take(&mut request.room.occupants);
    for occupant in occupants.iter() {
        let mut presence = Stanza::presence(PresenceType::Unavailable)
            .from(occupant.address.clone())
            .child(&x);
        request.repeat_id(occupant, &mut presence);
        request.tell_occupant(occupant, presence);
    }
}

fn element(destruction: &Destruction) -> Element {
    let password = destruction.password.iter();
    let reason = destruction.reason.iter();
    Element::new("destroy", ns::MUC_USER)
        .maybe_attr("jid", destruction.alternate.as_ref())
        .children_from(password.map(|text| Element::new("password", ns::MUC_USER).text(text)))
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)))
}
