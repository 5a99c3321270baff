//! XEP-0433: Extended Channel Search, which provides keyword search over public rooms.

use super::data_forms::{Field, FieldKind, Form, FormKind};
use crate::{Condition, Element, ErrorType, Jid, StanzaError, ns};

/// `FORM_TYPE` of the search form.
const PARAMS: &str = "urn:xmpp:channel-search:0:search-params";
/// Namespace of the application-specific errors.
const ERRORS: &str = "urn:xmpp:channel-search:0:error";
/// The only supported sort key.
const BY_ADDRESS: &str = "{urn:xmpp:channel-search:0:order}address";
/// Anonymity mode for rooms that expose real JIDs.
const NOT_ANONYMOUS: &str = "{urn:xmpp:channel-search:0:anonymity}none";
/// Maximum query length. This bounds the cost of a search, since every keyword is matched against every room.
const MAX_QUERY_BYTES: usize = 256;

/// A parsed search request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChannelSearch {
    /// Lowercase keywords, all of which must match. An empty list matches every room.
    keywords: Vec<String>,
    /// Whether to search each room's JID. The next two fields do the same for its name and description.
    in_address: bool,
    in_name: bool,
    in_description: bool,
}

/// A room in the search results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Channel {
    /// The room's JID.
    pub address: Jid,
    /// Display name.
    pub name: String,
    /// Human-readable description, or empty if there is none.
    pub description: String,
    /// The room's language, or empty if unknown.
    pub language: String,
    /// Whether anyone can join without a password.
    pub is_open: bool,
    /// Whether occupants can see each other's real JIDs.
    pub is_non_anonymous: bool,
}

impl ChannelSearch {
    /// Parses `<search/>`. Returns `None` if the client is requesting the search form.
    ///
    /// # Errors
    /// Fails if the keywords are missing, invalid or combined with `all`, or if the sort key is unsupported.
    pub fn parse(search: &Element) -> Result<Option<Self>, StanzaError> {
        let Some(form) = Form::find_in(search) else {
            return Ok(None);
        };
        // COMPAT(Converse.js, 14): sends the sort key without its namespace.
        if form.get("key").is_some_and(|key| key != BY_ADDRESS && key != "address") {
            return Err(search_error(Condition::FeatureNotImplemented, "invalid-sort-key"));
        }
        let keywords = parse_keywords(&form)?;
        let searches = |var: &str| form.get_bool(var).unwrap_or(true);
        Ok(Some(Self {
            keywords,
            in_address: searches("sinaddress"),
            in_name: searches("sinname"),
            in_description: searches("sindescription"),
        }))
    }

    /// Returns whether every keyword occurs in at least one of the searched fields.
    #[must_use]
    pub fn matches(&self, channel: &Channel) -> bool {
        let fields = [
            (self.in_address, channel.address.as_str()),
            (self.in_name, channel.name.as_str()),
            (self.in_description, channel.description.as_str()),
        ];
        let fields = fields.into_iter().filter(|(is_searched, _)| *is_searched);
        let fields: Vec<String> = fields.map(|(_, text)| text.to_lowercase()).collect();
        let occurs = |word: &String| fields.iter().any(|text| text.contains(word.as_str()));
        self.keywords.iter().all(occurs)
    }
}

impl Channel {
    /// Builds the `<item/>` for a search result.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let anonymity = match self.is_non_anonymous {
            true => NOT_ANONYMOUS,
            false => "muc_semianonymous",
        };
        let parts = [
            ("name", self.name.as_str()),
            ("description", self.description.as_str()),
            ("language", self.language.as_str()),
            ("service-type", "xep-0045"),
            // Clients only check for the element's presence, so omit it rather than send "false".
            ("is-open", if self.is_open { "true" } else { "" }),
            ("anonymity-mode", anonymity),
        ];
        let non_empty = parts.into_iter().filter(|(_, text)| !text.is_empty());
        Element::new("item", ns::CHANNEL_SEARCH)
            .attr("address", &self.address)
            .children_from(non_empty.map(|(name, text)| Element::new(name, ns::CHANNEL_SEARCH).text(text)))
    }
}

