//! Checks that all user-visible text goes through translation.

use super::sources::{files, is_translated, parse_literal};

/// Strings that are deliberately untranslated: proper names and example input.
const EXEMPT: [&str; 13] = [
    "ACME",
    "Hearth",
    "alice@example.org",
    "romeo@example.org, juliet@example.org",
    "account.lock",
    "chat.example.org",
    "gateway.example.org",
    "/opt/openfire",
    "private",
    "backup",
    "c2s",
    "-----BEGIN CERTIFICATE-----",
    "-----BEGIN PRIVATE KEY-----",
];

/// HTML attributes with user-visible values.
const READABLE_ATTRIBUTES: [&str; 5] = ["aria-label", "placeholder", "title", "alt", "data-label"];

/// Code that precedes internal strings, such as developer messages and protocol constants. User-visible constants use
/// `Label`.
const INTERNAL_PREFIXES: [&str; 3] = ["expect(", "reason =", ": &str ="];

#[test]
fn templates_have_no_untranslated_text() {
    for (file, html) in files("web/templates", "html") {
        let mut texts = untranslated_texts(&html);
        // Page titles end with a dash and the product name.
        texts.retain(|text| !EXEMPT.contains(&text.trim_start_matches(['–', '@', ' '])));
        assert!(texts.is_empty(), "untranslated text in {file}: {texts:?}");
    }
}

#[test]
fn source_files_have_no_untranslated_sentence() {
    let mut found = Vec::new();
    for (file, code) in files("crates/admin/console/src", "rs") {
        let strings = strings(&code).into_iter();
        let shown =
            strings.filter(|(before, text)| is_sentence(text) && !is_translated(before) && !is_internal(before));
        found.extend(shown.map(|(_, text)| format!("{file}: {text}")));
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Returns whether `text` looks like prose: at least two alphabetic words that are not all caps.
fn is_sentence(text: &str) -> bool {
    let is_word = |word: &&str| {
        let chars = word.trim_end_matches(['.', ',', ':', ';']);
        chars.contains(char::is_lowercase) && chars.chars().all(char::is_alphabetic)
    };
    text.split(' ').filter(is_word).count() > 1
}

fn is_internal(before: &str) -> bool {
    let statement = before.rsplit([';', '{', '}']).next().unwrap_or_default();
    statement.contains("tracing::") || INTERNAL_PREFIXES.iter().any(|code| before.trim_end().ends_with(code))
}

/// Returns every string literal in a Rust file, paired with the code that precedes it.
fn strings(code: &str) -> Vec<(&str, String)> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(next) = code[at..].find(['"', '/', '\'']) {
        let here = at + next;
        let rest = &code[at + next..];
        at = if rest.starts_with('"') && code[..here].ends_with("r#") {
            here + rest.find("\"#").unwrap_or(rest.len() - 1) + 2
        } else if rest.starts_with("//") {
            here + rest.find('\n').unwrap_or(rest.len())
        } else if rest.starts_with("'\"'") {
            here + 3
        } else if let Some(string) = rest.strip_prefix('"') {
            let (text, tail) = parse_literal(string);
            found.push((&code[..here], text));
            code.len() - tail.len()
        } else {
            here + 1
        };
    }
    found
}

/// Returns the visible text outside a template's expressions, which bypasses translation.
fn untranslated_texts(template: &str) -> Vec<String> {
    let mut html = String::new();
    let mut rest = template;
    while let Some((before, tail)) = rest.split_once('{') {
        html += before;
        let end = match tail.chars().next() {
            Some('{') => "}}",
            Some('%') => "%}",
            Some('#') => "#}",
            _ => panic!("stray brace: {tail}"),
        };
        rest = after_expression(&tail[1..], end);
    }
    html += rest;

    let mut words = Vec::new();
    let mut is_code = false;
    for part in html.split('<') {
        let (tag, text) = part.split_once('>').unwrap_or(("", part));
        let name = tag.split(' ').next().unwrap_or_default();
        is_code = (is_code && name != "/code") || name == "code";
        let read = READABLE_ATTRIBUTES.iter().filter_map(|attribute| {
            let (_, value) = tag.split_once(&format!(" {attribute}=\""))?;
            Some(value.split('"').next().unwrap_or_default())
        });
        words.extend(read.map(str::to_owned));
        if !is_code && name != "!doctype" {
            words.push(text.trim().to_owned());
        }
    }
    words.retain(|text| text.contains(char::is_alphabetic));
    words
}

/// Returns the input after the closing delimiter `end`, ignoring delimiters inside string literals.
fn after_expression<'a>(text: &'a str, end: &str) -> &'a str {
    let mut rest = text;
    loop {
        let quote = rest.find('"');
        let stop = rest.find(end).expect("expression should be closed");
        match quote {
            Some(quote) if quote < stop => rest = parse_literal(&rest[quote + 1..]).1,
            _ => return &rest[stop + end.len()..],
        }
    }
}
