//! Requests (IQ) from one occupant to the client of another (XEP-0045 §6.6, §17.4), and XEP-0410: MUC Self-Ping.
//!
//! The room changes the id of a forwarded request, so that the answer names the session that asked. Nothing has to be
//! remembered, and neither side learns an address.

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

/// Bytes of the tag before the original id. It is written in hexadecimal.
const TAG_BYTES: usize = 8;

/// Forwards a request to a client of the occupant with this nickname.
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
        .ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "nobody in this room has this nickname"))?;
    if target.nick != asker.nick && !request.may(Right::QueryOccupants) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "requests to other occupants are not allowed in this room",
        ));
    }
    let id = request.stanza.id.as_deref().unwrap_or_default();
    // With its tag, no parser would take a longer one: neither that of another node, nor that of another server.
    if id.len() > ID_BYTES - 2 * TAG_BYTES {
        return Err(StanzaError::with_text(Condition::PolicyViolation, "the id is too long"));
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

/// Whether the server answers for the user, and not the client: vCards, and nodes with avatars and keys (XEP-0163).
fn is_for_account(request: &Stanza) -> bool {
    let is_node = request.kind == Kind::Iq(IqType::Get) && request.has("pubsub", ns::PUBSUB);
    is_node || request.has("vCard", ns::VCARD)
}

/// Sends the answer of a client to the session that asked. The session belongs to the occupant with this nickname. An
/// answer without a request is dropped.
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

/// Removes the occupant's real address from an answer. `is_of_account`: the server has answered, and not the client.
///
/// Answers repeat parts of their requests. If those were compared with the address, the asker could test guesses. So
/// only stored data is compared; other fields that may have the address are replaced whatever they say.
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

/// The children of an element that have this name.
fn named<'a>(element: &'a mut Element, name: &'a str) -> impl Iterator<Item = &'a mut Element> {
    element.nodes.iter_mut().filter_map(move |node| match node {
        Node::Element(child) if child.name == name => Some(child),
        _ => None,
    })
}

/// Replaces each text that contains the occupant's real address by the address in the room.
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

/// Proves that a session has sent a request with this id to an occupant. Only the server can create this proof.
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
