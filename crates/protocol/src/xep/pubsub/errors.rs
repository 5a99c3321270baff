//! PubSub errors (XEP-0060 §10). Each pairs a stanza error condition with a `pubsub#errors` element.

use crate::{Condition, Element, ErrorType, StanzaError, ns};

macro_rules! problems {
    ($($(#[$about:meta])* $variant:ident => $condition:ident $kind:ident $text:literal,)+) => {
        /// The reason a PubSub request was rejected.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Problem { $($(#[$about])* $variant,)+ }

        impl Problem {
            #[cfg(test)]
            const ALL: &'static [Self] = &[$(Self::$variant,)+];

            fn parts(self) -> (Condition, ErrorType, &'static str) {
                match self { $(Self::$variant => (Condition::$condition, ErrorType::$kind, $text),)+ }
            }
        }
    };
}

problems! {
    /// Only members may subscribe and read.
    ClosedNode => NotAllowed Cancel "closed-node",
    /// The subscriber JID is invalid or does not match the sender.
    InvalidJid => BadRequest Modify "invalid-jid",
    /// The PubSub node cannot be added to this collection (XEP-0248 §7.2.3).
    ImpossibleCollection => NotAllowed Cancel "invalid-options",
    /// An option is unknown or has an invalid value.
    InvalidOptions => BadRequest Modify "invalid-options",
    /// An item does not have exactly one payload.
    InvalidPayload => BadRequest Modify "invalid-payload",
    /// The PubSub node does not accept items.
    ItemForbidden => BadRequest Modify "item-forbidden",
    /// The item or its ID is missing.
    ItemRequired => BadRequest Modify "item-required",
    /// The subscriber JID is missing.
    JidRequired => BadRequest Modify "jid-required",
    /// The request contains more items than the PubSub node can store.
    MaxItemsExceeded => NotAllowed Cancel "max-items-exceeded",
    /// The collection has reached its limit on children.
    MaxNodesExceeded => NotAllowed Cancel "max-nodes-exceeded",
    /// The PubSub node is full and is configured to reject new items.
    NodeFull => Conflict Cancel "node-full",
    /// The `node` attribute is missing.
    NodeRequired => BadRequest Modify "nodeid-required",
    /// The sender is not in an allowed roster group.
    NotInRosterGroup => NotAuthorized Auth "not-in-roster-group",
    /// Only subscribers may read.
    NotSubscribed => NotAuthorized Auth "not-subscribed",
    /// There is no such subscription.
    NoSubscription => UnexpectedRequest Cancel "not-subscribed",
    /// The payload is missing.
    PayloadRequired => BadRequest Modify "payload-required",
    /// The payload is too large.
    PayloadTooBig => NotAcceptable Modify "payload-too-big",
    /// A subscription is already awaiting approval.
    PendingSubscription => NotAuthorized Auth "pending-subscription",
    /// The configuration does not match the publish options.
    PreconditionNotMet => Conflict Cancel "precondition-not-met",
    /// The sender is not subscribed to the owner's presence.
    PresenceSubscriptionRequired => NotAuthorized Auth "presence-subscription-required",
    /// The PubSub node has reached its subscription limit.
    TooManySubscriptions => PolicyViolation Wait "too-many-subscriptions",
}

impl From<Problem> for StanzaError {
    fn from(problem: Problem) -> Self {
        let (condition, kind, text) = problem.parts();
        Self::new(condition)
            .with_type(kind)
            .with_application(Element::new(text, ns::PUBSUB_ERRORS))
    }
}

/// Builds the error for an unsupported feature. `feature` is the disco feature's suffix, such as `collections`.
#[must_use]
pub fn unsupported(feature: &str) -> StanzaError {
    let detail = Element::new("unsupported", ns::PUBSUB_ERRORS).attr("feature", feature);
    StanzaError::new(Condition::FeatureNotImplemented).with_application(detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_match_xep_format() {
        let xml = |error: StanzaError| error.to_element().to_xml();
        assert_eq!(
            xml(Problem::ClosedNode.into()),
            "<error xmlns='jabber:client' type='cancel'><not-allowed xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
             <closed-node xmlns='http://jabber.org/protocol/pubsub#errors'/></error>"
        );
        assert_eq!(
            xml(unsupported("collections")),
            "<error xmlns='jabber:client' type='cancel'>\
             <feature-not-implemented xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
             <unsupported xmlns='http://jabber.org/protocol/pubsub#errors' feature='collections'/></error>"
        );
        for problem in Problem::ALL {
            let (_, _, text) = problem.parts();
            assert!(xml((*problem).into()).contains(&format!("<{text} ")), "{problem:?}");
        }
    }
}
