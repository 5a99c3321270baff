//! XEP-0357: Push Notifications. Requests of clients, and notifications for their push services.

use super::data_forms::{Field, FieldKind, Form, FormKind};
use crate::{Condition, Element, Jid, StanzaError, ns};

/// Type of the form with options for a push service.
const PUBLISH_OPTIONS: &str = "http://jabber.org/protocol/pubsub#publish-options";
/// Type of the form in a notification.
const SUMMARY: &str = "urn:xmpp:push:summary";

/// Tigase's extension by which a server says that a notification is for the user to see.
pub const PRIORITY: &str = "tigase:push:priority:0";

/// Request of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushRequest {
    /// Notifications go to this node of a service.
    Enable {
        /// Address of the service.
        service: Jid,
        /// Node; may be empty.
        node: String,
        /// Options that the service gets with each notification.
        options: Option<Form>,
    },
    /// No more notifications go to this service.
    Disable {
        /// Address of the service.
        service: Jid,
        /// Node; `None`: all nodes of the service.
        node: Option<String>,
    },
}

impl PushRequest {
    /// Parses `<enable/>` or `<disable/>`.
    ///
    /// # Errors
    /// `bad-request` or `jid-malformed`.
    pub fn parse(payload: &Element) -> Result<Self, StanzaError> {
        let missing = || StanzaError::with_text(Condition::BadRequest, "the jid of the push service is missing");
        let malformed = || StanzaError::with_text(Condition::JidMalformed, "the push service has no valid jid");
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

/// Summary of what waits for a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of new messages.
    pub messages: u32,
    /// Sender of the last one.
    pub sender: Option<Jid>,
    /// Text of the last one.
    pub text: Option<String>,
}

impl Summary {
    /// Payload of the IQ that sends the summary to a node of a push service. `options` is the client's form.
    #[must_use]
    pub fn publish_to(&self, node: &str, options: Option<Element>) -> Element {
        // COMPAT(Siskin, Snikket): without it their service sends a silent notification, which iOS may delay or drop.
        let priority = Element::new("priority", PRIORITY).text("high");
        let notification = Element::new("notification", ns::PUSH).child(self.to_form().to_element());
        let notification = notification.child(priority);
        let item = Element::new("item", ns::PUBSUB).child(notification);
        let publish = Element::new("publish", ns::PUBSUB).attr("node", node).child(item);
        let options = options.map(|form| Element::new("publish-options", ns::PUBSUB).child(form));
        Element::new("pubsub", ns::PUBSUB).child(publish).children_from(options)
    }

    fn to_form(&self) -> Form {
        let mut form = Form::of_type(FormKind::Submit, SUMMARY);
        let sender = self.sender.as_ref().map(Jid::to_string);
        for (var, kind, value) in [
            ("message-count", FieldKind::TextSingle, Some(self.messages.to_string())),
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
    fn only_the_form_with_publish_options_is_kept() {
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
    fn a_summary_has_only_what_is_known() {
        let summary = Summary {
            messages: 2,
            ..Summary::default()
        };
        let xml = summary.publish_to("a", None).to_xml();
        assert!(xml.contains("<value>2</value>"), "{xml}");
        for absent in ["last-message", "publish-options"] {
            assert!(!xml.contains(absent), "{xml}");
        }
    }
}
