//! Extracts translatable strings from all templates and source files, and checks them against the catalogs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::language::{LANGUAGES, Language, catalog};

/// An occurrence of a translatable string.
struct Usage {
    file: String,
    /// The function or filter that translates it.
    translator: String,
    text: String,
}

/// The console's translation functions and filters, with the number of placeholders each one fills.
const TRANSLATORS: [(&str, usize); 7] = [
    ("t", 0),
    ("t1", 1),
    ("t2", 2),
    ("t3", 3),
    ("n", 1),
    ("n1", 2),
    ("Label", 0),
];

/// The macro and type that declare translatable messages in any crate.
const MESSAGES: [&str; 2] = ["text!", "StaticText"];

/// Returns the path and contents of each file with `extension` under a repository directory, excluding test code.
pub(super) fn files(directory: &str, extension: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut directories: Vec<PathBuf> = vec![root.join(directory)];
    let mut found = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).expect("readable source directory") {
            let path = entry.expect("readable directory entry").path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if path.is_dir() && name != "tests" {
                directories.push(path);
            } else if path.extension().is_some_and(|ext| ext == extension) && !name.ends_with("tests.rs") {
                let mut text = fs::read_to_string(&path).expect("readable UTF-8 file");
                text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
                found.push((path.display().to_string(), text));
            }
        }
    }
    assert!(!found.is_empty(), "no .{extension} files in {directory}");
    found
}

/// Parses a string literal, starting just after its opening quote. Returns its contents and the remaining input.
pub(super) fn parse_literal(text: &str) -> (String, &str) {
    let mut content = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next() {
            Some('"') => return (content, chars.as_str()),
            Some('\\') => match chars.next() {
                // The string continues on the next line.
                Some('\n') => chars = chars.as_str().trim_start().chars(),
                Some(escaped) => content.push(escaped),
                None => {}
            },
            Some(ch) => content.push(ch),
            None => panic!("unterminated string literal: {text}"),
        }
    }
}

/// Returns whether `code` ends mid-identifier, in which case a name that follows is only a suffix.
fn ends_in_identifier(code: &str) -> bool {
    code.ends_with(|last: char| last.is_alphanumeric() || last == '_')
}

/// Returns whether a string literal that follows `before` is the argument of a translation call.
pub(super) fn is_translated(before: &str) -> bool {
    let call = before.trim_end().strip_suffix('(').unwrap_or_default();
    let mut names = TRANSLATORS.iter().map(|(name, _)| *name).chain(MESSAGES);
    names.any(|name| {
        call.strip_suffix(name)
            .is_some_and(|before| !ends_in_identifier(before))
    })
}

/// Returns the string literals passed as the first argument to `function`, ignoring comments.
fn arguments(code: &str, function: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (position, call) in code.match_indices(&format!("{function}(")) {
        let before = &code[..position];
        let after = &code[position + call.len()..];
        let is_comment = before.rsplit('\n').next().is_some_and(|line| line.contains("//"));
        match after.trim_start().strip_prefix('"') {
            Some(string) if !ends_in_identifier(before) && !is_comment => found.push(parse_literal(string).0),
            _ => {}
        }
    }
    found
}

/// Collects the translatable strings in the console's templates and source files.
fn console_strings() -> Vec<Usage> {
    let mut all = Vec::new();
    for (file, html) in files("web/templates", "html") {
        for part in html.split("{{ \"").skip(1) {
            let (text, filter) = parse_literal(part);
            if let Some(filter) = filter.strip_prefix('|') {
                let translator = filter.split(|ch: char| !ch.is_alphanumeric()).next();
                let file = file.clone();
                let translator = translator.unwrap_or_default().to_owned();
                all.push(Usage { file, translator, text });
            }
        }
    }
    for (file, code) in files("crates/admin/console/src", "rs") {
        for (translator, _) in TRANSLATORS {
            let texts = arguments(&code, translator).into_iter();
            all.extend(texts.map(|text| Usage {
                file: file.clone(),
                translator: translator.to_owned(),
                text,
            }));
        }
    }
    all
}

