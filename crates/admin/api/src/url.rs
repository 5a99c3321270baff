//! Builds request URLs.

use serde_json::Value;

/// Expands a route template such as `/rooms/{room}` with values from `fields`. Returns `None` if a value is missing or
/// empty.
#[must_use]
pub fn expand_path(path: &str, fields: &Value) -> Option<String> {
    let expand = |segment: &str| match segment.strip_prefix('{').and_then(|segment| segment.strip_suffix('}')) {
        None => Some(segment.to_owned()),
        Some(name) => {
            let text = parameter_value(&fields[name]).filter(|text| !text.is_empty())?;
            let escaped: String = form_urlencoded::byte_serialize(text.as_bytes()).collect();
            // A plus sign means a space only in query strings.
            Some(escaped.replace('+', "%20"))
        }
    };
    let segments: Option<Vec<String>> = path.split('/').map(expand).collect();
    Some(format!("/api/v1{}", segments?.join("/")))
}

/// Encodes the non-null fields as a query string with a leading `?`. Returns an empty string if there are none.
pub fn encode_query<'a>(fields: impl Iterator<Item = (&'a String, &'a Value)>) -> String {
    let pairs = fields.filter_map(|(name, value)| Some((name, parameter_value(value)?)));
    match form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
    {
        query if query.is_empty() => query,
        query => format!("?{query}"),
    }
}

fn parameter_value(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}
