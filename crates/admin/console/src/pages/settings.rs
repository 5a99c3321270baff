//! `/settings`: all settings that can be changed while the server runs, by topic, and a search for them.

use askama::Template;
use base::aliases::NameKind;
use ops::{
    Operation as _,
    properties::{ListProperties, Property, PropertySource},
};

use crate::{
    error_page::rendered,
    frame::Frame,
    language::{filters, t, translate_message},
    menu,
    page_request::{Answer, PageRequest},
    routes::Route,
    setting_field::{in_words, source},
    topics::{TOPICS, Topic},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/settings", ListProperties::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "settings.html")]
struct Page {
    frame: Frame,
    text: String,
    topics: Vec<TopicRow>,
    /// Settings that were found; without a search, those that differ from the default.
    rows: Vec<SettingRow>,
}

struct TopicRow {
    topic: &'static Topic,
    count: usize,
    /// Number of settings that differ from the default.
    changed: usize,
}

/// A setting in a list.
pub(super) struct SettingRow {
    pub(super) label: String,
    pub(super) topic: &'static Topic,
    pub(super) value: String,
    pub(super) source: String,
    pub(super) info: Property,
}

async fn page(request: PageRequest) -> Answer {
    let infos = request.call(ListProperties::default()).await?.properties;
    let text = request.query.get("text");
    let topics = if text.is_empty() { topics(&infos) } else { Vec::new() };
    let rows = if text.is_empty() {
        infos.into_iter().filter(is_changed).map(SettingRow::of).collect()
    } else {
        found(infos, &text)
    };
    Ok(rendered(&Page {
        frame: request.frame(t("Settings")).await,
        text,
        topics,
        rows,
    }))
}

/// Words that people search for, with those that the texts have instead.
const SYNONYMS: [(&str, &str); 7] = [
    ("'", "’"),
    ("e-mail", "mail"),
    ("email", "mail"),
    ("limits", "maximum"),
    ("limit", "maximum"),
    ("limits", "volume"),
    ("limit", "volume"),
];

/// Settings that have every word of this text in their label, help, topic or name, in any case. Those that have the
/// text itself, or have it in their label, are first.
pub(super) fn found(infos: Vec<Property>, text: &str) -> Vec<SettingRow> {
    let text = NameKind::Property.current(text.trim()).to_lowercase();
    let rows = infos.into_iter().map(SettingRow::of);
    let mut found: Vec<(usize, SettingRow)> = rows.filter_map(|row| Some((rank(&row, &text)?, row))).collect();
    found.sort_by_key(|(rank, row)| (*rank, row.info.place));
    found.into_iter().map(|(_, row)| row).collect()
}

/// Place of a setting among the results of a search; the best is 0. `None` if it does not match. `text` is in lower
/// case.
fn rank(row: &SettingRow, text: &str) -> Option<usize> {
    let help = translate_message(&row.info.description);
    let (label, topic) = (row.label.to_lowercase(), row.topic.title.translate());
    let all = [label.as_str(), &help, topic, &row.info.name].join("\n").to_lowercase();
    let matches = [
        label.contains(text),
        has_words(&label, text),
        all.contains(text),
        has_words(&all, text),
    ];
    matches.iter().position(|is_match| *is_match)
}

/// Whether a text has every word of `search`, or a synonym. Both are in lower case.
fn has_words(text: &str, search: &str) -> bool {
    let has_synonym = |word: &str| {
        let mut synonyms = SYNONYMS.iter().filter(|(said, _)| word.contains(*said));
        synonyms.any(|(said, written)| text.contains(&word.replace(*said, written)))
    };
    let words = menu::search_words(search);
    words.into_iter().all(|word| text.contains(word) || has_synonym(word))
}

fn topics(infos: &[Property]) -> Vec<TopicRow> {
    let row = |topic: &'static Topic| {
        let members = infos.iter().filter(|info| Topic::of(&info.name).slug == topic.slug);
        TopicRow {
            topic,
            count: members.clone().count(),
            changed: members.filter(|info| is_changed(info)).count(),
        }
    };
    TOPICS.iter().map(row).filter(|row| row.count > 0).collect()
}

fn is_changed(info: &Property) -> bool {
    info.source != PropertySource::Default || info.problem.is_some()
}

impl SettingRow {
    fn of(info: Property) -> Self {
        Self {
            label: translate_message(&info.label),
            topic: Topic::of(&info.name),
            value: in_words(&info, &info.value),
            source: source(&info),
            info,
        }
    }
}
