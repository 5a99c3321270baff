//! XEP-0124: Bidirectional-streams Over Synchronous HTTP (BOSH), and XEP-0206: XMPP Over BOSH. Each HTTP request and
//! response consists of a single `<body/>` element that wraps the payloads.

use crate::{
    Element, StreamCondition, StreamError,
    element::Node,
    ns,
    stream::{Frame, Limits, StreamHeader, document, writer},
};

/// Maximum request ID: 2⁵³ − 1 (XEP-0124 §14.1).
pub const MAX_RID: u64 = (1 << 53) - 1;

/// The supported XEP-0124 version, as `(major, minor)`.
pub const VERSION: (u32, u32) = (1, 11);

/// A client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Request ID, incremented by one for each new request.
    pub rid: u64,
    /// Session ID, or `None` to create a session.
    pub sid: Option<String>,
    /// Acknowledges all responses up to this request ID. In the first request, any value signals that the client will
    /// send acks.
    pub ack: Option<u64>,
    /// Next key in the current key sequence (§15).
    pub key: Option<String>,
    /// First key of a new sequence.
    pub new_key: Option<String>,
    /// The requested session state change.
    pub action: Action,
    /// Stream header attributes, sent on session creation and on stream restart.
    pub header: StreamHeader,
    /// Attributes specific to session creation.
    pub session: SessionRequest,
    /// The wrapped elements, each serialized as standalone canonical XML.
    pub payloads: Vec<Vec<u8>>,
}

/// A session state change requested by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// No change.
    None,
    /// Restart the stream, for example after authentication (XEP-0206).
    Restart,
    /// Pause the session for the given number of seconds (§10).
    Pause(u64),
    /// Terminate the session (§13).
    Terminate,
}

/// The parameters of a session creation request (§7.1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionRequest {
    /// Highest BOSH version the client supports, as `(major, minor)`. Clients that omit it expect errors as HTTP status
    /// codes.
    pub version: Option<(u32, u32)>,
    /// Maximum number of seconds the server may wait before responding.
    pub wait: Option<u64>,
    /// Maximum number of requests the server may hold concurrently.
    pub hold: Option<u64>,
    /// The `Content-Type` to use for all responses.
    pub content: Option<String>,
}

impl Request {
    /// Parses the body of an HTTP request.
    ///
    /// # Errors
    /// Returns `policy-violation` if the body exceeds `limits`, or another condition if it is not a valid `<body/>`.
    pub fn parse(xml: &[u8], limits: Limits) -> Result<Self, StreamError> {
        let body = match document(xml, ns::CLIENT, limits)? {
            Frame::Element(body) if body.is("body", ns::BOSH) => body,
            _ => return Err(invalid("root element must be a BOSH <body/>")),
        };
        let text = |name| body.get(name).map(str::to_owned);
        let rid = parse_number(&body, "rid")?.filter(|rid| (1..=MAX_RID).contains(rid));
        Ok(Self {
            rid: rid.ok_or_else(|| invalid("rid is missing or out of range"))?,
            sid: text("sid"),
            ack: parse_number(&body, "ack")?,
            key: text("key"),
            new_key: text("newkey"),
            action: parse_action(&body)?,
            header: StreamHeader {
                version: text("{urn:xmpp:xbosh}version"),
                ..StreamHeader::from_open(&body)
            },
            session: SessionRequest {
                version: body.get("ver").map(parse_version),
                wait: parse_number(&body, "wait")?,
                hold: parse_number(&body, "hold")?,
                content: text("content"),
            },
            payloads: parse_payloads(body)?,
        })
    }

    /// Returns the memory used by the payloads. This can be hundreds of times the size of the request body, because
    /// each payload has its own copy of its namespace.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        let bytes = self.payloads.iter().map(|payload| size_of_val(payload) + payload.len());
        bytes.sum()
    }

    /// Returns whether the request is just a poll, with no payloads or action.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.payloads.is_empty() && self.action == Action::None
    }
}

/// Parses a version, falling back to the latest supported one if it is invalid.
fn parse_version(text: &str) -> (u32, u32) {
    let numbers = text
        .split_once('.')
        .map(|(major, minor)| (major.parse(), minor.parse()));
    match numbers {
        Some((Ok(major), Ok(minor))) => (major, minor),
        _ => VERSION,
    }
}

