//! JSON and XML bodies. Both formats are parsed into and rendered from a single JSON value.

use axum::{
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
};
use import::openfire::parse_xml;
use ops::{
    OpsError,
    openfire_api::{Element, Rejection},
};
use serde_json::{Map, Value, json};

use crate::Problem;

/// Timestamp fields, encoded as Unix milliseconds in JSON and as ISO 8601 in XML.
const TIMESTAMP_FIELDS: [&str; 4] = ["creationDate", "modificationDate", "lastActionDate", "joinedTime"];

pub(super) type ApiResult = Result<Reply, ApiError>;

/// A successful response, before content negotiation.
pub(super) enum Reply {
    Empty(StatusCode),
    /// An XML element name and the object to render.
    Object(&'static str, Value),
    /// A list of entries. The array holds the names to render it with: the JSON key, the XML root element, and the XML
    /// element for each entry.
    List([&'static str; 3], Vec<Value>),
    /// XML regardless of the `Accept` header.
    Xml(Element),
}

/// An error response. Clients distinguish errors by the Openfire exception name.
pub(super) struct ApiError {
    pub(super) status: StatusCode,
    pub(super) exception: &'static str,
    pub(super) message: String,
    resource: String,
}

impl Reply {
    pub(super) fn render(self, is_json: bool) -> Response {
        let root = match self {
            Self::Empty(status) => return status.into_response(),
            Self::Object(_, value) if is_json => return json_response(value),
            Self::List([key, ..], entries) if is_json => {
                return json_response(json!({ key: entries }));
            }
            Self::Object(name, value) => json_to_xml(name, &value),
            Self::List([_, name, entry], entries) => {
                Element::new(name, "").children_from(entries.iter().map(|item| json_to_xml(entry, item)))
            }
            Self::Xml(root) => root,
        };
        // Strip the empty `xmlns`, because some scripts compare the response as a string.
        let xml = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\" standalone=\"yes\"?>{}",
            root.to_xml()
                .replacen(&format!("<{} xmlns=''", root.name), &format!("<{}", root.name), 1)
        );
        ([(CONTENT_TYPE, "application/xml")], xml).into_response()
    }
}

impl ApiError {
    pub(super) fn new(status: StatusCode, exception: &'static str, message: &str, resource: &str) -> Self {
        Self {
            status,
            exception,
            message: message.to_owned(),
            resource: resource.to_owned(),
        }
    }

    pub(super) fn invalid(message: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "IllegalArgumentException", message, "")
    }

    pub(super) fn unknown_route() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "NotFoundException",
            "No endpoint matches this method and path.",
            "",
        )
    }

    pub(super) fn render(self, is_json: bool) -> Response {
        let error = json!({ "resource": self.resource, "message": self.message, "exception": self.exception });
        (self.status, Reply::Object("error", error).render(is_json)).into_response()
    }
}

impl From<OpsError> for ApiError {
    fn from(error: OpsError) -> Self {
        let (exception, resource) = match &error {
            OpsError::AccountNotFound(jid) => ("UserNotFoundException", jid.local().unwrap_or_default()),
            OpsError::AccountExists(jid) | OpsError::InAuthBackend(jid) | OpsError::NameReserved(jid) => {
                ("UserAlreadyExistsException", jid.local().unwrap_or_default())
            }
            OpsError::GroupNotFound(name) => ("GroupNotFoundException", name.as_str()),
            OpsError::GroupExists(name) => ("GroupAlreadyExistsException", name.as_str()),
            OpsError::RoomNotFound(jid) => ("RoomNotFoundException", jid.local().unwrap_or_default()),
            OpsError::PermissionDenied { .. } => ("NotAllowedException", ""),
            _ => ("IllegalArgumentException", ""),
        };
        let resource = resource.to_owned();
        let problem = Problem::from(error);
        let status = StatusCode::from_u16(problem.status)
            .ok()
            .filter(|code| *code != StatusCode::UNPROCESSABLE_ENTITY);
        Self::new(
            status.unwrap_or(StatusCode::BAD_REQUEST),
            exception,
            &problem.detail,
            &resource,
        )
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let (status, exception, message) = match rejection {
            Rejection::Failed(error) => return error.into(),
            Rejection::Denied(denial) => {
                return Self::new(StatusCode::FORBIDDEN, "RequestNotAuthorised", &denial.to_string(), "");
            }
            Rejection::Disabled => (
                StatusCode::FORBIDDEN,
                "UserServiceDisabled",
                "The Openfire-compatible API is disabled or not allowed from your network. See the properties \
                 openfire_api.enabled and openfire_api.allowed.",
            ),
            Rejection::Unauthorized => (
                StatusCode::UNAUTHORIZED,
                "RequestNotAuthorised",
                "The secret key or password is incorrect, or the account requires two-factor authentication. The \
                 property openfire_api.authentication determines which credential to send.",
            ),
            Rejection::Browser => (
                StatusCode::FORBIDDEN,
                "RequestNotAuthorised",
                "Basic authentication is not accepted from browsers. Omit the Origin and Sec-Fetch-Site headers.",
            ),
            Rejection::Blocked => (
                StatusCode::TOO_MANY_REQUESTS,
                "RequestNotAuthorised",
                "Too many failed attempts. Try again later.",
            ),
        };
        Self::new(status, exception, message, "")
    }
}

