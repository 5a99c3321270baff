//! Extracts translatable strings from all templates and source files, and checks them against the catalogs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use crate::language::{LANGUAGES, Language, catalog};

/// An occurrence of a translatable string.
struct UsedText {
    file: String,
    /// The function or filter that translates it.
    by: String,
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
pub(super) fn files(folder: &str, extension: &str) -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let (mut folders, mut found): (Vec<PathBuf>, _) = (vec![root.join(folder)], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("readable source directory") {
            let path = entry.expect("readable directory entry").path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if path.is_dir() && name != "tests" {
                folders.push(path);
            } else if path.extension().is_some_and(|it| it == extension) && !name.ends_with("tests.rs") {
                let mut text = fs::read_to_string(&path).expect("readable UTF-8 file");
                text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
                found.push((path.display().to_string(), text));
            }
        }
    }
    assert!(!found.is_empty(), "no .{extension} files in {folder}");
    found
}

/// Parses a string literal, starting just after its opening quote. Returns its contents and the remaining input.
pub(super) fn literal(text: &str) -> (String, &str) {
    let (mut content, mut letters) = (String::new(), text.chars());
    loop {
        match letters.next() {
            Some('"') => return (content, letters.as_str()),
            Some('\\') => match letters.next() {
                // The string continues on the next line.
                Some('\n') => letters = letters.as_str().trim_start().chars(),
                Some(escaped) => content.push(escaped),
                None => {}
            },
            Some(letter) => content.push(letter),
            None => panic!("unterminated string literal: {text}"),
        }
    }
}

/// Returns whether `code` ends mid-identifier, in which case a name that follows is only a suffix.
fn ends_with_letter(code: &str) -> bool {
    code.ends_with(|last: char| last.is_alphanumeric() || last == '_')
}

/// Returns whether a string literal that follows `before` is the argument of a translation call.
pub(super) fn is_translated(before: &str) -> bool {
    let call = before.trim_end().strip_suffix('(').unwrap_or_default();
    let mut names = TRANSLATORS.iter().map(|(name, _)| *name).chain(MESSAGES);
    names.any(|name| call.strip_suffix(name).is_some_and(|before| !ends_with_letter(before)))
}

/// Returns the string literals passed as the first argument to `function`, ignoring comments.
fn arguments(code: &str, function: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (position, call) in code.match_indices(&format!("{function}(")) {
        let (before, after) = (&code[..position], &code[position + call.len()..]);
        let is_comment = before.rsplit('\n').next().is_some_and(|line| line.contains("//"));
        match after.trim_start().strip_prefix('"') {
            Some(string) if !ends_with_letter(before) && !is_comment => found.push(literal(string).0),
            _ => {}
        }
    }
    found
}

/// Collects the translatable strings in the console's templates and source files.
fn console_texts() -> Vec<UsedText> {
    let mut all = Vec::new();
    for (file, html) in files("web/templates", "html") {
        for part in html.split("{{ \"").skip(1) {
            let (text, behind) = literal(part);
            if let Some(behind) = behind.strip_prefix('|') {
                let by = behind.split(|letter: char| !letter.is_alphanumeric()).next();
                let (file, by) = (file.clone(), by.unwrap_or_default().to_owned());
                all.push(UsedText { file, by, text });
            }
        }
    }
    for (file, code) in files("crates/admin/console/src", "rs") {
        for (by, _) in TRANSLATORS {
            let texts = arguments(&code, by).into_iter();
            all.extend(texts.map(|text| UsedText {
                file: file.clone(),
                by: by.to_owned(),
                text,
            }));
        }
    }
    all
}

/// Extracts the labels and descriptions of the properties declared in `code`.
fn property_texts(code: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (position, start) in code.match_indices("\n    #[property(") {
        let attribute = &code[position + start.len()..];
        let mut rest = &attribute[..attribute.find(")]\n").expect("attribute should be closed")];
        let mut literals = Vec::new();
        while let Some((_, string)) = rest.split_once('"') {
            let (text, behind) = literal(string);
            literals.push(text);
            rest = behind;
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
fn used_texts() -> BTreeMap<String, String> {
    let messages = files("crates", "rs").into_iter().flat_map(|(file, code)| {
        let texts = MESSAGES.iter().flat_map(|function| arguments(&code, function));
        texts
            .chain(property_texts(&code))
            .map(|text| (text, file.clone()))
            .collect::<Vec<_>>()
    });
    let own = console_texts().into_iter().map(|used| (used.text, used.file));
    messages.chain(own).collect()
}

fn translations() -> impl Iterator<Item = &'static Language> {
    LANGUAGES.iter().skip(1)
}

/// Returns the distinct substrings enclosed by `begin` and `end`.
fn between(text: &str, begin: char, end: char) -> BTreeSet<&str> {
    let parts = text.split(begin).skip(1);
    parts
        .filter_map(|part| part.split_once(end).map(|(it, _)| it))
        .collect()
}

/// Prints a to-do list for translators. Never fails, because missing translations fall back to English.
#[test]
fn missing_and_unused_translations_are_listed() {
    let used = used_texts();
    for language in translations() {
        let texts = catalog::read(language.file);
        for (text, file) in used.iter().filter(|(text, _)| !texts.contains_key(*text)) {
            println!("missing in {}: {text:?} ({file})", language.tag);
        }
        for text in texts.keys().filter(|text| !used.contains_key(*text)) {
            println!("unused in {}: {text:?}", language.tag);
        }
    }
}

#[test]
fn every_translation_has_the_placeholders_and_forms_of_its_text() {
    for language in translations() {
        let forms = (0..200).map(language.form).max().unwrap_or(0) + 1;
        for (english, text) in catalog::read(language.file) {
            assert_eq!(between(&english, '{', '}'), between(&text, '{', '}'), "{english:?}");
            let expected = if english.contains('|') { forms } else { 1 };
            assert_eq!(text.split('|').count(), expected, "{} {english:?}", language.name);
        }
    }
}

#[test]
fn texts_of_the_console_have_typographic_apostrophes() {
    for UsedText { file, text, .. } in console_texts() {
        // Skip HTML tags, whose attributes use straight quotes.
        let mut parts = text
            .split('<')
            .map(|part| part.split_once('>').map_or(part, |(_, after)| after));
        assert!(!parts.any(|part| part.contains('\'')), "{file}: {text:?}");
    }
}

#[test]
fn every_text_of_the_console_fits_the_function_that_translates_it() {
    for UsedText { file, by, text } in console_texts() {
        let found = TRANSLATORS.iter().find(|(name, _)| *name == by);
        let (_, count) = found.unwrap_or_else(|| panic!("{file}: {by} is not a translation function"));
        let numbers: Vec<String> = (0..*count).map(|number| number.to_string()).collect();
        let is_complete = between(&text, '{', '}')
            .into_iter()
            .eq(numbers.iter().map(String::as_str));
        assert!(
            is_complete,
            "{file}: {by} takes {count} values, which does not match the placeholders in {text:?}"
        );
        let forms = if by.starts_with('n') { 2 } else { 1 };
        assert_eq!(text.split('|').count(), forms, "{file}: {text:?}");
        for translation in translations().filter_map(|language| language.find(&text)) {
            assert_eq!(between(&text, '<', '>'), between(translation, '<', '>'), "{text:?}");
        }
    }
}