fn parse_action(body: &Element) -> Result<Action, StreamError> {
    if body.get("type") == Some("terminate") {
        return Ok(Action::Terminate);
    }
    if let Some(secs) = parse_number(body, "pause")? {
        return Ok(Action::Pause(secs));
    }
    let is_restart = matches!(body.get("{urn:xmpp:xbosh}restart"), Some("true" | "1"));
    Ok(if is_restart { Action::Restart } else { Action::None })
}

/// Parses an optional attribute as an unsigned decimal integer.
fn parse_number(body: &Element, name: &str) -> Result<Option<u64>, StreamError> {
    let Some(text) = body.get(name) else { return Ok(None) };
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<u64>() {
        Ok(number) if is_digits => Ok(Some(number)),
        _ => Err(invalid("invalid numeric attribute")),
    }
}

fn parse_payloads(body: Element) -> Result<Vec<Vec<u8>>, StreamError> {
    let mut payloads = Vec::new();
    for node in body.nodes {
        match node {
            Node::Element(mut payload) => {
                move_to_client_namespace(&mut payload);
                let mut xml = payload.to_xml().into_bytes();
                xml.shrink_to_fit();
                payloads.push(xml);
            }
            Node::Text(text) if text.trim().is_empty() => {}
            Node::Text(_) => return Err(invalid("unexpected text between payloads")),
        }
    }
    Ok(payloads)
}

/// Recursively moves elements from the BOSH namespace to `jabber:client`.
///
/// COMPAT(old clients): some omit `xmlns` on stanzas, which then inherit the namespace of `<body/>`.
fn move_to_client_namespace(element: &mut Element) {
    if element.ns != ns::BOSH {
        return;
    }
    element.ns = ns::CLIENT.into();
    for node in &mut element.nodes {
        if let Node::Element(child) = node {
            move_to_client_namespace(child);
        }
    }
}

fn invalid(text: &'static str) -> StreamError {
    StreamError::with_text(StreamCondition::BadFormat, text)
}

/// Serializes a response `<body/>` with the given attributes. Each payload must be XML that declares its own namespace.
#[must_use]
pub fn write_response(attributes: &[(&str, &str)], payloads: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let size: usize = payloads.iter().map(|payload| payload.as_ref().len()).sum();
    let mut out = Vec::with_capacity(size + TAG_BYTES);
    out.extend_from_slice(b"<body");
    writer::attribute(&mut out, "xmlns", ns::BOSH);
    for (name, value) in attributes {
        writer::attribute(&mut out, name, value);
    }
    if payloads.is_empty() {
        out.extend_from_slice(b"/>");
        return out;
    }
    out.push(b'>');
    for payload in payloads {
        out.extend_from_slice(payload.as_ref());
    }
    out.extend_from_slice(b"</body>");
    out
}

