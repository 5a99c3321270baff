//! Destruction of a room (XEP-0045 §10.9).

use protocol::{
    Element, PresenceType, Stanza, StanzaError, ns,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use crate::{act::Act, notice::status, request::Destruction, rights::Right};

/// An owner destroys the room.
pub(super) fn request(act: &mut Act<'_>, destruction: &Destruction) -> Result<(), StanzaError> {
    act.require(Right::Configure)?;
    destroy(act, destruction);
    Ok(())
}

/// Removes everybody and destroys the room. Each device gets one stanza.
pub(super) fn destroy(act: &mut Act<'_>, destruction: &Destruction) {
    remove_everybody(act, Some(element(destruction)));
    act.output.destroyed = Some(destruction.clone());
}

/// Destroys a room whose creator leaves it before it is open.
// COMPAT(Smack, 4.5): with the `<destroy/>` of §10.1.3 in the answer, its `leave()` blocks until it times out.
pub(super) fn abandon(act: &mut Act<'_>) {
    remove_everybody(act, None);
    act.output.destroyed = Some(Destruction::default());
}

fn remove_everybody(act: &mut Act<'_>, notice: Option<Element>) {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let x = user_element(Some(&item), &[status::SELF]).children_from(notice);
    let occupants = std::mem::take(&mut act.room.occupants);
    for occupant in occupants.iter() {
        let mut presence = Stanza::presence(PresenceType::Unavailable)
            .from(occupant.address.clone())
            .child(&x);
        act.repeat_id(occupant, &mut presence);
        act.tell_occupant(occupant, presence);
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
