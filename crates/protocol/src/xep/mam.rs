//! XEP-0313: Message Archive Management (MAM), and XEP-0441: MAM preferences.
//!
//! All supported namespaces parse into the same types. [`Version`] holds the differences between them.

use jiff::Timestamp;

use super::{
    data_forms::{Field, FieldKind, Form, FormKind},
    datetime,
    delay::Delay,
    forward, full_text,
    rsm::{PageInfo, PageRequest},
};
use crate::{Child, Condition, Element, Jid, MessageType, Stanza, StanzaError, element::Node, ns};

/// Disco feature for ID-based queries, flipped pages and archive metadata (§7).
pub const EXTENDED: &str = "urn:xmpp:mam:2#extended";
/// Disco feature for the `include-groupchat` field (§7).
pub const GROUPCHAT_FIELD: &str = "urn:xmpp:mam:2#groupchat-field";
/// Namespace for data form validation (XEP-0122).
const VALIDATION: &str = "http://jabber.org/protocol/xdata-validate";
/// Maximum length of a query ID, which is echoed in every result.
const MAX_QUERY_ID_BYTES: usize = 256;
/// Maximum length of a full-text search string. All archives share one index, so every extra search term is costly.
const MAX_SEARCH_TEXT_BYTES: usize = 256;

/// A version of the MAM namespace. A response uses the version of its request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Version {
    /// XEP-0313 0.3. The IQ result only acknowledges a query, and `<fin/>` follows the results in a message.
    V0,
    /// XEP-0313 0.4 and 0.5.
    // COMPAT(Smack, 4.2 and 4.3): supports no other version.
    V1,
    /// The current version.
    #[default]
    V2,
}

impl Version {
    /// Every version, oldest first.
    pub const ALL: [Self; 3] = [Self::V0, Self::V1, Self::V2];

    /// Every version's namespace. Advertise them together, so that a current client never settles for an old one.
    pub const NAMESPACES: [&str; 3] = [Self::V0.namespace(), Self::V1.namespace(), Self::V2.namespace()];

    /// Returns the version with this namespace.
    #[must_use]
    pub fn from_namespace(namespace: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|version| version.namespace() == namespace)
    }

    /// Returns the version of a request's payload.
    ///
    /// # Errors
    /// Returns `service-unavailable` if the payload is in any other namespace.
    pub fn of(payload: &Element) -> Result<Self, StanzaError> {
        Self::from_namespace(&payload.ns).ok_or_else(|| Condition::ServiceUnavailable.into())
    }

    /// Returns the XML namespace, which is also the disco feature.
    #[must_use]
    pub const fn namespace(self) -> &'static str {
        match self {
            Self::V0 => "urn:xmpp:mam:0",
            Self::V1 => "urn:xmpp:mam:1",
            Self::V2 => ns::MAM,
        }
    }

    /// Returns whether a page ends with a message rather than with the IQ result.
    #[must_use]
    pub fn ends_with_message(self) -> bool {
        match self {
            Self::V0 => true,
            Self::V1 | Self::V2 => false,
        }
    }

    fn is_legacy(self) -> bool {
        match self {
            Self::V0 | Self::V1 => true,
            Self::V2 => false,
        }
    }
}

/// Returns whether `child` is a `<result/>` or `<fin/>`, which only an archive may send. This matches unsupported
/// versions too, since a client might trust those.
#[must_use]
pub fn is_response_part(child: &Child) -> bool {
    matches!(child.name(), "result" | "fin") && child.ns().starts_with(ns::MAM_PREFIX)
}

/// An archive query (§4).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// The namespace to respond in.
    pub version: Version,
    /// The `queryid` to echo in each result.
    pub id: Option<String>,
    /// Only match messages exchanged with this JID.
    pub with: Option<Jid>,
    /// Only match messages from this time onward.
    pub start: Option<Timestamp>,
    /// Only match messages up to this time.
    pub end: Option<Timestamp>,
    /// Only match messages after the one with this ID.
    pub after_id: Option<String>,
    /// Only match messages before the one with this ID.
    pub before_id: Option<String>,
    /// If not empty, only match messages with these IDs.
    pub ids: Vec<String>,
    /// Only match messages that contain these words (XEP-0431).
    pub text: Option<String>,
    /// The requested page.
    pub page: Option<PageRequest>,
    /// Whether to return the page in reverse order (§4.3.4).
    pub is_flipped: bool,
}