/// Parses a body, detecting the format from its content. Some clients send the wrong `Content-Type`, or attach a body
/// to every request.
pub(super) fn parse(body: &str) -> Result<Value, ApiError> {
    match body.trim() {
        "" => Ok(Value::Null),
        xml if xml.starts_with('<') => parse_xml(xml)
            .map(|root| xml_to_json(&root))
            .ok_or_else(|| ApiError::invalid("The body is not well-formed XML.")),
        json => serde_json::from_str(json)
            .map_err(|error| ApiError::invalid(&format!("The body is not valid JSON: {error}."))),
    }
}

/// Reads a string, number or Boolean field as a string. Older clients prefix attribute names with `@`.
pub(super) fn string_field(object: &Value, name: &str) -> Option<String> {
    match object.get(name).or_else(|| object.get(format!("@{name}")))? {
        Value::String(text) => Some(text.clone()),
        value @ (Value::Bool(_) | Value::Number(_)) => Some(value.to_string()),
        _ => None,
    }
}

/// Reads a field that must be present and non-empty.
pub(super) fn required_field(object: &Value, name: &str) -> Result<String, ApiError> {
    let found = string_field(object, name).filter(|text| !text.is_empty());
    found.ok_or_else(|| ApiError::invalid(&format!("The field {name} is missing.")))
}

/// Reads a list field. In XML, and in JSON from older clients, the entries are nested under the singular of `name`.
pub(super) fn list_field<'a>(object: &'a Value, name: &str) -> Option<Vec<&'a Value>> {
    let singular = singular(name);
    let outer = object
        .get(name)
        .filter(|value| !value.is_null())
        .or_else(|| object.get(singular))?;
    Some(match outer.get(singular).unwrap_or(outer) {
        Value::Array(entries) => entries.iter().collect(),
        entry if entry.is_null() || *entry == "" || *entry == json!({}) => Vec::new(),
        entry => vec![entry],
    })
}

/// Reads a list field, keeping only its string entries.
pub(super) fn string_list_field(object: &Value, name: &str) -> Option<Vec<String>> {
    list_field(object, name).map(|entries| {
        entries
            .iter()
            .filter_map(|entry| entry.as_str())
            .map(str::to_owned)
            .collect()
    })
}

fn singular(name: &str) -> &str {
    match name {
        "properties" => "property",
        "jidsToInvite" => "jid",
        "success" | "failure" | "other" => "result",
        name => name.strip_suffix('s').unwrap_or(name),
    }
}

/// Converts an element to an object holding its attributes and children, or to its text if it has neither.
fn xml_to_json(element: &Element) -> Value {
    let attributes = element
        .attributes
        .iter()
        .map(|(name, value)| (name.to_string(), json!(value.as_str())));
    let mut object: Map<String, Value> = attributes.collect();
    for child in element.elements() {
        match object.get_mut(child.name.as_str()) {
            Some(Value::Array(entries)) => entries.push(xml_to_json(child)),
            Some(first) => *first = json!([first.take(), xml_to_json(child)]),
            None => drop(object.insert(child.name.to_string(), xml_to_json(child))),
        }
    }
    if object.is_empty() {
        element.own_text().into()
    } else {
        object.into()
    }
}

fn json_to_xml(name: &str, value: &Value) -> Element {
    let element = Element::new(name, "");
    let sanitize = |text: &str| text.replace(|ch: char| ch.is_control() && !matches!(ch, '\n' | '\r' | '\t'), " ");
    match value {
        Value::Object(_) if name == "property" => ["key", "value"].iter().fold(element, |element, attribute| {
            element.maybe_attr(attribute, string_field(value, attribute).as_deref().map(sanitize))
        }),
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null());
            element.children_from(fields.map(|(name, value)| json_to_xml(name, value)))
        }
        Value::Array(entries) => element.children_from(entries.iter().map(|entry| json_to_xml(singular(name), entry))),
        Value::String(text) => element.text(sanitize(text)),
        value => match value.as_i64() {
            Some(millis) if TIMESTAMP_FIELDS.contains(&name) => element.text(ops::time(millis * 1000).to_string()),
            _ => element.text(value.to_string()),
        },
    }
}

fn json_response(value: Value) -> Response {
    ([(CONTENT_TYPE, "application/json")], without_nulls(value).to_string()).into_response()
}

/// Recursively removes null fields, which Openfire omits.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, field)| !field.is_null())
            .map(|(name, field)| (name, without_nulls(field)))
            .collect(),
        Value::Array(entries) => entries.into_iter().map(without_nulls).collect(),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_list_encoding() {
        for (body, expected) in [
            (r#"{"owners":["a","b"]}"#, Some(&["a", "b"][..])),
            (r#"{"owners":{"owner":["a","b"]}}"#, Some(&["a", "b"])),
            (r#"{"owners":{"owner":"a"}}"#, Some(&["a"])),
            (r#"{"owners":{"owner":null}}"#, Some(&[])),
            (r#"{"owner":["a"]}"#, Some(&["a"])),
            (r#"{"owners":null}"#, None),
            ("[]", None),
            (
                "<room><owners><owner>a</owner><owner>b</owner></owners></room>",
                Some(&["a", "b"]),
            ),
            ("<?xml version='1.0'?><owners><owner>a</owner></owners>", Some(&["a"])),
            ("<room><owners/></room>", Some(&[])),
        ] {
            let found = parse(body).ok().and_then(|body| string_list_field(&body, "owners"));
            assert_eq!(
                found,
                expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect()),
                "{body}"
            );
        }
    }
}
