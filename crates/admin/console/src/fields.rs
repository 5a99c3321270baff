//! Form and query string parsing, and URL building.

use axum::extract::{FromRequest, Multipart, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Parsed form or query fields. A missing field reads as empty; for a repeated field, the first value wins.
#[derive(Debug, Clone, Default)]
pub(crate) struct Fields(Vec<(String, String)>);

/// One option in a select box or checkbox list.
pub(crate) struct Choice {
    pub(crate) value: String,
    pub(crate) label: String,
    pub(crate) is_selected: bool,
}

/// Fields beyond this count are ignored. No console form has that many.
const MAX_FIELDS: usize = 256;

impl Fields {
    /// Parses `application/x-www-form-urlencoded`. Invalid UTF-8 is replaced.
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        let pairs = form_urlencoded::parse(bytes).take(MAX_FIELDS);
        Self(
            pairs
                .map(|(name, value)| (name.into_owned(), value.into_owned()))
                .collect(),
        )
    }

    /// Parses `multipart/form-data`, as sent by forms with file uploads. Returns `None` if the body is malformed.
    pub(crate) async fn parse_multipart(request: Request) -> Option<Self> {
        let mut parts = Multipart::from_request(request, &()).await.ok()?;
        let mut fields = Vec::new();
        while let Some(part) = parts.next_field().await.ok()? {
            if fields.len() == MAX_FIELDS {
                break;
            }
            let name = part.name()?.to_owned();
            let value = part.bytes().await.ok()?;
            fields.push((name, String::from_utf8_lossy(&value).into_owned()));
        }
        Some(Self(fields))
    }

    /// Iterates over all names and raw values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns a field's raw value, or an empty string if it is missing.
    pub(crate) fn raw(&self, name: &str) -> &str {
        self.raw_opt(name).unwrap_or_default()
    }

    /// Returns a field's raw value, or `None` if it is missing.
    pub(crate) fn raw_opt(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Returns all non-empty values of a repeated field.
    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        let found = self.0.iter().filter(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value.as_str()).collect()
    }

    /// Returns a field's value, trimmed and stripped of control characters.
    pub(crate) fn get(&self, name: &str) -> String {
        let text = self.raw(name).trim();
        text.chars().filter(|character| !character.is_control()).collect()
    }

    /// Returns whether a checkbox is checked.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.raw(name) == "yes"
    }
}

impl From<Vec<(String, String)>> for Fields {
    fn from(fields: Vec<(String, String)>) -> Self {
        Self(fields)
    }
}

/// Appends the non-empty `fields` to `path` as query parameters. `path` may already have a query string.
pub(crate) fn with_query(path: &str, fields: &[(&str, &str)]) -> String {
    let mut query = form_urlencoded::Serializer::new(String::new());
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        query.append_pair(name, value);
    }
    let separator = if path.contains('?') { '&' } else { '?' };
    match query.finish() {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}{separator}{query}"),
    }
}

/// Percent-encodes `text` as a single path segment.
pub(crate) fn encode_segment(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'@');
    match text.strip_prefix('.') {
        // Browsers normalize `.` and `..` segments away.
        Some(rest) => format!("%2E{}", utf8_percent_encode(rest, ENCODED)),
        None => utf8_percent_encode(text, ENCODED).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsing_tolerates_malformed_input() {
        let fields = Fields::parse(b"a=1&a=2&b=+x%00%0a+&c&%ff=%ff&d=yes");
        assert_eq!(fields.raw("a"), "1", "the first value should win");
        assert_eq!(fields.all("a"), ["1", "2"]);
        assert_eq!(fields.get("b"), "x");
        assert_eq!((fields.raw("c"), fields.raw("nothing")), ("", ""));
        assert_eq!(fields.raw("\u{fffd}"), "\u{fffd}");
        assert!(fields.is_set("d") && !fields.is_set("a"));
    }

    #[test]
    fn query_omits_empty_values() {
        assert_eq!(with_query("/x", &[("a", ""), ("b", "1&c=2")]), "/x?b=1%26c%3D2");
        assert_eq!(with_query("/x", &[("a", "")]), "/x");
        assert_eq!(with_query("/x?a=1", &[("b", "2")]), "/x?a=1&b=2");
    }
}
