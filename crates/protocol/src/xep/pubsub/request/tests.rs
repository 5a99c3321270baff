#![allow(clippy::unwrap_used)]
use super::*;
use crate::stream::tree;

const PUBSUB: &str = "<pubsub xmlns='http://jabber.org/protocol/pubsub'>";
const OWNER: &str = "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'>";

fn parse(kind: &str, ns: &str, children: &str) -> Result<NodeRequest, StanzaError> {
    let xml = format!("{ns}{children}</pubsub>");
    NodeRequest::parse(&tree::parse(xml.as_bytes(), "").unwrap(), kind == "set")
}

#[test]
fn requests_are_parsed() {
    let node = || "n".to_owned();
    let jid: Jid = "a@b".parse().unwrap();
    for (kind, ns, children, expected) in [
        (
            "get",
            PUBSUB,
            "<items node='n' max_items='3'/>",
            NodeRequest::Items {
                node: node(),
                ids: Vec::new(),
                max_items: Some(3),
                page: None,
            },
        ),
        (
            "get",
            PUBSUB,
            "<items node='n'><item id='1'/><item id='2'/></items>",
            NodeRequest::Items {
                node: node(),
                ids: vec!["1".to_owned(), "2".to_owned()],
                max_items: None,
                page: None,
            },
        ),
        (
            "get",
            PUBSUB,
            "<subscriptions/>",
            NodeRequest::OwnSubscriptions { node: None },
        ),
        (
            "set",
            PUBSUB,
            "<create/>",
            NodeRequest::Create {
                node: None,
                config: None,
            },
        ),
        (
            "set",
            PUBSUB,
            "<subscribe node='n' jid='a@b'/>",
            NodeRequest::Subscribe {
                node: node(),
                jid: jid.clone(),
                options: None,
            },
        ),
        (
            "set",
            PUBSUB,
            "<publish node='n'><item id='1'><x xmlns='urn:x'/></item><item/></publish>",
            NodeRequest::Publish {
                node: node(),
                items: vec![
                    NewItem {
                        id: Some("1".to_owned()),
                        payload: Some(Element::new("x", "urn:x")),
                    },
                    NewItem {
                        id: None,
                        payload: None,
                    },
                ],
                options: None,
            },
        ),
        (
            "set",
            PUBSUB,
            "<retract node='n' notify='true'><item id='1'/></retract>",
            NodeRequest::Retract {
                node: node(),
                ids: vec!["1".to_owned()],
                notifies: true,
            },
        ),
        (
            "set",
            OWNER,
            "<configure node='n'><x xmlns='jabber:x:data' type='cancel'/></configure>",
            NodeRequest::SetConfig {
                node: node(),
                form: None,
            },
        ),
        (
            "set",
            OWNER,
            "<delete node='n'><redirect uri='xmpp:a@b'/></delete>",
            NodeRequest::Delete {
                node: node(),
                redirect_uri: Some("xmpp:a@b".to_owned()),
            },
        ),
        (
            "set",
            OWNER,
            "<affiliations node='n'><affiliation jid='a@b' affiliation='member'/><affiliation jid='c@d'/></affiliations>",
            NodeRequest::SetAffiliations {
                node: node(),
                changes: vec![(jid, Affiliation::Member)],
            },
        ),
    ] {
        assert_eq!(parse(kind, ns, children), Ok(expected), "{children}");
    }
}

#[test]
fn sibling_form_is_attached_to_request() {
    let form = |form_type: &str| {
        format!(
            "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{form_type}</value></field>\
             <field var='pubsub#access_model'><value>open</value></field></x>"
        )
    };
    for (children, expected) in [
        (
            format!(
                "<publish node='n'/><publish-options>{}</publish-options>",
                form(form_types::PUBLISH_OPTIONS)
            ),
            Ok(Some("open")),
        ),
        (
            format!(
                "<create node='n'/><configure>{}</configure>",
                form(form_types::NODE_CONFIG)
            ),
            Ok(Some("open")),
        ),
        (
            format!(
                "<publish node='n'/><publish-options>{}</publish-options>",
                form(form_types::NODE_CONFIG)
            ),
            Err(StanzaError::from(Problem::InvalidOptions)),
        ),
        ("<publish node='n'/><publish-options/>".to_owned(), Ok(None)),
    ] {
        let access = match parse("set", PUBSUB, &children) {
            Ok(NodeRequest::Publish { options: form, .. } | NodeRequest::Create { config: form, .. }) => {
                Ok(form.map(|form| form.get("pubsub#access_model").unwrap().to_owned()))
            }
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error),
        };
        assert_eq!(access, expected.map(|access| access.map(str::to_owned)), "{children}");
    }
}

#[test]
fn invalid_requests_yield_specific_errors() {
    for (kind, ns, children, expected) in [
        ("get", PUBSUB, "", Condition::BadRequest.into()),
        ("get", PUBSUB, "<dance/>", Condition::BadRequest.into()),
        ("get", PUBSUB, "<publish node='n'/>", Condition::BadRequest.into()),
        ("get", PUBSUB, "<items/>", Problem::NodeRequired.into()),
        (
            "get",
            PUBSUB,
            "<items node='n' max_items='-1'/>",
            Condition::BadRequest.into(),
        ),
        (
            "get",
            PUBSUB,
            "<items node='n'><item/></items>",
            Problem::ItemRequired.into(),
        ),
        ("get", PUBSUB, "<options node='n'/>", Problem::JidRequired.into()),
        ("set", PUBSUB, "<subscribe node='n'/>", Problem::InvalidJid.into()),
        (
            "set",
            PUBSUB,
            "<subscribe node='n' jid='@'/>",
            Problem::InvalidJid.into(),
        ),
        ("set", PUBSUB, "<retract node='n'/>", Problem::ItemRequired.into()),
        (
            "set",
            PUBSUB,
            "<retract><item id='1'/></retract>",
            Problem::NodeRequired.into(),
        ),
        (
            "set",
            PUBSUB,
            "<publish node='n'><item><a xmlns='urn:a'/><b xmlns='urn:b'/></item></publish>",
            Problem::InvalidPayload.into(),
        ),
        ("set", OWNER, "<configure/>", Problem::NodeRequired.into()),
        (
            "set",
            OWNER,
            "<affiliations node='n'><affiliation jid='a@b' affiliation='king'/></affiliations>",
            unsupported("king-affiliation"),
        ),
        (
            "set",
            OWNER,
            "<affiliations node='n'><affiliation jid='a@b' affiliation='owner'/>\
             <affiliation jid='a@b' affiliation='none'/></affiliations>",
            Condition::BadRequest.into(),
        ),
    ] {
        assert_eq!(parse(kind, ns, children), Err(expected), "{children}");
    }
}
