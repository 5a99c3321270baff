//! Finds words and phrases in a text, whatever their case, their width, and the invisible characters in them.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use aho_corasick::AhoCorasick;
use unicode_normalization::char::{decompose_compatible, is_combining_mark};

use crate::table::Set;

const WORD_BYTES_MAX: usize = 100;

/// The words of all entries of a table.
pub(crate) struct Words {
    /// `None` if there are no words.
    finder: Option<AhoCorasick>,
    /// The entries that have each word of the finder, by their [`ends`].
    entries: Vec<[Set; 4]>,
}

/// A text in the form in which it is searched.
struct Folded<'a> {
    text: Cow<'a, str>,
    /// For each byte, the position of its character in the original. Empty if both are the same.
    origins: Vec<usize>,
}

/// Whether an administrator can name this word.
pub(crate) fn is_word(word: &str) -> bool {
    let inner = word.trim_matches('*');
    word.len() <= WORD_BYTES_MAX && !inner.contains(char::is_control) && !fold(inner).text.trim().is_empty()
}

impl Words {
    /// Indexes words, each with its entry.
    pub(crate) fn new<'a>(words: impl Iterator<Item = (usize, &'a str)>) -> Self {
        let mut entries: BTreeMap<String, [Set; 4]> = BTreeMap::new();
        for (entry, word) in words {
            let folded = fold(word.trim_matches('*')).text.to_ascii_lowercase();
            let (sets, open) = (
                entries.entry(folded).or_default(),
                ends(word.starts_with('*'), word.ends_with('*')),
            );
            // A word that may go on at an end need not do so.
            (0..sets.len())
                .filter(|goes_on| goes_on & !open == 0)
                .for_each(|goes_on| sets[goes_on].insert(entry));
        }
        let finder = AhoCorasick::builder()
            .ascii_case_insensitive(true)
            .build(entries.keys());
        Self {
            finder: finder.ok().filter(|_| !entries.is_empty()),
            entries: entries.into_values().collect(),
        }
    }

    /// Reports each word in a text, with its entries and its bytes.
    pub(crate) fn find_in(&self, original: &str, mut found: impl FnMut(Set, Range<usize>)) {
        let Some(finder) = &self.finder else { return };
        let Folded { text, origins } = fold(original);
        for hit in finder.find_overlapping_iter(text.as_ref()) {
            let goes_on = ends(!is_boundary(&text, hit.start()), !is_boundary(&text, hit.end()));
            let bytes = match origins.get(hit.end() - 1) {
                Some(last) => origins[hit.start()]..last + original[*last..].chars().next().map_or(0, char::len_utf8),
                None => hit.range(),
            };
            found(self.entries[hit.pattern()][goes_on], bytes);
        }
    }
}

/// The ends of a word at which a longer one goes on, as a number below 4.
fn ends(before: bool, after: bool) -> usize {
    usize::from(before) | usize::from(after) << 1
}

/// Extends the marks on the bytes of a text to whole words.
pub(crate) fn widen(text: &str, is_marked: &mut [bool]) {
    let mut start = 0;
    for end in (1..=text.len()).filter(|end| text.is_char_boundary(*end) && is_boundary(text, *end)) {
        let word = &mut is_marked[std::mem::replace(&mut start, end)..end];
        let has_mark = word.contains(&true);
        word.fill(has_mark);
    }
}

fn fold(original: &str) -> Folded<'_> {
    if original.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && !original.contains("  ") {
        let (text, origins) = (original.into(), Vec::new());
        return Folded { text, origins };
    }
    let (mut text, mut origins) = (String::new(), Vec::new());
    for (position, character) in original.char_indices().filter(|(_, it)| !is_invisible(*it)) {
        decompose_compatible(character, |part| match part.is_whitespace() {
            true if text.ends_with(' ') => {}
            true => text.push(' '),
            // The way over capitals makes "ss" of "ß", and one letter of the two small sigmas.
            false => text.extend(part.to_uppercase().flat_map(char::to_lowercase)),
        });
        origins.resize(text.len(), position);
    }
    let text = text.into();
    Folded { text, origins }
}

/// The usual ones of Unicode's default ignorable code points.
fn is_invisible(character: char) -> bool {
    matches!(character, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{e0000}'..='\u{e0fff}')
}

/// Whether a word can begin or end at this byte. Thai, Lao, Khmer, Burmese, Chinese and Japanese have no spaces.
fn is_boundary(text: &str, position: usize) -> bool {
    let is_letter = |character: char| {
        let has_no_spaces = matches!(character, '\u{e00}'..='\u{eff}' | '\u{1000}'..='\u{109f}' | '\u{1780}'..='\u{17ff}'
            | '\u{3040}'..='\u{9fff}' | '\u{20000}'..='\u{3ffff}');
        (character.is_alphanumeric() || is_combining_mark(character)) && !has_no_spaces
    };
    let (before, after) = text.split_at(position);
    !(before.ends_with(is_letter) && after.starts_with(is_letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_in_disguise_but_not_inside_others() {
        for (word, text, expected) in [
            ("spam", "No SPAM, please", Some("SPAM")),
            ("spam", "spammer", None),
            ("spam*", "spammer", Some("spam")),
            ("spam*", "antispam", None),
            ("*spam", "antispam", Some("spam")),
            ("spam", "ä sp\u{200b}am!", Some("sp\u{200b}am")),
            ("spam", "ｓｐａｍ", Some("ｓｐａｍ")),
            ("top secret", "Top \n secret", Some("Top \n secret")),
            ("Straße", "STRASSE", Some("STRASSE")),
            ("schön", "SCHO\u{308}N", Some("SCHO\u{308}N")),
            ("schon", "schön", None),
            ("cafe", "café", None),
            ("机密", "这是机密文件", Some("机密")),
        ] {
            let mut found = None;
            Words::new([(0, word)].into_iter()).find_in(text, |entries, bytes| {
                found = (!entries.is_empty()).then(|| &text[bytes]);
            });
            assert_eq!(found, expected, "{word} in {text}");
        }
    }
}
