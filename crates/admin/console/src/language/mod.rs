//! Translation of the console's texts.
//!
//! Texts are written in English where they are used, and serve as their own keys: `{{ "Add host"|t }}` in a
//! template, `t("Add host")` in Rust. Each other language has a file in `/web/locales`. The middleware
//! `set_language` chooses the language of a request; it is stored in the task, like a log span.
//!
//! - `{0}`, `{1}`, … are placeholders for values: `t1("Server {0}", name)`. In a template, values are escaped, and the
//!   text is HTML.
//! - A text with a number has singular and plural, separated by a bar: `n("{0} account|{0} accounts", count)`.
//! - A note for translators follows `##`. It distinguishes uses of one English word: `"Read##verb"`.
//! - A text in a constant is a [`Label`].
//! - Messages of other crates are created by `text!`, and translated by `translate_message`.
//!
//! A text without a translation is shown in English.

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
pub(crate) use request::{Locale, choose, current, return_path, set_language, set_language_of_form, time_zone};

/// A language.
pub(crate) struct Language {
    /// Language tag (RFC 5646).
    pub(crate) tag: &'static str,
    /// Name of the language in that language.
    pub(crate) name: &'static str,
    /// Index of the form for a number: 0 is the first one. Same rule as `Plural-Forms` in the file.
    form: fn(u64) -> usize,
    /// Content of the file with the translations.
    file: &'static str,
    texts: OnceLock<HashMap<String, String>>,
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

/// A text in a constant. It is translated when it is displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Label(pub(crate) &'static str);

/// All languages, the default one first.
pub(crate) fn all() -> &'static [Language] {
    &LANGUAGES
}

/// Translates a text to the language of the request.
pub(crate) fn t(text: &'static str) -> &'static str {
    current().find(text).unwrap_or_else(|| without_note(text))
}

/// Translates a text with a value for `{0}`.
pub(crate) fn t1(text: &'static str, value: impl Display) -> String {
    filled(t(text), &[&value])
}

/// Translates a text with values for `{0}` and `{1}`.
pub(crate) fn t2(text: &'static str, first: impl Display, second: impl Display) -> String {
    filled(t(text), &[&first, &second])
}

/// Translates a text with values for `{0}` to `{2}`.
pub(crate) fn t3(text: &'static str, first: impl Display, second: impl Display, third: impl Display) -> String {
    filled(t(text), &[&first, &second, &third])
}

/// Translates a text with singular and plural. `{0}` is the number.
pub(crate) fn n(text: &'static str, count: u64) -> String {
    filled(form(text, count), &[&crate::format::count(count)])
}

/// Translates a message of another crate.
pub(crate) fn translate_message(message: impl Translatable) -> String {
    message.text().translate(&find_message)
}

/// Translates a label that another crate has as a `StaticText`, such as that of a room's setting.
pub(crate) fn translate_label(label: &str) -> String {
    find_message(label).map_or_else(|| label.to_owned(), Cow::into_owned)
}

/// The text of a page for a template of another crate. Other crates write for terminals and logs, too, and use the
/// apostrophe that every keyboard has.
fn find_message(template: &str) -> Option<Cow<'static, str>> {
    let translation = current().find(template).map(Cow::Borrowed);
    translation.or_else(|| template.contains('\'').then(|| Cow::Owned(template.replace('\'', "’"))))
}

/// Writes a message with a capital letter. Addresses and other values at its beginning do not change.
fn capitalized(message: &str) -> String {
    let first = message.split([' ', ',', ':']).next().unwrap_or_default();
    let is_word = first != "localhost" && first.chars().all(|letter| letter.is_alphabetic() || letter == '-');
    let mut letters = message.chars();
    match letters.next() {
        Some(letter) if is_word => letter.to_uppercase().chain(letters).collect(),
        _ => message.to_owned(),
    }
}

/// Writes a message with a capital letter and a full stop.
fn sentence(message: &str) -> String {
    if message.ends_with(['.', '?', '!', '。', '？', '！']) {
        return capitalized(message);
    }
    t1("{0}.##the end of a sentence", capitalized(message))
}

/// The singular or plural form of a text.
fn form(text: &'static str, count: u64) -> &'static str {
    let language = current();
    let (forms, index) = match language.find(text) {
        Some(forms) => (forms, (language.form)(count)),
        None => (without_note(text), (LANGUAGES[0].form)(count)),
    };
    forms.split('|').nth(index).unwrap_or(forms)
}

/// Inserts values into a text.
fn filled(text: &str, values: &[&dyn Display]) -> String {
    use fmt::Write as _;
    let mut output = String::with_capacity(text.len() + 16);
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once('{') {
        output.push_str(before);
        let (number, after) = behind.split_once('}').unwrap_or((behind, ""));
        if let Some(value) = number.parse().ok().and_then(|number: usize| values.get(number)) {
            // Writing to a string does not fail. If a value cannot be formatted, its place stays empty.
            let _ = write!(output, "{value}");
        }
        rest = after;
    }
    output.push_str(rest);
    output
}

/// Removes the note for translators.
fn without_note(text: &str) -> &str {
    text.split_once("##").map_or(text, |(text, _)| text)
}

impl Language {
    const fn new(tag: &'static str, name: &'static str, form: fn(u64) -> usize, file: &'static str) -> Self {
        Self {
            tag,
            name,
            form,
            file,
            texts: OnceLock::new(),
        }
    }

    /// The translation of an English text.
    fn find(&'static self, text: &str) -> Option<&'static str> {
        if self.file.is_empty() {
            return None;
        }
        let texts = self.texts.get_or_init(|| catalog::read(self.file));
        texts.get(text).map(String::as_str)
    }

    /// The language with this tag.
    fn with_tag(tag: &str) -> Option<&'static Self> {
        LANGUAGES.iter().find(|language| language.tag == tag)
    }
}

impl Label {
    /// Translates the text to the language of the request.
    pub(crate) fn translate(self) -> &'static str {
        t(self.0)
    }
}

impl Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.translate())
    }
}
