//! IQs between occupants (XEP-0045 §6.6, §17.4) and MUC Self-Ping (XEP-0410).
//!
//! The room prefixes the ID of each forwarded request with a tag that identifies the requesting session. This lets it
//! route the response without keeping any state or revealing either side's real JID.

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, element::Node, ns, sasl::scram::Hash,
    stream::ID_BYTES,
};

use crate::{
    occupants::Occupant,
    rights::Right,
    room_request::{Answer, RoomRequest},
};

/// Length of the tag before hex encoding.
const TAG_BYTES: usize = 8;

/// Forwards an IQ request to the occupant named `nick`.
pub(super) fn ask(request: &mut RoomRequest<'_>, nick: &str) -> Result<Answer, StanzaError> {
    let is_disco = request
        .stanza
        .children
        .iter()
        .any(|child| matches!(child.ns(), ns::DISCO_INFO | ns::DISCO_ITEMS));
    if is_disco && request.room.occupants.of(request.sender).is_none() {
        return Err(Condition::BadRequest.into());
    }
    let asker = request.occupant()?;
    if asker.nick.as_str() == nick && request.stanza.has("ping", ns::PING) {
        return Ok(Answer::Done);
    }

    let target = request.room.occupants.named(nick).cloned();
    let target = target
        .ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "no occupant has this nickname"))?;
    if target.nick != asker.nick && !request.may(Right::QueryOccupants) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "requests to other occupants are not allowed in this room",
        ));
    }

    let id = request.stanza.id.as_deref().unwrap_or_default();
    // Leave space for the tag, or the parser on a peer or remote server would reject the ID.
    if id.len() > ID_BYTES - 2 * TAG_BYTES {
        return Err(StanzaError::with_text(Condition::PolicyViolation, "the ID is too long"));
    }
    let tag = tag(request, request.sender, &target, id);
    let to = match is_for_account(request.stanza) {
        true => target.user.clone(),
        false => target.shown().jid.clone(),
    };
    let query = Stanza {
        to: None,
        from: Some(asker.address.clone()),
        ..request.stanza.clone()
    };
    let query = query.id(&format!("{tag}{id}"));
    request.pass_on(vec![to], query);
    Ok(Answer::Forwarded)
}

/// Returns whether the request is handled by the user's server rather than a client, as is the case for vCards and for
/// PEP nodes such as avatars and keys (XEP-0163).
fn is_for_account(request: &Stanza) -> bool {
    let is_node = request.kind == Kind::Iq(IqType::Get) && request.has("pubsub", ns::PUBSUB);
    is_node || request.has("vCard", ns::VCARD)
}

/// Routes an IQ response to the requesting session of the occupant named `nick`. Unsolicited responses are dropped.
pub(super) fn answer(request: &mut RoomRequest<'_>, nick: &str) {
    let Some(asker) = request.room.occupants.named(nick).cloned() else {
        return;
    };
    let Some((claimed, id)) = request
        .stanza
        .id
        .as_deref()
        .and_then(|id| id.split_at_checked(2 * TAG_BYTES))
    else {
        return;
    };

    let targets = match request.room.occupants.of(request.sender) {
        Some(target) => vec![Arc::clone(target)],
        None => request.room.occupants.of_user(request.sender),
    };
    let mut pairs = targets
        .iter()
        .flat_map(|target| asker.sessions.iter().map(move |session| (target, &session.jid)));
    let found = pairs.find(|(target, session)| tag(request, session, target, id) == claimed);
    if let Some((target, session)) = found {
        let mut answer = Stanza {
            to: None,
            from: Some(target.address.clone()),
            ..request.stanza.clone()
        };
        if !request.room.sees_addresses(&asker) {
            hide_address(&mut answer, target, request.sender.is_bare());
        }
        request.tell(session, answer.id(id));
    }
}

/// Redacts the target's real JID from a response. The flag is set if the target's server responded rather than a
/// client.
///
/// Responses echo parts of the request, and matching those against the JID would let the requester test guesses. Only
/// stored data is therefore matched; other fields that may contain the JID are replaced unconditionally.
fn hide_address(answer: &mut Stanza, target: &Occupant, is_of_account: bool) {
    if let Some(error) = StanzaError::of(answer) {
        let plain = StanzaError {
            text: None,
            application: (error.application).map(|detail| Box::new(Element::new(&detail.name, &detail.ns))),
            ..error
        };
        answer.children.clear();
        answer.children.push(Child::from_element(&plain.to_element()));
        return;
    }
    for child in &mut answer.children {
        let mut payload = child.to_element();
        match child.ns() {
            ns::VCARD if is_of_account => hide_in(&mut payload, target),
            ns::PUBSUB if is_of_account => {
                let items = named(&mut payload, "items").flat_map(|items| named(items, "item"));
                items.for_each(|item| hide_in(item, target));
            }
            ns::DISCO_ITEMS => {
                named(&mut payload, "item").for_each(|item| item.set_attr("jid", target.address.as_str()));
            }
            _ => continue,
        }
        *child = Child::from_element(&payload);
    }
}

fn named<'a>(element: &'a mut Element, name: &'a str) -> impl Iterator<Item = &'a mut Element> {
    element.nodes.iter_mut().filter_map(move |node| match node {
        Node::Element(child) if child.name == name => Some(child),
        _ => None,
    })
}

/// Recursively replaces every attribute value and text node that contains the target's real JID with its occupant JID.
fn hide_in(element: &mut Element, target: &Occupant) {
    let shown = target.address.as_str();
    let is_real = |text: &str| text.to_lowercase().contains(target.user.as_str());
    for (_, value) in &mut element.attributes {
        if is_real(value.as_str()) {
            *value = shown.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(inner) => hide_in(inner, target),
            Node::Text(text) if is_real(text.as_str()) => *text = shown.into(),
            Node::Text(_) => {}
        }
    }
}

/// Computes an HMAC proving that a session sent a request with this `id` to `target`. Only the server has the key.
fn tag(request: &RoomRequest<'_>, asker: &Jid, target: &Occupant, id: &str) -> String {
    let parts = [
        asker.as_str().as_bytes(),
        b"\0",
        target.address.as_str().as_bytes(),
        b"\0",
        id.as_bytes(),
    ];
    let hash = Hash::Sha256.hmac(&request.facts.key, &parts);
    data_encoding::HEXLOWER.encode(&hash[..TAG_BYTES])
}
