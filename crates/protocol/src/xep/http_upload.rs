//! XEP-0363: HTTP File Upload. Requests for slots, and the answers.

use jiff::Timestamp;

use super::{
    data_forms::{Field, FieldKind, Form, FormKind},
    datetime,
};
use crate::{Condition, Element, StanzaError, ns};

/// Request for a slot (§4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Name of the file.
    pub filename: String,
    /// Size in bytes, not 0.
    pub size: u64,
    /// Media type; empty if the client did not name one.
    pub content_type: String,
}

impl Request {
    /// Parses the payload of an IQ.
    ///
    /// # Errors
    /// `bad-request` if the name or the size is missing or not valid.
    pub fn parse(request: &Element) -> Result<Self, StanzaError> {
        let filename = request.get("filename").filter(|name| !name.is_empty());
        let size = request.get("size").and_then(|size| size.parse().ok());
        match (filename, size) {
            (Some(filename), Some(size @ 1..)) => Ok(Self {
                filename: filename.to_owned(),
                size,
                content_type: request.get("content-type").unwrap_or_default().to_owned(),
            }),
            _ => Err(StanzaError::with_text(
                Condition::BadRequest,
                "a file name and a size in bytes are needed",
            )),
        }
    }
}

/// Creates the answer with the addresses for the upload and for the download.
#[must_use]
pub fn slot(put: &str, get: &str) -> Element {
    let address = |name: &str, url: &str| Element::new(name, ns::HTTP_UPLOAD).attr("url", url);
    Element::new("slot", ns::HTTP_UPLOAD)
        .child(address("put", put))
        .child(address("get", get))
}

/// Creates the extension form of service discovery with the size of the largest file, in bytes (§3).
#[must_use]
pub fn limits(max_bytes: u64) -> Form {
    Form::of_type(FormKind::Result, ns::HTTP_UPLOAD)
        .field(Field::new("max-file-size", FieldKind::TextSingle).value(max_bytes.to_string()))
}

/// Error for a file that is too large (§6).
#[must_use]
pub fn too_large(text: String, max_bytes: u64) -> StanzaError {
    let max = Element::new("max-file-size", ns::HTTP_UPLOAD).text(max_bytes.to_string());
    let details = Element::new("file-too-large", ns::HTTP_UPLOAD).child(max);
    StanzaError::with_text(Condition::NotAcceptable, text).with_application(details)
}

/// Error for an account that has to wait until this time (§6).
#[must_use]
pub fn retry(text: String, at: Timestamp) -> StanzaError {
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
    fn requests_need_a_name_and_a_size() {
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
    fn answers_have_the_addresses_and_the_limits() {
        assert_eq!(
            slot("https://a/b?c=d", "https://a/b").to_xml(),
            "<slot xmlns='urn:xmpp:http:upload:0'><put url='https://a/b?c=d'/><get url='https://a/b'/></slot>"
        );
        let error = too_large("no".to_owned(), 5).to_element().to_xml();
        assert!(error.contains("<max-file-size>5</max-file-size>"), "{error}");
        let error = retry("no".to_owned(), Timestamp::UNIX_EPOCH).to_element().to_xml();
        assert!(error.contains("stamp='1970-01-01T00:00:00Z'"), "{error}");
        assert!(limits(5).to_element().to_xml().contains("<value>5</value>"));
    }
}