/// Builds the `<search/>` response that carries the search form.
#[must_use]
pub fn channel_search_form() -> Element {
    let boolean =
        |var: &str, label: &str, default: &str| Field::new(var, FieldKind::Boolean).label(label).value(default);
    let order = Field::new("key", FieldKind::ListSingle)
        .label("Sort by")
        .value(BY_ADDRESS);
    let form = Form::with_form_type(FormKind::Form, PARAMS)
        .field(Field::new("q", FieldKind::TextSingle).label("Keywords"))
        .field(boolean("all", "All rooms", "false"))
        .field(boolean("sinname", "Search in names", "true"))
        .field(boolean("sindescription", "Search in descriptions", "true"))
        .field(boolean("sinaddress", "Search in addresses", "true"))
        .field(order.option("Address", BY_ADDRESS));
    Element::new("search", ns::CHANNEL_SEARCH).child(form.to_element())
}

/// Extracts the keywords from the form. The list is empty if the client requested all rooms.
fn parse_keywords(form: &Form) -> Result<Vec<String>, StanzaError> {
    let text = form.get("q").unwrap_or_default().to_lowercase();
    let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    let wants_all = form.get_bool("all") == Some(true);
    let error_name = match (text.is_empty(), wants_all) {
        (true, false) => "no-search-conditions",
        (false, true) => "conflicting-fields",
        (false, false) if words.is_empty() || text.len() > MAX_QUERY_BYTES => "invalid-search-terms",
        _ => return Ok(words),
    };
    Err(search_error(Condition::BadRequest, error_name))
}

fn search_error(condition: Condition, name: &str) -> StanzaError {
    StanzaError::new(condition)
        .with_type(ErrorType::Modify)
        .with_application(Element::new(name, ERRORS))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Parses a search from a compact field list such as `q=cave;all=0`.
    fn search(fields: &str) -> Result<Option<ChannelSearch>, StanzaError> {
        let fields = fields.split(';').filter_map(|field| field.split_once('='));
        let fields = fields.map(|(var, value)| Field::new(var, FieldKind::TextSingle).value(value));
        let form = fields.fold(Form::with_form_type(FormKind::Submit, PARAMS), Form::field);
        ChannelSearch::parse(&Element::new("search", ns::CHANNEL_SEARCH).child(form.to_element()))
    }

    #[test]
    fn all_keywords_must_match_in_searched_fields() {
        let channel = Channel {
            address: "cave@conference.example.org".parse().unwrap(),
            name: "A Dark Cave".to_owned(),
            description: "Where witches meet".to_owned(),
            language: String::new(),
            is_open: true,
            is_non_anonymous: false,
        };
        for (fields, expected) in [
            ("q=DARK witches", true),
            ("q=dark knight", false),
            ("q=conference", true),
            ("q=conference;sinaddress=false", false),
            ("q=witches;sindescription=0", false),
            ("q=dark;sinname=0", false),
            ("all=true", true),
            ("q=dark;key=address", true),
        ] {
            let search = search(fields).unwrap().unwrap();
            assert_eq!(search.matches(&channel), expected, "{fields}");
        }
    }

    #[test]
    fn rejects_invalid_keywords_and_sort_keys() {
        let long = format!("q={}", "a ".repeat(MAX_QUERY_BYTES));
        for (fields, expected) in [
            (long.as_str(), "invalid-search-terms"),
            ("", "no-search-conditions"),
            ("q=", "no-search-conditions"),
            ("q=  ", "invalid-search-terms"),
            ("q=cave;all=1", "conflicting-fields"),
            ("q=cave;key=size", "invalid-sort-key"),
        ] {
            let error = search(fields).unwrap_err();
            assert_eq!(error.kind, ErrorType::Modify);
            assert_eq!(error.application.unwrap().name.as_str(), expected, "{fields}");
        }
        let empty = Element::new("search", ns::CHANNEL_SEARCH);
        assert_eq!(ChannelSearch::parse(&empty), Ok(None));
    }
}
