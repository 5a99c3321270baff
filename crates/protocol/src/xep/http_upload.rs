//! XEP-0363: HTTP File Upload, covering slot requests and their responses.

use jiff::Timestamp;

use super::{
    data_forms::{Field, FieldKind, Form, FormKind},
    datetime,
};
use crate::{Child, Condition, Element, StanzaError, ns};

/// A request for an upload slot (§4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The file name supplied by the client. Never empty.
    pub filename: String,
    /// File size in bytes. Never zero.
    pub size: u64,
    /// Media type, or empty if the client did not specify one.
    pub content_type: String,
}

/// Returns whether `payload` is a slot request in either namespace.
#[must_use]
pub fn is_request(payload: &Child) -> bool {
    payload.is("request", ns::HTTP_UPLOAD) || payload.is("request", ns::LEGACY_HTTP_UPLOAD)
}

impl Request {
    /// Parses the payload of an IQ.
    ///
    /// # Errors
    /// Returns `bad-request` if the file name or size is missing or invalid.
    pub fn parse(request: &Element) -> Result<Self, StanzaError> {
        // COMPAT(XMPPFramework, Smack 4.2): before version 0.3, the XEP used child elements instead of attributes.
        let field = |name: &str| match request.find(name, ns::LEGACY_HTTP_UPLOAD) {
            Some(child) => Some(child.own_text().trim().to_owned()),
            None => request.get(name).map(str::to_owned),
        };
        let filename = field("filename").filter(|name| !name.is_empty());
        let size = field("size").and_then(|size| size.parse().ok());
        match (filename, size) {
            (Some(filename), Some(size @ 1..)) => Ok(Self {
                filename,
                size,
                content_type: field("content-type").unwrap_or_default(),
            }),
            _ => Err(StanzaError::with_text(
                Condition::BadRequest,
                "a file name and a size in bytes are required",
            )),
        }
    }
}

/// Builds the `<slot/>` response from the upload and download URLs.
#[must_use]
pub fn slot(put: &str, get: &str) -> Element {
    let url_element = |name: &str, url: &str| Element::new(name, ns::HTTP_UPLOAD).attr("url", url);
    Element::new("slot", ns::HTTP_UPLOAD)
        .child(url_element("put", put))
        .child(url_element("get", get))
}

/// Builds the `<slot/>` response to a request in [`ns::LEGACY_HTTP_UPLOAD`].
#[must_use]
pub fn legacy_slot(put: &str, get: &str) -> Element {
    let url_element = |name: &str, url: &str| Element::new(name, ns::LEGACY_HTTP_UPLOAD).text(url);
    Element::new("slot", ns::LEGACY_HTTP_UPLOAD)
        .child(url_element("put", put))
        .child(url_element("get", get))
}

/// Builds the disco extension form that advertises the maximum file size (§3).
#[must_use]
pub fn limits_form(max_bytes: u64) -> Form {
    Form::with_form_type(FormKind::Result, ns::HTTP_UPLOAD)
        .field(Field::new("max-file-size", FieldKind::TextSingle).value(max_bytes.to_string()))
}

/// Builds the error for a file that exceeds `max_bytes` (§6).
#[must_use]
pub fn too_large(text: String, max_bytes: u64) -> StanzaError {
    let max = Element::new("max-file-size", ns::HTTP_UPLOAD).text(max_bytes.to_string());
    let details = Element::new("file-too-large", ns::HTTP_UPLOAD).child(max);
    StanzaError::with_text(Condition::NotAcceptable, text).with_application(details)
}

/// Builds the temporary error that tells the client when it may retry (§6).
#[must_use]
pub fn retry_later(text: String, at: Timestamp) -> StanzaError {
    let details = Element::new("retry", ns::HTTP_UPLOAD).attr("stamp", datetime::format(at));
    StanzaError::with_text(Condition::ResourceConstraint, text).with_application(details)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    fn parse(attributes: &str) -> Result<Request, Condition> {
        let xml = format!("<request xmlns='urn:xmpp:http:upload:0' {attributes}/>");
        Request::parse(&tree::parse(xml.as_bytes(), "").unwrap()).map_err(|error| error.condition)
    }

    #[test]
    fn request_requires_filename_and_size() {
        let expected = Request {
            filename: "très cool.jpg".to_owned(),
            size: 23_456,
            content_type: "image/jpeg".to_owned(),
        };
        assert_eq!(
            parse("filename='très cool.jpg' size='23456' content-type='image/jpeg'"),
            Ok(expected)
        );
        assert_eq!(parse("filename='a' size='1'").unwrap().content_type, "");
        for attributes in [
            "",
            "filename='a'",
            "size='1'",
            "filename='' size='1'",
            "filename='a' size='0'",
            "filename='a' size='-1'",
            "filename='a' size='1.5'",
            "filename='a' size='99999999999999999999'",
        ] {
            assert_eq!(parse(attributes), Err(Condition::BadRequest), "{attributes}");
        }
    }

    #[test]
    fn responses_include_urls_and_limits() {
        assert_eq!(
            slot("https://a/b?c=d", "https://a/b").to_xml(),
            "<slot xmlns='urn:xmpp:http:upload:0'><put url='https://a/b?c=d'/><get url='https://a/b'/></slot>"
        );
        let error = too_large("no".to_owned(), 5).to_element().to_xml();
        assert!(error.contains("<max-file-size>5</max-file-size>"), "{error}");
        let error = retry_later("no".to_owned(), Timestamp::UNIX_EPOCH)
            .to_element()
            .to_xml();
        assert!(error.contains("stamp='1970-01-01T00:00:00Z'"), "{error}");
        assert!(limits_form(5).to_element().to_xml().contains("<value>5</value>"));
    }
}
