//! IQs between occupants (XEP-0045 §6.6, §17.4) and MUC Self-Ping (XEP-0410).
//!
//! The room prefixes the ID of each forwarded request with a tag that identifies the requesting session. This lets it
//! route the response without keeping any state or revealing either side's real JID.

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, Stanza, StanzaError, element::Node, ns, sasl::scram::Hash,
    stream::MAX_ID_BYTES,
};

use crate::{
    occupants::Occupant,
    permissions::Permission,
    room_request::{Reply, RoomRequest},
};

/// Length of the tag before hex encoding.
const TAG_BYTES: usize = 8;

/// Forwards an IQ request to the occupant named `nick`.
pub(super) fn forward_request(request: &mut RoomRequest<'_>, nick: &str) -> Result<Reply, StanzaError> {
    let is_disco = request
        .stanza
        .children
        .iter()
        .any(|child| matches!(child.ns(), ns::DISCO_INFO | ns::DISCO_ITEMS));
    if is_disco && request.room.occupants.by_session(request.sender).is_none() {
        return Err(Condition::BadRequest.into());
    }
    let requester = request.occupant()?;
    if requester.nick.as_str() == nick && request.stanza.has("ping", ns::PING) {
        return Ok(Reply::Done);
    }

    let target = request.room.occupants.by_nick(nick).cloned();
    let target =
        target.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "no occupant has this nickname"))?;
    if target.nick != requester.nick && !request.may(Permission::QueryOccupants) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "requests to other occupants are not allowed in this room",
        ));
    }

    let id = request.stanza.id.as_deref().unwrap_or_default();
    // Leave space for the tag, or the parser on a peer or remote server would reject the ID.
    if id.len() > MAX_ID_BYTES - 2 * TAG_BYTES {
        return Err(StanzaError::with_text(Condition::PolicyViolation, "the ID is too long"));
    }
    let tag = tag(request, request.sender, &target, id);
    let to = match is_for_account(request.stanza) {
        true => target.user.clone(),
        false => target.primary_session().jid.clone(),
    };
    let query = Stanza {
        to: None,
        from: Some(requester.occupant_jid.clone()),
        ..request.stanza.clone()
    };
    let query = query.id(&format!("{tag}{id}"));
    request.forward(vec![to], query);
    Ok(Reply::Forwarded)
}

/// Returns whether the request is handled by the user's server rather than a client, as is the case for vCards and for
/// PEP nodes such as avatars and keys (XEP-0163).
fn is_for_account(request: &Stanza) -> bool {
    let is_pep_query = request.kind == Kind::Iq(IqType::Get) && request.has("pubsub", ns::PUBSUB);
    is_pep_query || request.has("vCard", ns::VCARD)
}

/// Routes an IQ response to the requesting session of the occupant named `nick`. Unsolicited responses are dropped.
pub(super) fn forward_response(request: &mut RoomRequest<'_>, nick: &str) {
    let Some(requester) = request.room.occupants.by_nick(nick).cloned() else {
        return;
    };
    let Some((claimed_tag, id)) = request
        .stanza
        .id
        .as_deref()
        .and_then(|id| id.split_at_checked(2 * TAG_BYTES))
    else {
        return;
    };

    let targets = match request.room.occupants.by_session(request.sender) {
        Some(target) => vec![Arc::clone(target)],
        None => request.room.occupants.by_user(request.sender),
    };
    let mut pairs = targets
        .iter()
        .flat_map(|target| requester.sessions.iter().map(move |session| (target, &session.jid)));
    let found = pairs.find(|(target, session)| tag(request, session, target, id) == claimed_tag);
    if let Some((target, session)) = found {
        let mut response = Stanza {
            to: None,
            from: Some(target.occupant_jid.clone()),
            ..request.stanza.clone()
        };
        if !request.room.sees_real_jids(&requester) {
            redact_real_jid(&mut response, target, request.sender.is_bare());
        }
        request.send_to(session, response.id(id));
    }
}

/// Redacts the target's real JID from a response. `is_from_server` is set if the target's server responded rather than
/// a client.
///
/// A response may echo parts of the request. If those parts were redacted only when they matched the real JID, a
/// requester could send a guess and see whether it came back redacted. This function therefore searches for the JID
/// only in stored data (vCards and PEP items). Error details and `disco#items` JIDs are always removed or replaced.
fn redact_real_jid(response: &mut Stanza, target: &Occupant, is_from_server: bool) {
    if let Some(error) = StanzaError::from_stanza(response) {
        let stripped_error = StanzaError {
            text: None,
            application: (error.application).map(|detail| Box::new(Element::new(&detail.name, &detail.ns))),
            ..error
        };
        response.children.clear();
        response
            .children
            .push(Child::from_element(&stripped_error.to_element()));
        return;
    }
    for child in &mut response.children {
        let mut payload = child.to_element();
        match child.ns() {
            ns::VCARD if is_from_server => redact_element(&mut payload, target),
            ns::PUBSUB if is_from_server => {
                let items = children_named(&mut payload, "items").flat_map(|items| children_named(items, "item"));
                items.for_each(|item| redact_element(item, target));
            }
            ns::DISCO_ITEMS => {
                children_named(&mut payload, "item")
                    .for_each(|item| item.set_attr("jid", target.occupant_jid.as_str()));
            }
            _ => continue,
        }
        *child = Child::from_element(&payload);
    }
}

fn children_named<'a>(element: &'a mut Element, name: &'a str) -> impl Iterator<Item = &'a mut Element> {
    element.nodes.iter_mut().filter_map(move |node| match node {
        Node::Element(child) if child.name == name => Some(child),
        _ => None,
    })
}

/// Recursively replaces every attribute value and text node that contains the target's real JID with its occupant JID.
fn redact_element(element: &mut Element, target: &Occupant) {
    let replacement = target.occupant_jid.as_str();
    let contains_real_jid = |text: &str| text.to_lowercase().contains(target.user.as_str());
    for (_, value) in &mut element.attributes {
        if contains_real_jid(value.as_str()) {
            *value = replacement.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(inner) => redact_element(inner, target),
            Node::Text(text) if contains_real_jid(text.as_str()) => *text = replacement.into(),
            Node::Text(_) => {}
        }
    }
}

/// Computes an HMAC proving that a session sent a request with this `id` to `target`. Only the server has the key.
fn tag(request: &RoomRequest<'_>, requester: &Jid, target: &Occupant, id: &str) -> String {
    let parts = [
        requester.as_str().as_bytes(),
        b"\0",
        target.occupant_jid.as_str().as_bytes(),
        b"\0",
        id.as_bytes(),
    ];
    let hash = Hash::Sha256.hmac(&request.inputs.hmac_key, &parts);
    data_encoding::HEXLOWER.encode(&hash[..TAG_BYTES])
}
