//! XEP-0313: Message Archive Management, and XEP-0441: its preferences.

use jiff::Timestamp;

use super::{
    data_forms::{Field, FieldKind, Form, FormKind},
    datetime,
    delay::Delay,
    forward, full_text,
    rsm::{PageInfo, PageRequest},
};
use crate::{Child, Condition, Element, Jid, Stanza, StanzaError, element::Node, ns};

/// Queries by ID, flipped pages and metadata (§7).
pub const EXTENDED: &str = "urn:xmpp:mam:2#extended";
/// The field `include-groupchat` is understood (§7).
pub const GROUPCHAT_FIELD: &str = "urn:xmpp:mam:2#groupchat-field";
/// Namespace of rules for the values of a field (XEP-0122).
const VALIDATION: &str = "http://jabber.org/protocol/xdata-validate";
/// Maximum length of the ID of a query, in bytes. Every result repeats it.
const QUERY_ID_BYTES_MAX: usize = 256;
/// Maximum length of the text to search for, in bytes. The words of all archives are in one index, so each word costs
/// time.
const TEXT_BYTES_MAX: usize = 256;

/// Query of an archive (§4).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// ID of the query, which is in all results.
    pub id: Option<String>,
    /// Other party of the messages.
    pub with: Option<Jid>,
    /// Time of the earliest message.
    pub start: Option<Timestamp>,
    /// Time of the latest message.
    pub end: Option<Timestamp>,
    /// ID of the message before the first result.
    pub after_id: Option<String>,
    /// ID of the message after the last result.
    pub before_id: Option<String>,
    /// IDs of the only messages to return.
    pub ids: Vec<String>,
    /// Words that the messages must have (XEP-0431).
    pub text: Option<String>,
    /// The requested page.
    pub page: Option<PageRequest>,
    /// Whether the page comes in the reverse order (§4.3.4).
    pub is_flipped: bool,
}

impl Query {
    /// Parses the payload of an IQ of type set.
    ///
    /// # Errors
    /// `feature-not-implemented` for an unknown field, `bad-request` for an invalid value, `policy-violation` for a
    /// value that is too long.
    pub fn parse(query: &Element) -> Result<Self, StanzaError> {
        let id = query.get("queryid");
        if id.is_some_and(|id| id.len() > QUERY_ID_BYTES_MAX) {
            return Err(too_long("the queryid is too long; use at most 256 bytes"));
        }
        let mut parsed = Self {
            id: id.map(str::to_owned),
            page: PageRequest::find_in(query)?,
            is_flipped: query.find("flip-page", ns::MAM).is_some(),
            ..Self::default()
        };
        let Some(form) = Form::find_in(query) else {
            return Ok(parsed);
        };
        if form.form_type() != Some(ns::MAM) {
            return Err(invalid("the form has another FORM_TYPE than urn:xmpp:mam:2"));
        }
        for field in &form.fields {
            parsed.set(field)?;
        }
        Ok(parsed)
    }

    /// Sets a field of the form. One without a value changes nothing.
    fn set(&mut self, field: &Field) -> Result<(), StanzaError> {
        let var = field.var.as_deref().unwrap_or_default();
        let value = field.values.first().filter(|value| !value.is_empty());
        match (var, value) {
            ("FORM_TYPE" | "include-groupchat", _) => {}
            ("with", Some(value)) => self.with = Some(value.parse().map_err(|_| invalid("with is not an address"))?),
            ("start", Some(value)) => self.start = Some(time(value)?),
            ("end", Some(value)) => self.end = Some(time(value)?),
            ("after-id", Some(value)) => self.after_id = Some(value.clone()),
            ("before-id", Some(value)) => self.before_id = Some(value.clone()),
            ("ids", _) => self.ids.clone_from(&field.values),
            (full_text::FIELD, Some(value)) if value.len() > TEXT_BYTES_MAX => {
                return Err(too_long("the text is too long; search for at most 256 bytes"));
            }
            (full_text::FIELD, Some(value)) => self.text = Some(value.clone()),
            ("with" | "start" | "end" | "after-id" | "before-id" | full_text::FIELD, None) => {}
            _ => {
                return Err(StanzaError::with_text(
                    Condition::FeatureNotImplemented,
                    format!("the archive has no field {var}"),
                ));
            }
        }
        Ok(())
    }
}