/// Extracts the labels and descriptions of the properties declared in `code`.
fn property_strings(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (position, start) in code.match_indices("\n    #[property(") {
        let attribute = &code[position + start.len()..];
        let mut rest = &attribute[..attribute.find(")]\n").expect("attribute should be closed")];
        let mut literals = Vec::new();
        while let Some((_, string)) = rest.split_once('"') {
            let (text, tail) = parse_literal(string);
            literals.push(text);
            rest = tail;
        }
        // If the attribute has only a name and a label, the doc comment's first paragraph is the description.
        if literals.len() == 2 {
            let above = code[..position]
                .lines()
                .rev()
                .map_while(|line| line.trim().strip_prefix("///"));
            let comment: Vec<&str> = above.map(str::trim).collect();
            let paragraph = comment.into_iter().rev().take_while(|line| !line.is_empty());
            literals.push(paragraph.collect::<Vec<_>>().join(" "));
        }
        found.extend(literals.into_iter().skip(1));
    }
    found
}

/// Maps every translatable string to one file that uses it.
fn all_strings() -> BTreeMap<String, String> {
    let messages = files("crates", "rs").into_iter().flat_map(|(file, code)| {
        let texts = MESSAGES.iter().flat_map(|function| arguments(&code, function));
        texts
            .chain(property_strings(&code))
            .map(|text| (text, file.clone()))
            .collect::<Vec<_>>()
    });
    let own = console_strings().into_iter().map(|used| (used.text, used.file));
    messages.chain(own).collect()
}

fn translations() -> impl Iterator<Item = &'static Language> {
    LANGUAGES.iter().skip(1)
}

/// Returns the distinct substrings enclosed by `begin` and `end`.
fn between(text: &str, begin: char, end: char) -> BTreeSet<&str> {
    let parts = text.split(begin).skip(1);
    parts
        .filter_map(|part| part.split_once(end).map(|(inner, _)| inner))
        .collect()
}

/// Prints a to-do list for translators. Never fails, because missing translations fall back to English.
#[test]
fn lists_missing_and_unused_translations() {
    let used = all_strings();
    for language in translations() {
        let texts = catalog::parse(language.file);
        for (text, file) in used.iter().filter(|(text, _)| !texts.contains_key(*text)) {
            println!("missing in {}: {text:?} ({file})", language.tag);
        }
        for text in texts.keys().filter(|text| !used.contains_key(*text)) {
            println!("unused in {}: {text:?}", language.tag);
        }
    }
}

#[test]
fn translated_placeholders_and_plural_forms_match_source() {
    for language in translations() {
        let forms = (0..200).map(language.plural_index).max().unwrap_or(0) + 1;
        for (english, text) in catalog::parse(language.file) {
            assert_eq!(between(&english, '{', '}'), between(&text, '{', '}'), "{english:?}");
            let expected = if english.contains('|') { forms } else { 1 };
            assert_eq!(text.split('|').count(), expected, "{} {english:?}", language.name);
        }
    }
}

#[test]
fn console_strings_use_typographic_apostrophes() {
    for Usage { file, text, .. } in console_strings() {
        // Skip HTML tags, whose attributes use straight quotes.
        let mut parts = text
            .split('<')
            .map(|part| part.split_once('>').map_or(part, |(_, after)| after));
        assert!(!parts.any(|part| part.contains('\'')), "{file}: {text:?}");
    }
}

#[test]
fn console_strings_match_translator_arity() {
    for Usage { file, translator, text } in console_strings() {
        let found = TRANSLATORS.iter().find(|(name, _)| *name == translator);
        let (_, count) = found.unwrap_or_else(|| panic!("{file}: {translator} is not a translation function"));
        let numbers: Vec<String> = (0..*count).map(|number| number.to_string()).collect();
        let is_complete = between(&text, '{', '}')
            .into_iter()
            .eq(numbers.iter().map(String::as_str));
        assert!(
            is_complete,
            "{file}: {translator} takes {count} values, which does not match the placeholders in {text:?}"
        );
        let forms = if translator.starts_with('n') { 2 } else { 1 };
        assert_eq!(text.split('|').count(), forms, "{file}: {text:?}");
        for translation in translations().filter_map(|language| language.find(&text)) {
            assert_eq!(between(&text, '<', '>'), between(translation, '<', '>'), "{text:?}");
        }
    }
}
