//! XEP-0013: Flexible Offline Message Retrieval. Defines client requests and the marker attached to retrieved messages.

use crate::{Condition, Element, StanzaError, ns};

/// A client's request to manage its offline queue. Messages are identified by their `node` attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OfflineRequest {
    /// Retrieves the given messages.
    View(Vec<String>),
    /// Deletes the given messages.
    Remove(Vec<String>),
    /// Retrieves all messages.
    Fetch,
    /// Deletes all messages.
    Purge,
}

impl OfflineRequest {
    /// Parses the `<offline/>` payload of an IQ get or set.
    ///
    /// # Errors
    /// Returns `bad-request` if the payload is malformed or does not match the IQ type.
    pub fn parse(payload: &Element, is_set: bool) -> Result<Self, StanzaError> {
        let has = |name| payload.find(name, ns::OFFLINE).is_some();
        let request = match (has("item"), has("fetch"), has("purge"), is_set) {
            (true, false, false, false) => nodes(payload, "view").map(Self::View),
            (true, false, false, true) => nodes(payload, "remove").map(Self::Remove),
            (false, true, false, false) => Some(Self::Fetch),
            (false, false, true, true) => Some(Self::Purge),
            _ => None,
        };
        request.ok_or_else(|| StanzaError::with_text(Condition::BadRequest, "invalid offline message request"))
    }
}

/// Collects each item's `node` attribute. Returns `None` if any item lacks one or has a different action.
fn nodes(payload: &Element, action: &str) -> Option<Vec<String>> {
    let items = payload.elements().filter(|item| item.is("item", ns::OFFLINE));
    items
        .map(|item| match item.get("node") {
            Some(node) if item.get("action") == Some(action) => Some(node.to_owned()),
            _ => None,
        })
        .collect()
}

/// Builds the `<offline/>` marker that identifies a retrieved message to the client (§2.4).
#[must_use]
pub fn marker(node: &str) -> Element {
    Element::new("offline", ns::OFFLINE).child(Element::new("item", ns::OFFLINE).attr("node", node))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(children: &str, is_set: bool) -> Result<OfflineRequest, Condition> {
        let xml = format!("<offline xmlns='http://jabber.org/protocol/offline'>{children}</offline>");
        let payload = tree::parse(xml.as_bytes(), ns::CLIENT).unwrap();
        OfflineRequest::parse(&payload, is_set).map_err(|error| error.condition)
    }

    #[test]
    fn requests_are_parsed() {
        let nodes = || vec!["a".to_owned(), "b".to_owned()];
        for (children, is_set, expected) in [
            (
                "<item action='view' node='a'/><item action='view' node='b'/>",
                false,
                OfflineRequest::View(nodes()),
            ),
            (
                "<item action='remove' node='a'/><item action='remove' node='b'/>",
                true,
                OfflineRequest::Remove(nodes()),
            ),
            ("<fetch/>", false, OfflineRequest::Fetch),
            ("<purge/>", true, OfflineRequest::Purge),
        ] {
            assert_eq!(parse(children, is_set), Ok(expected), "{children}");
        }
    }

    #[test]
    fn rejects_invalid_requests() {
        for (children, is_set) in [
            ("", false),
            ("", true),
            ("<fetch/>", true),
            ("<purge/>", false),
            ("<fetch/><purge/>", true),
            ("<item action='remove' node='a'/>", false),
            ("<item action='view' node='a'/>", true),
            ("<item action='view'/>", false),
            ("<item action='remove' node='a'/><item action='view' node='b'/>", true),
            ("<item action='remove' node='a'/><purge/>", true),
        ] {
            assert_eq!(parse(children, is_set), Err(Condition::BadRequest), "{children}");
        }
    }
}
