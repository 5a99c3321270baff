//! Rewrites the visible text of a stanza, for example when a rule masks a word or a policy hook replaces a message
//! body.

use protocol::{Child, Element, Stanza, StanzaError, element::Node, ns};

use super::elements::{FILE_SHARING, TEXT_ATTRIBUTES, is_form_type, is_machine_data, is_marked_up, joined_text};
use crate::message_events::text_in_all_languages;

/// Replaces each piece of [visible text](super::StanzaView::texts) for which `change` returns `Some`. Also flattens
/// markup and removes alternative renderings of the body.
pub fn rewrite_texts(stanza: &mut Stanza, mut change: impl FnMut(&str) -> Option<String>) {
    stanza.children.retain(|child| !repeats_body(child.ns()));
    for child in &mut stanza.children {
        let mut element = child.to_element();
        rewrite(&mut element, &mut change);
        *child = Child::from_element(&element);
    }
}

/// Replaces the body in all languages and renderings. A message without a body stays unchanged.
pub fn replace_body(message: &mut Stanza, body: &str) {
    if text_in_all_languages(message, "body").is_some_and(|old| old != body) {
        message
            .children
            .retain(|child| !child.is("body", ns::CLIENT) && !repeats_body(child.ns()));
        let body = Element::new("body", ns::CLIENT).text(body);
        message.children.insert(0, Child::from_element(&body));
    }
}

/// Reduces an error stanza to its type and condition (RFC 6120 §8.3.2), or returns `None` for any other stanza.
///
/// When an error stanza contains content that is not allowed, the reduced copy is delivered in its place. The stanza
/// cannot simply be rejected, because it may be a genuine bounce that the recipient is waiting for.
#[must_use]
pub fn without_error_content(stanza: &Stanza) -> Option<Stanza> {
    let error = StanzaError::from_stanza(stanza)?;
    let mut reduced = stanza.clone();
    reduced.children.clear();
    Some(reduced.child(&StanzaError::new(error.condition).with_type(error.kind).to_element()))
}

fn rewrite(element: &mut Element, change: &mut impl FnMut(&str) -> Option<String>) {
    if is_form_type(element) {
        return;
    }
    if is_marked_up(element) {
        element.nodes = vec![Node::Text(joined_text(element).into())];
    }
    element
        .nodes
        .retain(|node| !matches!(node, Node::Element(child) if repeats_body(&child.ns)));

    let is_visible = !is_machine_data(element);
    for (name, value) in &mut element.attributes {
        if is_visible
            && TEXT_ATTRIBUTES.contains(&name.as_str())
            && let Some(changed) = change(value)
        {
            *value = changed.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(child) => rewrite(child, change),
            Node::Text(text) => {
                if is_visible && let Some(changed) = change(text) {
                    *text = changed.into();
                }
            }
        }
    }
}

/// Returns whether elements in `namespace` duplicate content from the body, as XHTML and file links do.
fn repeats_body(namespace: &str) -> bool {
    matches!(
        namespace,
        ns::XHTML_IM | ns::OUT_OF_BAND | "urn:xmpp:reference:0" | FILE_SHARING
    )
}
