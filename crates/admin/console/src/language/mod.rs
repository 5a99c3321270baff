//! Localization.
//!
//! Strings are written inline in English and serve as their own keys: `{{ "Add host"|t }}` in a template,
//! `t("Add host")` in Rust. Every other language has a catalog in `/web/locales`. The `set_language` middleware selects
//! each request's language and stores it in a task-local.
//!
//! - `{0}`, `{1}`, … are placeholders: `t1("Node {0}", name)`. In templates, the string is HTML and values are escaped.
//! - A vertical bar separates singular and plural forms: `n("{0} account|{0} accounts", count)`.
//! - `##` introduces a context note that disambiguates a string for translators: `"Read##verb"`.
//! - Constants use [`Label`], which defers translation until display.
//! - Other crates create messages with `text!`, and `translate_message` translates them.
//!
//! Untranslated strings fall back to English.

mod catalog;
pub(crate) mod filters;
mod request;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::HashMap,
    fmt::{self, Display},
    sync::OnceLock,
};

use i18n::Translatable;
pub(crate) use request::{
    Locale, current, return_path, selection_cookie, set_language, set_language_for_postback, time_zone,
};

/// A supported UI language.
pub(crate) struct Language {
    /// Language tag (RFC 5646).
    pub(crate) tag: &'static str,
    /// The language's native name.
    pub(crate) name: &'static str,
    /// Maps a count to a zero-based plural form index. Must match the catalog's `Plural-Forms` header.
    plural_index: fn(u64) -> usize,
    /// Contents of the PO file. Empty for English.
    file: &'static str,
    /// Parsed from `file` on first use.
    translations: OnceLock<HashMap<String, String>>,
}

/// All languages. The first one is the default.
static LANGUAGES: [Language; 3] = [
    Language::new("en", "English", |count| usize::from(count != 1), ""),
    Language::new(
        "de",
        "Deutsch",
        |count| usize::from(count != 1),
        include_str!("../../../../../web/locales/de.po"),
    ),
    Language::new(
        "zh-CN",
        "简体中文",
        |_| 0,
        include_str!("../../../../../web/locales/zh-CN.po"),
    ),
];

/// A translatable string for use in constants. It is translated when displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Label(pub(crate) &'static str);

/// Returns all languages, starting with the default.
pub(crate) fn all() -> &'static [Language] {
    &LANGUAGES
}

/// Translates a string into the current request's language.
pub(crate) fn t(text: &'static str) -> &'static str {
    current().find(text).unwrap_or_else(|| without_note(text))
}

/// Translates a string and fills in `{0}`.
pub(crate) fn t1(text: &'static str, value: impl Display) -> String {
    interpolate(t(text), &[&value])
}

/// Translates a string and fills in `{0}` and `{1}`.
pub(crate) fn t2(text: &'static str, first: impl Display, second: impl Display) -> String {
    interpolate(t(text), &[&first, &second])
}

/// Translates a string and fills in `{0}` through `{2}`.
pub(crate) fn t3(text: &'static str, first: impl Display, second: impl Display, third: impl Display) -> String {
    interpolate(t(text), &[&first, &second, &third])
}

/// Translates a string with plural forms and substitutes `count` for `{0}`.
pub(crate) fn n(text: &'static str, count: u64) -> String {
    interpolate(plural_form(text, count), &[&crate::format::count(count)])
}

/// Translates a message from another crate.
pub(crate) fn translate_message(message: impl Translatable) -> String {
    message.text().translate(&find_message)
}

/// Translates a label that another crate declares as a `StaticText`, such as a room setting's.
pub(crate) fn translate_label(label: &str) -> String {
    find_message(label).map_or_else(|| label.to_owned(), Cow::into_owned)
}

/// Looks up the translation of another crate's message template.
///
/// Those templates use ASCII apostrophes, because they also appear in terminals and logs. If there is no translation,
/// returns the English template with typographic apostrophes, or `None` if it has none to replace.
fn find_message(template: &str) -> Option<Cow<'static, str>> {
    let translation = current().find(template).map(Cow::Borrowed);
    translation.or_else(|| template.contains('\'').then(|| Cow::Owned(template.replace('\'', "’"))))
}

/// Capitalizes a message, unless it starts with a JID, domain or similar value.
fn capitalized(message: &str) -> String {
    let first = message.split([' ', ',', ':']).next().unwrap_or_default();
    let is_word = first != "localhost" && first.chars().all(|ch| ch.is_alphabetic() || ch == '-');
    let mut chars = message.chars();
    match chars.next() {
        Some(ch) if is_word => ch.to_uppercase().chain(chars).collect(),
        _ => message.to_owned(),
    }
}

/// Capitalizes a message and adds a period if it has no closing punctuation.
fn sentence(message: &str) -> String {
    if message.ends_with(['.', '?', '!', '。', '？', '！']) {
        return capitalized(message);
    }
    t1("{0}.##the end of a sentence", capitalized(message))
}

/// Returns the translated plural form for `count`.
fn plural_form(text: &'static str, count: u64) -> &'static str {
    let language = current();
    let (forms, index) = match language.find(text) {
        Some(forms) => (forms, (language.plural_index)(count)),
        None => (without_note(text), (LANGUAGES[0].plural_index)(count)),
    };
    forms.split('|').nth(index).unwrap_or(forms)
}

/// Substitutes `values` for the numbered placeholders in `text`.
fn interpolate(text: &str, values: &[&dyn Display]) -> String {
    use fmt::Write as _;
    let mut output = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some((before, tail)) = rest.split_once('{') {
        output.push_str(before);
        let (number, after) = tail.split_once('}').unwrap_or((tail, ""));
        if let Some(value) = number.parse().ok().and_then(|number: usize| values.get(number)) {
            // Writing to a `String` cannot fail. A value that fails to format leaves its placeholder empty.
            let _ = write!(output, "{value}");
        }
        rest = after;
    }
    output.push_str(rest);
    output
}

/// Strips the `##` context note.
fn without_note(text: &str) -> &str {
    text.split_once("##").map_or(text, |(text, _)| text)
}

impl Language {
    const fn new(tag: &'static str, name: &'static str, plural_index: fn(u64) -> usize, file: &'static str) -> Self {
        Self {
            tag,
            name,
            plural_index,
            file,
            translations: OnceLock::new(),
        }
    }

    /// Looks up the translation of an English string.
    fn find(&'static self, text: &str) -> Option<&'static str> {
        if self.file.is_empty() {
            return None;
        }
        let texts = self.translations.get_or_init(|| catalog::parse(self.file));
        texts.get(text).map(String::as_str)
    }

    fn from_tag(tag: &str) -> Option<&'static Self> {
        LANGUAGES.iter().find(|language| language.tag == tag)
    }
}

impl Label {
    /// Translates the label into the current request's language.
    pub(crate) fn translate(self) -> &'static str {
        t(self.0)
    }
}

impl Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.translate())
    }
}
