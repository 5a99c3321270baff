//! `/settings`: browses runtime properties by topic, and searches them.

use askama::Template;
use base::aliases::NameKind;
use ops::{
    Operation as _,
    properties::{ListProperties, Property, PropertySource},
};

use crate::{
    error_page::render_html,
    frame::PageLayout,
    language::{filters, t, translate_message},
    menu,
    page_request::{PageRequest, PageResult},
    routes::Route,
    setting_field::{describe_source, display_value},
    topics::{TOPICS, Topic},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/settings", ListProperties::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "settings.html")]
struct Page {
    layout: PageLayout,
    /// The search query.
    text: String,
    topics: Vec<TopicRow>,
    /// The search results or, without a query, the properties that have been changed.
    rows: Vec<PropertyRow>,
}

struct TopicRow {
    topic: &'static Topic,
    count: usize,
    /// Number of properties that have been changed.
    changed: usize,
}

/// One row in a property list.
pub(super) struct PropertyRow {
    pub(super) label: String,
    pub(super) topic: &'static Topic,
    pub(super) value: String,
    /// Describes where the value comes from.
    pub(super) source: String,
    pub(super) info: Property,
}

async fn page(request: PageRequest) -> PageResult {
    let properties = request.call(ListProperties::default()).await?.properties;
    let text = request.query.get("text");
    let topics = if text.is_empty() {
        topics(&properties)
    } else {
        Vec::new()
    };
    let rows = if text.is_empty() {
        properties
            .into_iter()
            .filter(is_changed)
            .map(PropertyRow::new)
            .collect()
    } else {
        search(properties, &text)
    };
    Ok(render_html(&Page {
        layout: request.layout(t("Properties")).await,
        text,
        topics,
        rows,
    }))
}

/// Pairs of a search term and the wording that property descriptions may use instead.
const SYNONYMS: [(&str, &str); 16] = [
    ("'", "’"),
    ("e-mail", "mail"),
    ("email", "mail"),
    ("limits", "maximum"),
    ("limit", "maximum"),
    ("limits", "volume"),
    ("limit", "volume"),
    ("limit", "quota"),
    ("keep", "retention"),
    ("kept", "retention"),
    ("retention", "keep"),
    ("list", "roster"),
    ("proxy", "proxies"),
    ("ssl", "tls"),
    ("2fa", "factor"),
    ("letsencrypt", "acme"),
];

/// Returns the properties whose label, description, topic or name contain every query term, ignoring case. Label
/// matches and exact phrase matches rank first.
pub(super) fn search(properties: Vec<Property>, query: &str) -> Vec<PropertyRow> {
    let query = NameKind::Property.current(query.trim()).to_lowercase();
    let rows = properties.into_iter().map(PropertyRow::new);
    let mut ranked: Vec<(usize, PropertyRow)> = rows.filter_map(|row| Some((rank(&row, &query)?, row))).collect();
    ranked.sort_by_key(|(rank, row)| (*rank, row.info.position));
    ranked.into_iter().map(|(_, row)| row).collect()
}

/// Ranks a property against a lowercase query, with 0 as the best match. Returns `None` if it does not match.
fn rank(row: &PropertyRow, query: &str) -> Option<usize> {
    let help = translate_message(&row.info.description);
    let label = row.label.to_lowercase();
    let topic = row.topic.title.translate();
    let original_name = NameKind::Property.original(&row.info.name);
    let haystack = [label.as_str(), &help, topic, &row.info.name, original_name]
        .join("\n")
        .to_lowercase();
    let matches = [
        label.contains(query),
        contains_all_terms(&label, query),
        haystack.contains(query),
        contains_all_terms(&haystack, query),
    ];
    matches.iter().position(|is_match| *is_match)
}

/// Returns whether `text` contains every query term or one of its synonyms. Both arguments must be lowercase.
fn contains_all_terms(text: &str, query: &str) -> bool {
    let has_synonym = |word: &str| {
        let mut synonyms = SYNONYMS.iter().filter(|(term, _)| word.contains(*term));
        synonyms.any(|(term, synonym)| text.contains(&word.replace(*term, synonym)))
    };
    let words = menu::query_terms(query);
    words.into_iter().all(|word| text.contains(word) || has_synonym(word))
}

fn topics(properties: &[Property]) -> Vec<TopicRow> {
    let row = |topic: &'static Topic| {
        let members = properties
            .iter()
            .filter(|info| Topic::for_property(&info.name).slug == topic.slug);
        TopicRow {
            topic,
            count: members.clone().count(),
            changed: members.filter(|info| is_changed(info)).count(),
        }
    };
    TOPICS.iter().map(row).filter(|row| row.count > 0).collect()
}

/// Returns whether the property has been set, even if the value could not be applied.
fn is_changed(info: &Property) -> bool {
    info.source != PropertySource::Default || info.problem.is_some()
}

impl PropertyRow {
    fn new(info: Property) -> Self {
        Self {
            label: translate_message(&info.label),
            topic: Topic::for_property(&info.name),
            value: display_value(&info, &info.value),
            source: describe_source(&info),
            info,
        }
    }
}