fn time(text: &str) -> Result<Timestamp, StanzaError> {
    datetime::parse(text).ok_or_else(|| invalid("a time does not have the format of XEP-0082"))
}

fn invalid(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn too_long(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::PolicyViolation, text)
}

/// The fields of a query (§4.1.5). With `has_text`, messages are found by their words, too.
#[must_use]
pub fn query_form(has_text: bool) -> Element {
    let fields = [
        ("with", FieldKind::JidSingle),
        ("start", FieldKind::TextSingle),
        ("end", FieldKind::TextSingle),
        ("before-id", FieldKind::TextSingle),
        ("after-id", FieldKind::TextSingle),
        ("ids", FieldKind::ListMulti),
        ("include-groupchat", FieldKind::Boolean),
    ];
    let text = has_text.then_some((full_text::FIELD, FieldKind::TextSingle));
    let mut form = Form::of_type(FormKind::Form, ns::MAM);
    for (var, kind) in fields.into_iter().chain(text) {
        form = form.field(Field::new(var, kind));
    }
    let mut form = form.to_element();
    for node in &mut form.nodes {
        if let Node::Element(field) = node
            && field.get("var") == Some("ids")
        {
            // Any ID is allowed, and not only one of a list.
            let open = Element::new("validate", VALIDATION)
                .attr("datatype", "xs:string")
                .child(Element::new("open", VALIDATION));
            field.nodes.push(Node::Element(open));
        }
    }
    Element::new("query", ns::MAM).child(form)
}

/// Content of the stanza that returns a message to a client (§4.2). `query` is the ID of the query, `id` that of the
/// message, and `received_at` its time.
#[must_use]
pub fn result(query: Option<&str>, id: &str, received_at: Timestamp, message: &Stanza) -> Child {
    let result = Element::new("result", ns::MAM)
        .maybe_attr("queryid", query)
        .attr("id", id);
    let delay = Delay::at(received_at);
    forward::wrap(&result, Some(&delay), message)
}

/// `<fin/>`: the end of the results (§4.3).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct End {
    /// Whether the page has all results, so that no other one follows.
    pub is_complete: bool,
    /// The page.
    pub page: PageInfo,
}

impl End {
    /// Converts the end to XML.
    #[must_use]
    pub fn to_element(&self) -> Element {
        Element::new("fin", ns::MAM)
            .maybe_attr("complete", self.is_complete.then_some("true"))
            .child(self.page.to_element())
    }
}

/// `<metadata/>`: ID and time of the first and of the last message of an archive (§5).
#[must_use]
pub fn metadata(ends: Option<[(&str, Timestamp); 2]>) -> Element {
    let end = |name: &str, (id, at): (&str, Timestamp)| {
        Element::new(name, ns::MAM)
            .attr("id", id)
            .attr("timestamp", datetime::format(at))
    };
    let ends = ends.map(|[first, last]| [end("start", first), end("end", last)]);
    Element::new("metadata", ns::MAM).children_from(ends.into_iter().flatten())
}

/// Messages that are archived if no list has their sender or recipient (XEP-0441 §2.1.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum DefaultRule {
    Always,
    Never,
    /// Messages of contacts.
    Roster,
}

const DEFAULT_RULES: [(DefaultRule, &str); 3] = [
    (DefaultRule::Always, "always"),
    (DefaultRule::Never, "never"),
    (DefaultRule::Roster, "roster"),
];

/// `<prefs/>`: a user's choice of messages to archive (XEP-0441).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preferences {
    /// Rule for addresses that are on no list.
    pub default: DefaultRule,
    /// Addresses whose messages are archived.
    pub always: Vec<Jid>,
    /// Addresses whose messages are not archived.
    pub never: Vec<Jid>,
}

