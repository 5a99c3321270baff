//! XEP-0359: Unique and Stable Stanza IDs, which archives assign to messages.

use crate::{Child, Element, Jid, Stanza, ns};

/// A `<stanza-id/>` element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StanzaId {
    /// The ID, unique among those assigned by `by`.
    pub id: String,
    /// The entity that assigned the ID.
    pub by: Jid,
}

impl StanzaId {
    /// Builds the `<stanza-id/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        Element::new("stanza-id", ns::STANZA_IDS)
            .attr("id", &self.id)
            .attr("by", &self.by)
    }

    /// Parses a `<stanza-id/>`. Returns `None` for any other element, or if an attribute is missing or invalid.
    #[must_use]
    pub fn parse(child: &Child) -> Option<Self> {
        if !child.is("stanza-id", ns::STANZA_IDS) {
            return None;
        }
        Some(Self {
            id: child.attr("id")?,
            by: child.attr("by")?.parse().ok()?,
        })
    }

    /// Returns the ID that `by` assigned to `stanza`, if any.
    #[must_use]
    pub fn find(stanza: &Stanza, by: &Jid) -> Option<Self> {
        stanza.children.iter().filter_map(Self::parse).find(|id| id.by == *by)
    }
}

/// Removes all stanza IDs attributed to `by`, since only `by` itself may add them (XEP-0359 §6). Unparseable IDs are
/// also removed, in case a more lenient parser would accept them.
pub fn strip(stanza: &mut Stanza, by: &Jid) {
    stanza.children.retain(|child| {
        !child.is("stanza-id", ns::STANZA_IDS) || StanzaId::parse(child).is_some_and(|id| id.by != *by)
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn message(ids: &[(&str, &str)]) -> Stanza {
        let ids: String = ids
            .iter()
            .map(|(id, by)| format!("<stanza-id xmlns='urn:xmpp:sid:0' by='{by}' id='{id}'/>"))
            .collect();
        let xml = format!("<message>{ids}<origin-id xmlns='urn:xmpp:sid:0' id='o'/><body>hi</body></message>");
        Stanza::parse(xml.as_bytes()).unwrap()
    }

    #[test]
    fn strip_removes_spoofed_and_invalid_ids() {
        for (ids, remaining) in [
            (&[][..], 2),
            (&[("1", "romeo@example.org")], 2),
            (
                &[
                    ("1", "romeo@example.org"),
                    ("2", "Romeo@EXAMPLE.org"),
                    ("3", "room@muc.example.org"),
                ],
                3,
            ),
            (&[("1", "@"), ("2", "romeo@example.org")], 2),
        ] {
            let mut message = message(ids);
            let by = "romeo@example.org".parse().unwrap();
            strip(&mut message, &by);
            assert_eq!(message.children.len(), remaining, "{ids:?}");
            assert_eq!(StanzaId::find(&message, &by), None);
        }
    }

    #[test]
    fn ids_round_trip() {
        let by: Jid = "room@muc.example.org".parse().unwrap();
        let message = message(&[("1", "romeo@example.org"), ("2", "room@muc.example.org")]);
        let id = StanzaId::find(&message, &by).unwrap();
        assert_eq!(id.id, "2");
        assert_eq!(
            id.to_element().to_xml(),
            "<stanza-id xmlns='urn:xmpp:sid:0' id='2' by='room@muc.example.org'/>"
        );
    }
}
