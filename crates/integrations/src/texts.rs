//! The texts in a stanza that its recipient sees, and their change.

use protocol::{Child, Element, Stanza, element::Node, ns};

/// Attributes that have a text or a link.
const ATTRIBUTES: [&str; 6] = ["reason", "href", "src", "alt", "uri", "target"];

/// All texts: bodies, subjects and status in each language, their formatted copies, attached links, reactions, and the
/// reasons of invitations.
pub(crate) fn of(stanza: &Stanza) -> Vec<String> {
    let mut texts = Vec::new();
    for child in &stanza.children {
        let has_elements = || child.bytes().iter().filter(|byte| **byte == b'<').nth(2).is_some();
        if is_plain(child) && !has_elements() {
            texts.push(child.text());
        } else if is_plain(child) || is_copy_of_body(child) || has_inner_texts(child) {
            // Formatting may divide a word, and two paragraphs may have no space between them.
            let mut joined = String::new();
            visit(&mut child.to_element(), &mut |text| {
                joined.push_str(text);
                texts.push(text.to_owned());
                None
            });
            texts.push(joined);
        }
    }
    texts
}

/// Replaces each text for which `change` has another one. Copies of the body are removed.
pub(crate) fn rewrite(stanza: &mut Stanza, mut change: impl FnMut(&str) -> Option<String>) {
    stanza.children.retain(|child| !is_copy_of_body(child));
    for child in stanza
        .children
        .iter_mut()
        .filter(|child| is_plain(child) || has_inner_texts(child))
    {
        let mut element = child.to_element();
        if is_plain(child) {
            element.nodes = vec![Node::Text(element.own_text().into())];
        }
        visit(&mut element, &mut change);
        *child = Child::from_element(&element);
    }
}

/// Gives a message that has a body another one, in place of those in all languages.
pub(crate) fn replace_body(message: &mut Stanza, body: &str) {
    if router::text_in_all_languages(message, "body").is_some_and(|old| old != body) {
        message
            .children
            .retain(|child| !child.is("body", ns::CLIENT) && !is_copy_of_body(child));
        message
            .children
            .insert(0, Child::from_element(&Element::new("body", ns::CLIENT).text(body)));
    }
}

fn is_plain(child: &Child) -> bool {
    child.is_in(ns::CLIENT) && matches!(child.name(), "body" | "subject" | "status")
}

fn is_copy_of_body(child: &Child) -> bool {
    matches!(
        child.ns(),
        ns::XHTML_IM | ns::OUT_OF_BAND | "urn:xmpp:reference:0" | "urn:xmpp:sfs:0"
    )
}

fn has_inner_texts(child: &Child) -> bool {
    matches!(child.ns(), ns::MUC_USER | ns::CONFERENCE | ns::REACTIONS)
}

/// Shows `change` all texts of an element, and stores what it returns.
fn visit(element: &mut Element, change: &mut impl FnMut(&str) -> Option<String>) {
    let attributes = element
        .attributes
        .iter_mut()
        .filter(|(name, _)| ATTRIBUTES.contains(&name.as_str()));
    for (_, value) in attributes {
        if let Some(changed) = change(value) {
            *value = changed.into();
        }
    }
    for node in &mut element.nodes {
        match node {
            Node::Element(child) => visit(child, change),
            Node::Text(text) => {
                if let Some(changed) = change(text) {
                    *text = changed.into();
                }
            }
        }
    }
}
