//! Destroying a room (XEP-0045 §10.9).

use protocol::{
    Element, PresenceType, Stanza, StanzaError, ns,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use crate::{notification::status, permissions::Permission, request::DestroyRequest, room_request::RoomRequest};

/// Handles an owner's request to destroy the room.
pub(super) fn handle(request: &mut RoomRequest<'_>, destruction: &DestroyRequest) -> Result<(), StanzaError> {
    request.require(Permission::Configure)?;
    destroy(request, destruction);
    Ok(())
}

/// Removes all occupants and destroys the room. Each session receives only its own unavailable presence.
pub(super) fn destroy(request: &mut RoomRequest<'_>, destruction: &DestroyRequest) {
    remove_all_occupants(request, Some(destroy_element(destruction)));
    request.output.destruction = Some(destruction.clone());
}

/// Destroys a room whose creator left while it was still locked.
// COMPAT(Smack, 4.5): `leave()` blocks until it times out if the response contains the `<destroy/>` from §10.1.3.
pub(super) fn abandon(request: &mut RoomRequest<'_>) {
    remove_all_occupants(request, None);
    request.output.destruction = Some(DestroyRequest::default());
}

/// Sends every occupant its own unavailable presence, including the `<destroy/>` element if one is given.
fn remove_all_occupants(request: &mut RoomRequest<'_>, destroy_element: Option<Element>) {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let x = user_element(Some(&item), &[status::SELF]).children_from(destroy_element);
    let occupants = std::mem::take(&mut request.room.occupants);
    for occupant in occupants.iter() {
        let mut presence = Stanza::presence(PresenceType::Unavailable)
            .from(occupant.occupant_jid.clone())
            .child(&x);
        request.reflect_id(occupant, &mut presence);
        request.send_to_occupant(occupant, presence);
    }
}

fn destroy_element(destruction: &DestroyRequest) -> Element {
    let password = destruction.password.iter();
    let reason = destruction.reason.iter();
    Element::new("destroy", ns::MUC_USER)
        .maybe_attr("jid", destruction.alternate.as_ref())
        .children_from(password.map(|text| Element::new("password", ns::MUC_USER).text(text)))
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)))
}