impl Query {
    /// Parses the payload of an IQ set.
    ///
    /// # Errors
    /// Returns `feature-not-implemented` for an unknown field, `bad-request` for an invalid value, or
    /// `policy-violation` for a value that is too long.
    pub fn parse(query: &Element) -> Result<Self, StanzaError> {
        let id = query.get("queryid");
        if id.is_some_and(|id| id.len() > MAX_QUERY_ID_BYTES) {
            return Err(too_long("queryid must be at most 256 bytes"));
        }
        let version = Version::of(query)?;
        let mut parsed = Self {
            version,
            id: id.map(str::to_owned),
            page: PageRequest::find_in(query)?,
            is_flipped: query.find("flip-page", version.namespace()).is_some(),
            ..Self::default()
        };

        let Some(form) = Form::find_in(query) else {
            return Ok(parsed);
        };
        // COMPAT(Openfire, Monitoring 2.8): ignores FORM_TYPE, so old apps may omit it or name another version.
        let is_mam_form = match form.form_type() {
            Some(form_type) => Version::from_namespace(form_type).is_some(),
            None => version.is_legacy(),
        };
        if !is_mam_form {
            return Err(invalid("FORM_TYPE must be the namespace of the query"));
        }
        for field in &form.fields {
            parsed.apply_field(field)?;
        }
        Ok(parsed)
    }

    /// Applies a form field to the query. Fields without a value are ignored.
    fn apply_field(&mut self, field: &Field) -> Result<(), StanzaError> {
        let var = field.var.as_deref().unwrap_or_default();
        let value = field.values.first().filter(|value| !value.is_empty());
        match (var, value) {
            ("FORM_TYPE" | "include-groupchat", _) => {}
            ("with", Some(value)) => self.with = Some(value.parse().map_err(|_| invalid("invalid JID in 'with'"))?),
            ("start", Some(value)) => self.start = Some(parse_time(value)?),
            ("end", Some(value)) => self.end = Some(parse_time(value)?),
            ("after-id", Some(value)) => self.after_id = Some(value.clone()),
            ("before-id", Some(value)) => self.before_id = Some(value.clone()),
            ("ids", _) => self.ids.clone_from(&field.values),
            _ if full_text::is_search_field(var) => {
                field.values.iter().try_for_each(|text| self.add_search_text(text))?;
            }
            _ if field.values.iter().all(String::is_empty) => {}
            ("with" | "start" | "end" | "after-id" | "before-id", None) => {}
            _ => {
                return Err(StanzaError::with_text(
                    Condition::FeatureNotImplemented,
                    format!("unsupported query field {var}"),
                ));
            }
        }
        Ok(())
    }

    /// Adds search terms. A client that targets several servers may repeat them under each server's field name.
    fn add_search_text(&mut self, text: &str) -> Result<(), StanzaError> {
        if text.is_empty() || self.text.as_deref() == Some(text) {
            return Ok(());
        }
        let combined = match self.text.take() {
            Some(earlier) => format!("{earlier} {text}"),
            None => text.to_owned(),
        };
        if combined.len() > MAX_SEARCH_TEXT_BYTES {
            return Err(too_long("search text must be at most 256 bytes"));
        }
        self.text = Some(combined);
        Ok(())
    }
}

fn parse_time(text: &str) -> Result<Timestamp, StanzaError> {
    datetime::parse(text).ok_or_else(|| invalid("timestamp must be in XEP-0082 format"))
}

fn invalid(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn too_long(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::PolicyViolation, text)
}

/// Builds the form that lists the supported query fields (§4.1.5), including full-text search if `with_full_text` is set.
#[must_use]
pub fn query_form(version: Version, with_full_text: bool) -> Element {
    let mut fields = vec![
        ("with", FieldKind::JidSingle),
        ("start", FieldKind::TextSingle),
        ("end", FieldKind::TextSingle),
    ];
    let extended = [
        ("before-id", FieldKind::TextSingle),
        ("after-id", FieldKind::TextSingle),
        ("ids", FieldKind::ListMulti),
        ("include-groupchat", FieldKind::Boolean),
    ];
    if !version.is_legacy() {
        fields.extend(extended);
    }
    let text = with_full_text.then_some((full_text::FIELD, FieldKind::TextSingle));
    let mut form = Form::with_form_type(FormKind::Form, version.namespace());
    for (var, kind) in fields.into_iter().chain(text) {
        form = form.field(Field::new(var, kind));
    }

    let mut form = form.to_element();
    for node in &mut form.nodes {
        if let Node::Element(field) = node
            && field.get("var") == Some("ids")
        {
            // Mark the list as open, so that clients can submit arbitrary IDs.
            let open = Element::new("validate", VALIDATION)
                .attr("datatype", "xs:string")
                .child(Element::new("open", VALIDATION));
            field.nodes.push(Node::Element(open));
        }
    }
    Element::new("query", version.namespace()).child(form)
}

