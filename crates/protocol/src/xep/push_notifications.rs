//! XEP-0357: Push Notifications. Defines client requests and the notifications published to push services.

use super::data_forms::{Field, FieldKind, Form, FormKind};
use crate::{Condition, Element, Jid, StanzaError, ns};

/// Form type for the options passed through to a push service.
const PUBLISH_OPTIONS: &str = "http://jabber.org/protocol/pubsub#publish-options";
/// Form type for the notification summary.
const SUMMARY: &str = "urn:xmpp:push:summary";

/// Namespace of the Tigase extension that marks a notification as user-visible.
pub const PRIORITY: &str = "tigase:push:priority:0";

/// A client's request to enable or disable push notifications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushRequest {
    /// Starts sending notifications to a push service.
    Enable {
        /// The push service's JID.
        service: Jid,
        /// The PubSub node to publish to, which may be empty.
        node: String,
        /// Publish options to include with each notification.
        options: Option<Form>,
    },
    /// Stops sending notifications to a push service.
    Disable {
        /// The push service's JID.
        service: Jid,
        /// The PubSub node to disable, or `None` to disable all of them for this service.
        node: Option<String>,
    },
}

impl PushRequest {
    /// Parses `<enable/>` or `<disable/>`.
    ///
    /// # Errors
    /// Returns `bad-request` if the `jid` attribute is missing, or `jid-malformed` if it is invalid.
    pub fn parse(payload: &Element) -> Result<Self, StanzaError> {
        let missing = || StanzaError::with_text(Condition::BadRequest, "missing push service JID");
        let malformed = || StanzaError::with_text(Condition::JidMalformed, "invalid push service JID");
        let service = payload.get("jid").ok_or_else(missing)?;
        let service: Jid = service.parse().map_err(|_| malformed())?;
        let node = payload.get("node").map(str::to_owned);
        let mut forms = payload.elements().filter_map(Form::parse);
        match payload.name.as_str() {
            "enable" => Ok(Self::Enable {
                service,
                node: node.unwrap_or_default(),
                options: forms.find(|form| form.form_type() == Some(PUBLISH_OPTIONS)),
            }),
            _ => Ok(Self::Disable { service, node }),
        }
    }
}

/// A summary of a client's pending messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of new messages.
    pub message_count: u32,
    /// Sender of the most recent message.
    pub sender: Option<Jid>,
    /// Body of the most recent message.
    pub text: Option<String>,
}

impl Summary {
    /// Builds the IQ payload that publishes this summary to a push service. `options` is the form that the client
    /// supplied when enabling push.
    #[must_use]
    pub fn to_publish_request(&self, node: &str, options: Option<Element>) -> Element {
        // COMPAT(Siskin, Snikket): without a priority, their push service sends a silent notification, which iOS may
        // delay or drop.
        let priority = Element::new("priority", PRIORITY).text("high");
        let notification = Element::new("notification", ns::PUSH).child(self.to_form().to_element());
        let notification = notification.child(priority);
        let item = Element::new("item", ns::PUBSUB).child(notification);
        let publish = Element::new("publish", ns::PUBSUB).attr("node", node).child(item);
        let options = options.map(|form| Element::new("publish-options", ns::PUBSUB).child(form));
        Element::new("pubsub", ns::PUBSUB).child(publish).children_from(options)
    }

    fn to_form(&self) -> Form {
        let mut form = Form::with_form_type(FormKind::Submit, SUMMARY);
        let sender = self.sender.as_ref().map(Jid::to_string);
        for (var, kind, value) in [
            (
                "message-count",
                FieldKind::TextSingle,
                Some(self.message_count.to_string()),
            ),
            ("last-message-sender", FieldKind::JidSingle, sender),
            ("last-message-body", FieldKind::TextSingle, self.text.clone()),
        ] {
            if let Some(value) = value {
                form = form.field(Field::new(var, kind).value(value));
            }
        }
        form
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Result<PushRequest, Condition> {
        let payload = tree::parse(xml.as_bytes(), ns::CLIENT).unwrap();
        PushRequest::parse(&payload).map_err(|error| error.condition)
    }

    #[test]
    fn requests_are_parsed() {
        let service: Jid = "push.example".parse().unwrap();
        let disabled = |node: Option<&str>| PushRequest::Disable {
            service: service.clone(),
            node: node.map(str::to_owned),
        };
        for (xml, expected) in [
            (
                "<disable xmlns='urn:xmpp:push:0' jid='Push.example'/>",
                Ok(disabled(None)),
            ),
            (
                "<disable xmlns='urn:xmpp:push:0' jid='push.example' node='a'/>",
                Ok(disabled(Some("a"))),
            ),
            ("<disable xmlns='urn:xmpp:push:0'/>", Err(Condition::BadRequest)),
            ("<enable xmlns='urn:xmpp:push:0' node='a'/>", Err(Condition::BadRequest)),
            (
                "<enable xmlns='urn:xmpp:push:0' jid='@'/>",
                Err(Condition::JidMalformed),
            ),
        ] {
            assert_eq!(parse(xml), expected, "{xml}");
        }
    }

    #[test]
    fn keeps_only_publish_options_form() {
        let form = |form_type: &str| {
            format!(
                "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{form_type}</value></field>\
                 <field var='secret'><value>s</value></field></x>"
            )
        };
        for (forms, expected) in [
            (String::new(), None),
            (form("urn:x"), None),
            (form("urn:x") + &form(PUBLISH_OPTIONS), Some("s")),
        ] {
            let xml = format!("<enable xmlns='urn:xmpp:push:0' jid='push.example' node='a'><other/>{forms}</enable>");
            let Ok(PushRequest::Enable { options, node, .. }) = parse(&xml) else {
                panic!("{xml}");
            };
            assert_eq!(node, "a");
            assert_eq!(options.as_ref().and_then(|form| form.get("secret")), expected, "{xml}");
        }
    }

    #[test]
    fn summary_omits_absent_fields() {
        let summary = Summary {
            message_count: 2,
            ..Summary::default()
        };
        let xml = summary.to_publish_request("a", None).to_xml();
        assert!(xml.contains("<value>2</value>"), "{xml}");
        for absent in ["last-message", "publish-options"] {
            assert!(!xml.contains(absent), "{xml}");
        }
    }
}
