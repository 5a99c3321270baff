//! PubSub event notifications (XEP-0060 §7.1.2, XEP-0248 §5).

use super::SubscriptionState;
use crate::{Element, Jid, Stanza, ns, xep::data_forms::Form};

/// An item in a notification or a retrieval response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedItem {
    /// Item ID, unique within the PubSub node.
    pub id: String,
    /// The publisher's JID, if the PubSub node is configured to reveal it.
    pub publisher: Option<String>,
    /// The payload, if it is to be delivered.
    pub payload: Option<Element>,
}

/// The event that a notification reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// An item was published. `None` is a bare notification from a PubSub node that carries no items.
    Published(Option<PublishedItem>),
    /// The item with this ID was retracted.
    Retracted(String),
    /// All items were removed.
    Purged,
    /// The PubSub node was deleted, with an optional redirect URI.
    Deleted(Option<String>),
    /// The configuration changed. The form, if present, holds the new values.
    Configured(Option<Form>),
    /// A subscription changed state.
    Subscription(Jid, SubscriptionState),
    /// The named child was added to this collection.
    Associated(String),
    /// The named child was removed from this collection.
    Dissociated(String),
}

impl PublishedItem {
    /// Builds the `<item/>` element. `ns` must be the parent element's namespace.
    #[must_use]
    pub fn to_element(&self, ns: &str) -> Element {
        Element::new("item", ns)
            .attr("id", &self.id)
            .maybe_attr("publisher", self.publisher.as_ref())
            .children_from(self.payload.clone())
    }
}

impl Event {
    /// Builds the `<event/>` element for the given PubSub node.
    #[must_use]
    pub fn to_element(&self, node: &str) -> Element {
        let with_node = |name: &str| Element::new(name, ns::PUBSUB_EVENT).attr("node", node);
        let element = |name: &str| Element::new(name, ns::PUBSUB_EVENT);
        let content = match self {
            Self::Published(item) => {
                with_node("items").children_from(item.iter().map(|item| item.to_element(ns::PUBSUB_EVENT)))
            }
            Self::Retracted(id) => with_node("items").child(element("retract").attr("id", id)),
            Self::Purged => with_node("purge"),
            Self::Deleted(redirect_uri) => {
                with_node("delete").children_from(redirect_uri.iter().map(|uri| element("redirect").attr("uri", uri)))
            }
            Self::Configured(form) => with_node("configuration").children_from(form.iter().map(Form::to_element)),
            Self::Subscription(jid, state) => with_node("subscription")
                .attr("jid", jid)
                .attr("subscription", state.as_str()),
            Self::Associated(child) => with_node("collection").child(element("associate").attr("node", child)),
            Self::Dissociated(child) => with_node("collection").child(element("dissociate").attr("node", child)),
        };
        Element::new("event", ns::PUBSUB_EVENT).child(content)
    }

    /// Returns the PubSub node that a notification refers to, or `None` if `stanza` is not a notification.
    #[must_use]
    pub fn extract_node(stanza: &Stanza) -> Option<String> {
        let event = stanza.find("event", ns::PUBSUB_EVENT)?.to_element();
        event.elements().next()?.get("node").map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MessageType;

    #[test]
    fn events_match_xep_format() {
        let item = PublishedItem {
            id: "1".to_owned(),
            publisher: Some("hamlet@denmark.lit".to_owned()),
            payload: Some(Element::new("entry", "http://www.w3.org/2005/Atom")),
        };
        let hamlet: Jid = "hamlet@denmark.lit".parse().expect("valid JID");
        for (event, expected) in [
            (
                Event::Published(Some(item)),
                "<items node='n'><item id='1' publisher='hamlet@denmark.lit'>\
                 <entry xmlns='http://www.w3.org/2005/Atom'/></item></items>",
            ),
            (Event::Published(None), "<items node='n'/>"),
            (
                Event::Retracted("1".to_owned()),
                "<items node='n'><retract id='1'/></items>",
            ),
            (Event::Purged, "<purge node='n'/>"),
            (Event::Deleted(None), "<delete node='n'/>"),
            (
                Event::Deleted(Some("xmpp:a@b?;node=c".to_owned())),
                "<delete node='n'><redirect uri='xmpp:a@b?;node=c'/></delete>",
            ),
            (Event::Configured(None), "<configuration node='n'/>"),
            (
                Event::Subscription(hamlet, SubscriptionState::None),
                "<subscription node='n' jid='hamlet@denmark.lit' subscription='none'/>",
            ),
            (
                Event::Associated("m".to_owned()),
                "<collection node='n'><associate node='m'/></collection>",
            ),
            (
                Event::Dissociated("m".to_owned()),
                "<collection node='n'><dissociate node='m'/></collection>",
            ),
        ] {
            let element = event.to_element("n");
            let expected = format!("<event xmlns='http://jabber.org/protocol/pubsub#event'>{expected}</event>");
            assert_eq!(element.to_xml(), expected);
            let message = Stanza::message(MessageType::Headline).child(&element);
            assert_eq!(Event::extract_node(&message).as_deref(), Some("n"));
        }
        assert_eq!(Event::extract_node(&Stanza::message(MessageType::Chat)), None);
    }
}