/// Wraps an archived message in a `<result/>` (§4.2). `id` and `received_at` are the message's archive ID and
/// timestamp.
#[must_use]
pub fn result(version: Version, query_id: Option<&str>, id: &str, received_at: Timestamp, message: &Stanza) -> Child {
    let result = Element::new("result", version.namespace())
        .maybe_attr("queryid", query_id)
        .attr("id", id);
    let delay = Delay::at(received_at);
    forward::wrap(&result, Some(&delay), message)
}

/// The `<fin/>` element that concludes a page of results (§4.3).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fin {
    /// The version of the query.
    pub version: Version,
    /// The query's `queryid`, which only the old versions echo here.
    pub query_id: Option<String>,
    /// Whether this is the last page.
    pub is_complete: bool,
    /// Pagination details for the returned page.
    pub page: PageInfo,
}

impl Fin {
    /// Builds the `<fin/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        self.empty_element()
            .maybe_attr("complete", self.is_complete.then_some("true"))
            .child(self.page.to_element())
    }

    /// Builds the message that [ends a page](Version::ends_with_message). The caller sets `from` and `to`.
    #[must_use]
    pub fn to_message(&self) -> Stanza {
        Stanza::message(MessageType::Normal).child(&self.to_element())
    }

    /// Builds the message that replaces [`Self::to_message`] if a result was lost. It has no cursor, so the client
    /// cannot page past the gap.
    #[must_use]
    pub fn to_error_message(&self, error: &StanzaError) -> Stanza {
        Stanza::message(MessageType::Error)
            .child(&self.empty_element())
            .child(&error.to_element())
    }

    fn empty_element(&self) -> Element {
        let fin = Element::new("fin", self.version.namespace());
        match self.version.is_legacy() {
            true => fin.maybe_attr("queryid", self.query_id.as_deref()),
            false => fin,
        }
    }
}

/// Builds `<metadata/>` from the ID and timestamp of the archive's first and last messages (§5). Pass `None` for an
/// empty archive.
#[must_use]
pub fn metadata(bounds: Option<[(&str, Timestamp); 2]>) -> Element {
    let bound_element = |name: &str, (id, at): (&str, Timestamp)| {
        Element::new(name, ns::MAM)
            .attr("id", id)
            .attr("timestamp", datetime::format(at))
    };
    let bounds = bounds.map(|[first, last]| [bound_element("start", first), bound_element("end", last)]);
    Element::new("metadata", ns::MAM).children_from(bounds.into_iter().flatten())
}

/// The archiving policy for JIDs on neither the `always` nor the `never` list (XEP-0441 §2.1.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "defined in the XEP")]
pub enum DefaultRule {
    Always,
    Never,
    /// Archive only messages exchanged with contacts.
    Roster,
}

const DEFAULT_RULES: [(DefaultRule, &str); 3] = [
    (DefaultRule::Always, "always"),
    (DefaultRule::Never, "never"),
    (DefaultRule::Roster, "roster"),
];

/// A user's archiving preferences (XEP-0441).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preferences {
    /// Policy for JIDs on neither list.
    pub default: DefaultRule,
    /// JIDs whose messages are always archived.
    pub always: Vec<Jid>,
    /// JIDs whose messages are never archived.
    pub never: Vec<Jid>,
}