impl Preferences {
    /// Parses the payload of an IQ of type set.
    ///
    /// # Errors
    /// `bad-request` if the default is missing or unknown, `jid-malformed` for an invalid address.
    pub fn parse(prefs: &Element) -> Result<Self, StanzaError> {
        let default = prefs.get("default");
        let rule = DEFAULT_RULES.iter().find(|(_, name)| default == Some(*name));
        let Some((default, _)) = rule else {
            return Err(invalid("the default is neither always, never nor roster"));
        };
        let list = |name: &str| {
            let list = prefs.find(name, ns::MAM).into_iter().flat_map(Element::elements);
            let addresses = list.filter(|item| item.is("jid", ns::MAM)).map(|item| {
                let jid = item.own_text().trim().parse::<Jid>();
                jid.map_err(|_| StanzaError::from(Condition::JidMalformed))
            });
            addresses.collect::<Result<Vec<Jid>, StanzaError>>()
        };
        Ok(Self {
            default: *default,
            always: list("always")?,
            never: list("never")?,
        })
    }

    /// Converts the preferences to XML.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let name = DEFAULT_RULES.iter().find(|(rule, _)| *rule == self.default);
        let list = |name: &str, addresses: &[Jid]| {
            let items = addresses.iter().map(|jid| Element::new("jid", ns::MAM).text(jid));
            Element::new(name, ns::MAM).children_from(items)
        };
        Element::new("prefs", ns::MAM)
            .maybe_attr("default", name.map(|(_, name)| *name))
            .child(list("always", &self.always))
            .child(list("never", &self.never))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{stream::tree, xep::rsm::PageStart};

    fn payload(xml: &str) -> Element {
        tree::parse(xml.as_bytes(), "").unwrap()
    }

    /// Parses a query with these fields.
    fn query(fields: &[(&str, &str)]) -> Result<Query, Condition> {
        let fields: String = fields
            .iter()
            .map(|(var, value)| format!("<field var='{var}'><value>{value}</value></field>"))
            .collect();
        let query = payload(&format!(
            "<query xmlns='urn:xmpp:mam:2'><x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE' type='hidden'><value>urn:xmpp:mam:2</value></field>{fields}</x></query>"
        ));
        Query::parse(&query).map_err(|error| error.condition)
    }

    #[test]
    fn fields_of_a_query_are_parsed() {
        let default = Query::default;
        for (fields, expected) in [
            (&[][..], Ok(default())),
            (&[("with", ""), ("include-groupchat", "true")], Ok(default())),
            (
                &[("with", "Juliet@capulet.lit"), ("start", "1970-01-01T00:00:01Z")],
                Ok(Query {
                    with: Some("juliet@capulet.lit".parse().unwrap()),
                    start: Some(Timestamp::constant(1, 0)),
                    ..default()
                }),
            ),
            (
                &[("after-id", "a"), ("before-id", "b"), ("ids", "c")],
                Ok(Query {
                    after_id: Some("a".to_owned()),
                    before_id: Some("b".to_owned()),
                    ids: vec!["c".to_owned()],
                    ..default()
                }),
            ),
            (
                &[("{urn:xmpp:fulltext:0}fulltext", "ay me")],
                Ok(Query {
                    text: Some("ay me".to_owned()),
                    ..default()
                }),
            ),
            (&[("with", "@")], Err(Condition::BadRequest)),
            (&[("end", "yesterday")], Err(Condition::BadRequest)),
            (&[("mood", "x")], Err(Condition::FeatureNotImplemented)),
        ] {
            assert_eq!(query(fields), expected, "{fields:?}");
        }
    }

    #[test]
    fn a_query_may_have_no_form() {
        let parsed = Query::parse(&payload(
            "<query xmlns='urn:xmpp:mam:2' queryid='q'><set xmlns='http://jabber.org/protocol/rsm'><max>5</max>\
             <before/></set><flip-page/></query>",
        ));
        let expected = Query {
            id: Some("q".to_owned()),
            page: Some(PageRequest {
                max: Some(5),
                start: PageStart::Last,
            }),
            is_flipped: true,
            ..Query::default()
        };
        assert_eq!(parsed, Ok(expected));
        let other = "<query xmlns='urn:xmpp:mam:2'><x xmlns='jabber:x:data' type='submit'/></query>";
        assert!(Query::parse(&payload(other)).is_err(), "the form has no type");
    }

