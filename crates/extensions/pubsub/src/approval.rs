//! The data form that node owners use to approve subscriptions (XEP-0060 §8.6).

use protocol::{
    Element, Jid, Kind, MessageType, Stanza, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        pubsub::form_types,
    },
};

const NODE: &str = "pubsub#node";
const SUBSCRIBER: &str = "pubsub#subscriber_jid";
const ALLOW: &str = "pubsub#allow";

/// An owner's decision on a pending subscription.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Approval {
    pub(crate) node: String,
    pub(crate) subscriber: Jid,
    pub(crate) is_allowed: bool,
}

impl Approval {
    /// Converts the decision to the equivalent subscription management request (§8.8.2).
    pub(crate) fn to_request(&self) -> Element {
        let subscription = Element::new("subscription", ns::PUBSUB_OWNER)
            .attr("jid", &self.subscriber)
            .attr("subscription", if self.is_allowed { "subscribed" } else { "none" });
        let list = Element::new("subscriptions", ns::PUBSUB_OWNER).attr("node", &self.node);
        Element::new("pubsub", ns::PUBSUB_OWNER).child(list.child(subscription))
    }
}

/// Builds the message that asks an owner to approve a subscription.
pub(crate) fn request(from: &Jid, owner: &Jid, node: &str, subscriber: &Jid) -> Stanza {
    let form = Form::with_form_type(FormKind::Form, form_types::SUBSCRIBE_AUTHORIZATION)
        .title("Subscription request")
        .field(Field::new(NODE, FieldKind::TextSingle).label("Node").value(node))
        .field(
            Field::new(SUBSCRIBER, FieldKind::JidSingle)
                .label("Subscriber")
                .value(subscriber.to_string()),
        )
        .field(
            Field::new(ALLOW, FieldKind::Boolean)
                .label("Allow the subscription?")
                .value("0"),
        );
    let message = Stanza::message(MessageType::Normal).id(&crate::random_id());
    message.from(from.clone()).to(owner.clone()).child(&form.to_element())
}

/// Parses a submitted approval form. Returns `None` for any other message.
pub(crate) fn parse_response(message: &Stanza) -> Option<Approval> {
    if !matches!(message.kind, Kind::Message(kind) if kind != MessageType::Error) {
        return None;
    }
    let form = Form::parse(&message.find("x", ns::DATA_FORMS)?.to_element())?;
    if form.kind != FormKind::Submit || form.form_type() != Some(form_types::SUBSCRIBE_AUTHORIZATION) {
        return None;
    }
    Some(Approval {
        node: form.get(NODE)?.to_owned(),
        subscriber: form.get(SUBSCRIBER)?.parse().ok()?,
        is_allowed: form.get_bool(ALLOW)?,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn submitted_approval_form_is_parsed() {
        let service: Jid = "pubsub.shakespeare.lit".parse().unwrap();
        let owner: Jid = "hamlet@denmark.lit".parse().unwrap();
        let subscriber: Jid = "horatio@denmark.lit".parse().unwrap();
        let request = request(&service, &owner, "princely_musings", &subscriber);
        assert_eq!(parse_response(&request), None);
        let mut form = Form::parse(&request.find("x", ns::DATA_FORMS).unwrap().to_element()).unwrap();
        form.kind = FormKind::Submit;
        for (value, is_allowed) in [("1", true), ("false", false)] {
            let allow = form
                .fields
                .iter_mut()
                .find(|field| field.var.as_deref() == Some(ALLOW))
                .unwrap();
            allow.values = vec![value.to_owned()];
            let reply = Stanza::message(MessageType::Normal).child(&form.to_element());
            let expected = Approval {
                node: "princely_musings".to_owned(),
                subscriber: subscriber.clone(),
                is_allowed,
            };
            assert_eq!(parse_response(&reply), Some(expected));
        }
        assert_eq!(parse_response(&Stanza::message(MessageType::Chat)), None);
    }
}