/// Estimated size of the `<body/>` start and end tags.
const TAG_BYTES: usize = 256;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(xml: &str) -> Result<Request, StreamCondition> {
        Request::parse(xml.as_bytes(), Limits::client()).map_err(|error| error.condition)
    }

    #[test]
    fn parses_session_parameters_and_stream_header() {
        let request = parse(
            "<body content='text/xml; charset=utf-8' from='user@example.com' hold='1' rid='1573741820' \
             to='example.com' route='xmpp:example.com:9999' ver='1.6' wait='60' ack='1' xml:lang='en' \
             xmpp:version='1.0' xmlns='http://jabber.org/protocol/httpbind' xmlns:xmpp='urn:xmpp:xbosh'/>",
        )
        .unwrap();
        assert_eq!(
            (request.rid, request.sid.as_ref(), request.ack),
            (1_573_741_820, None, Some(1))
        );
        let expected = StreamHeader {
            to: Some("example.com".into()),
            from: Some("user@example.com".into()),
            id: None,
            version: Some("1.0".into()),
            lang: Some("en".into()),
        };
        assert_eq!(request.header, expected);
        let expected = SessionRequest {
            version: Some((1, 6)),
            wait: Some(60),
            hold: Some(1),
            content: Some("text/xml; charset=utf-8".into()),
        };
        assert_eq!(request.session, expected);
        assert!(request.is_empty());
    }

    #[test]
    fn payloads_declare_their_namespaces() {
        let request = parse(
            "<body xmlns='http://jabber.org/protocol/httpbind' rid='5' sid='a'> \
             <message xmlns='jabber:client'><body>Hi</body></message>\
             <presence><show>away</show><c xmlns='urn:example:c'/></presence>\
             <auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>=</auth></body>",
        )
        .unwrap();
        let payloads: Vec<_> = request
            .payloads
            .iter()
            .map(|xml| std::str::from_utf8(xml).unwrap())
            .collect();
        assert_eq!(
            payloads,
            [
                "<message xmlns='jabber:client'><body>Hi</body></message>",
                "<presence xmlns='jabber:client'><show>away</show><c xmlns='urn:example:c'/></presence>",
                "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>=</auth>",
            ]
        );
    }

    #[test]
    fn parses_actions() {
        for (attributes, expected) in [
            ("", Action::None),
            ("type='terminate'", Action::Terminate),
            ("type='error'", Action::None),
            ("pause='60'", Action::Pause(60)),
            ("xmlns:x='urn:xmpp:xbosh' x:restart='true'", Action::Restart),
            ("xmlns:x='urn:xmpp:xbosh' x:restart='1'", Action::Restart),
            ("xmlns:x='urn:xmpp:xbosh' x:restart='false'", Action::None),
            ("restart='true'", Action::None),
        ] {
            let xml = format!("<body xmlns='http://jabber.org/protocol/httpbind' rid='1' {attributes}/>");
            assert_eq!(parse(&xml).unwrap().action, expected, "{attributes}");
        }
    }

    #[test]
    fn rejects_invalid_requests() {
        let body = |rest: &str| format!("<body xmlns='http://jabber.org/protocol/httpbind'{rest}");
        for (xml, condition) in [
            (String::new(), StreamCondition::NotWellFormed),
            ("rid=1".to_owned(), StreamCondition::NotWellFormed),
            ("<body rid='1'/>".to_owned(), StreamCondition::BadFormat),
            (
                "<message xmlns='jabber:client'/>".to_owned(),
                StreamCondition::BadFormat,
            ),
            (body("/>"), StreamCondition::BadFormat),
            (body(" rid='0'/>"), StreamCondition::BadFormat),
            (body(" rid='-1'/>"), StreamCondition::BadFormat),
            (body(" rid='+1'/>"), StreamCondition::BadFormat),
            (body(" rid='1e3'/>"), StreamCondition::BadFormat),
            (body(" rid=''/>"), StreamCondition::BadFormat),
            (body(" rid='9007199254740992'/>"), StreamCondition::BadFormat),
            (body(" rid='99999999999999999999999'/>"), StreamCondition::BadFormat),
            (body(" rid='1' wait='soon'/>"), StreamCondition::BadFormat),
            (body(" rid='1'>text</body>"), StreamCondition::BadFormat),
            (body(" rid='1'>"), StreamCondition::NotWellFormed),
            (body(" rid='1'/><body/>"), StreamCondition::NotWellFormed),
        ] {
            assert_eq!(parse(&xml).unwrap_err(), condition, "{xml}");
        }
        let highest = body(" rid='9007199254740991'/>");
        assert_eq!(parse(&highest).unwrap().rid, MAX_RID);
        let limits = Limits {
            stanza_bytes: 60,
            ..Limits::client()
        };
        let error = Request::parse(highest.as_bytes(), limits).unwrap_err();
        assert_eq!(error.condition, StreamCondition::PolicyViolation);
    }

    #[test]
    fn responses_contain_their_payloads_unchanged() {
        const NONE: &[&[u8]] = &[];
        assert_eq!(
            write_response(&[("type", "terminate"), ("from", "a'b")], NONE),
            b"<body xmlns='http://jabber.org/protocol/httpbind' type='terminate' from='a&apos;b'/>"
        );
        assert_eq!(
            write_response(&[], &["<message xmlns='jabber:client'/>", "<r xmlns='urn:xmpp:sm:3'/>"]),
            b"<body xmlns='http://jabber.org/protocol/httpbind'><message xmlns='jabber:client'/>\
              <r xmlns='urn:xmpp:sm:3'/></body>"
        );
    }

    #[test]
    fn stream_elements_are_allowed_only_directly_in_body() {
        let features =
            "<stream:features xmlns:stream='http://etherx.jabber.org/streams'><a xmlns='b'/></stream:features>";
        let body = tree::parse(&write_response(&[], &[features]), "").unwrap();
        assert!(body.find("features", ns::STREAM).is_some());
        let deeper = format!("<x xmlns='u'>{features}</x>");
        let error = tree::parse(&write_response(&[], &[deeper]), "").unwrap_err();
        assert_eq!(error.condition, StreamCondition::BadFormat);
    }
}