    #[test]
    fn long_ids_and_texts_are_refused() {
        for (length, expected) in [
            (QUERY_ID_BYTES_MAX, None),
            (QUERY_ID_BYTES_MAX + 1, Some(Condition::PolicyViolation)),
        ] {
            let xml = format!("<query xmlns='urn:xmpp:mam:2' queryid='{}'/>", "x".repeat(length));
            let refused = Query::parse(&payload(&xml)).err();
            assert_eq!(refused.map(|error| error.condition), expected, "{length}");
        }
        let text = "x".repeat(TEXT_BYTES_MAX + 1);
        assert_eq!(
            query(&[(full_text::FIELD, text.as_str())]),
            Err(Condition::PolicyViolation)
        );
    }

    #[test]
    fn every_field_of_the_form_can_be_submitted() {
        let form = query_form(true).to_xml();
        for var in ["with", "start", "end", "before-id", "after-id", "ids", full_text::FIELD] {
            assert!(form.contains(&format!("var='{var}'")), "{form}");
            assert_ne!(
                query(&[(var, "2020-01-01T00:00:00Z")]).err(),
                Some(Condition::FeatureNotImplemented)
            );
        }
        assert!(!query_form(false).to_xml().contains("fulltext"));
        assert_eq!(form.matches("<open/>").count(), 1);
    }

    #[test]
    fn results_and_their_end_are_written() {
        let message = Stanza::parse(b"<message from='a@b'><body>hi</body></message>").unwrap();
        let result = result(Some("q"), "1", Timestamp::UNIX_EPOCH, &message);
        assert_eq!(
            std::str::from_utf8(result.bytes()).unwrap(),
            "<result xmlns='urn:xmpp:mam:2' queryid='q' id='1'><forwarded xmlns='urn:xmpp:forward:0'>\
             <delay xmlns='urn:xmpp:delay' stamp='1970-01-01T00:00:00Z'/>\
             <message xmlns='jabber:client' from='a@b'><body>hi</body></message></forwarded></result>"
        );
        let end = End {
            is_complete: true,
            page: PageInfo::default(),
        };
        assert_eq!(
            end.to_element().to_xml(),
            "<fin xmlns='urn:xmpp:mam:2' complete='true'><set xmlns='http://jabber.org/protocol/rsm'/></fin>"
        );
        assert_eq!(metadata(None).to_xml(), "<metadata xmlns='urn:xmpp:mam:2'/>");
        assert_eq!(
            metadata(Some([
                ("a", Timestamp::UNIX_EPOCH),
                ("b", Timestamp::constant(0, 1_000))
            ]))
            .to_xml(),
            "<metadata xmlns='urn:xmpp:mam:2'><start id='a' timestamp='1970-01-01T00:00:00Z'/>\
             <end id='b' timestamp='1970-01-01T00:00:00.000001Z'/></metadata>"
        );
    }

    #[test]
    fn preferences_are_parsed_and_written() {
        const PREFS: &str = "<prefs xmlns='urn:xmpp:mam:2' default='roster'>\
                             <always><jid>romeo@montague.lit</jid></always><never/></prefs>";
        let preferences = Preferences::parse(&payload(PREFS)).unwrap();
        assert_eq!(preferences.to_element().to_xml(), PREFS);
        for (xml, condition) in [
            ("<prefs xmlns='urn:xmpp:mam:2'/>", Condition::BadRequest),
            ("<prefs xmlns='urn:xmpp:mam:2' default='some'/>", Condition::BadRequest),
            (
                "<prefs xmlns='urn:xmpp:mam:2' default='never'><always><jid>@</jid></always></prefs>",
                Condition::JidMalformed,
            ),
        ] {
            let error = Preferences::parse(&payload(xml)).unwrap_err();
            assert_eq!(error.condition, condition, "{xml}");
        }
    }
}