impl Preferences {
    /// Parses the payload of an IQ set.
    ///
    /// # Errors
    /// Returns `bad-request` if `default` is missing or unknown, or `jid-malformed` for an invalid JID.
    pub fn parse(prefs: &Element) -> Result<Self, StanzaError> {
        let namespace = Version::of(prefs)?.namespace();
        let default = prefs.get("default");
        let rule = DEFAULT_RULES.iter().find(|(_, name)| default == Some(*name));
        let Some((default, _)) = rule else {
            return Err(invalid("default must be always, never or roster"));
        };
        let list = |name: &str| {
            let list = prefs.find(name, namespace).into_iter().flat_map(Element::elements);
            let jids = list.filter(|item| item.is("jid", namespace)).map(|item| {
                let jid = item.own_text().trim().parse::<Jid>();
                jid.map_err(|_| StanzaError::from(Condition::JidMalformed))
            });
            jids.collect::<Result<Vec<Jid>, StanzaError>>()
        };
        Ok(Self {
            default: *default,
            always: list("always")?,
            never: list("never")?,
        })
    }

    /// Converts the preferences to XML.
    #[must_use]
    pub fn to_element(&self, version: Version) -> Element {
        let namespace = version.namespace();
        let name = DEFAULT_RULES.iter().find(|(rule, _)| *rule == self.default);
        let list = |name: &str, jids: &[Jid]| {
            let items = jids.iter().map(|jid| Element::new("jid", namespace).text(jid));
            Element::new(name, namespace).children_from(items)
        };
        Element::new("prefs", namespace)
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
    fn parses_query_fields() {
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
            (
                &[("withtext", "ay"), ("search", "ay"), ("full-text-search", "me")],
                Ok(Query {
                    text: Some("ay me".to_owned()),
                    ..default()
                }),
            ),
            (&[("mood", ""), ("withtext", "")], Ok(default())),
            (&[("with", "@")], Err(Condition::BadRequest)),
            (&[("end", "yesterday")], Err(Condition::BadRequest)),
            (&[("mood", "x")], Err(Condition::FeatureNotImplemented)),
        ] {
            assert_eq!(query(fields), expected, "{fields:?}");
        }
    }

    #[test]
    fn query_form_is_optional() {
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
        assert!(Query::parse(&payload(other)).is_err(), "FORM_TYPE should be required");
    }

    #[test]
    fn rejects_overlong_query_id_and_search_text() {
        for (length, expected) in [
            (MAX_QUERY_ID_BYTES, None),
            (MAX_QUERY_ID_BYTES + 1, Some(Condition::PolicyViolation)),
        ] {
            let xml = format!("<query xmlns='urn:xmpp:mam:2' queryid='{}'/>", "x".repeat(length));
            let rejected = Query::parse(&payload(&xml)).err();
            assert_eq!(rejected.map(|error| error.condition), expected, "{length}");
        }
        let text = "x".repeat(MAX_SEARCH_TEXT_BYTES + 1);
        assert_eq!(
            query(&[(full_text::FIELD, text.as_str())]),
            Err(Condition::PolicyViolation)
        );
    }

    #[test]
    fn all_advertised_fields_are_accepted() {
        let form = query_form(Version::V2, true).to_xml();
        for var in ["with", "start", "end", "before-id", "after-id", "ids", full_text::FIELD] {
            assert!(form.contains(&format!("var='{var}'")), "{form}");
            assert_ne!(
                query(&[(var, "2020-01-01T00:00:00Z")]).err(),
                Some(Condition::FeatureNotImplemented)
            );
        }
        assert!(!query_form(Version::V2, false).to_xml().contains("fulltext"));
        assert_eq!(form.matches("<open/>").count(), 1);
    }

    #[test]
    fn serializes_result_fin_and_metadata() {
        let message = Stanza::parse(b"<message from='a@b'><body>hi</body></message>").unwrap();
        let result = result(Version::V2, Some("q"), "1", Timestamp::UNIX_EPOCH, &message);
        assert_eq!(
            std::str::from_utf8(result.bytes()).unwrap(),
            "<result xmlns='urn:xmpp:mam:2' queryid='q' id='1'><forwarded xmlns='urn:xmpp:forward:0'>\
             <delay xmlns='urn:xmpp:delay' stamp='1970-01-01T00:00:00Z'/>\
             <message xmlns='jabber:client' from='a@b'><body>hi</body></message></forwarded></result>"
        );
        let end = Fin {
            version: Version::V2,
            query_id: Some("q".to_owned()),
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
    fn preferences_round_trip() {
        const PREFS: &str = "<prefs xmlns='urn:xmpp:mam:2' default='roster'>\
                             <always><jid>romeo@montague.lit</jid></always><never/></prefs>";
        let preferences = Preferences::parse(&payload(PREFS)).unwrap();
        assert_eq!(preferences.to_element(Version::V2).to_xml(), PREFS);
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
