//! Word and phrase matching that ignores case, character width and invisible characters.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use aho_corasick::AhoCorasick;
use unicode_normalization::char::{decompose_compatible, is_combining_mark};

use crate::table::EntrySet;

const MAX_WORD_BYTES: usize = 100;

/// A matcher for the words and phrases of all rules or hooks in a table. Each rule or hook is called an entry.
pub(crate) struct WordMatcher {
    /// `None` if there are no words.
    finder: Option<AhoCorasick>,
    /// For each pattern in `finder`, the entries that it triggers. There are four sets, indexed by
    /// [`continuation_mask`], because the result depends on where the match continues into a longer word. For example,
    /// "spammer" triggers `spam*` but not `spam`.
    entries: Vec<[EntrySet; 4]>,
}

/// Text normalized for searching.
struct FoldedText<'a> {
    text: Cow<'a, str>,
    /// Maps each byte to its character's offset in the original. Empty if folding changed nothing.
    source_offsets: Vec<usize>,
}

/// Returns whether `word` is valid in a word condition.
pub(crate) fn is_valid_word(word: &str) -> bool {
    let inner = word.trim_matches('*');
    word.len() <= MAX_WORD_BYTES && !inner.contains(char::is_control) && !fold(inner).text.trim().is_empty()
}

impl WordMatcher {
    /// Builds a matcher from `(entry, word)` pairs.
    pub(crate) fn new<'a>(words: impl Iterator<Item = (usize, &'a str)>) -> Self {
        let mut entries: BTreeMap<String, [EntrySet; 4]> = BTreeMap::new();
        for (entry, word) in words {
            let folded = fold(word.trim_matches('*')).text.to_ascii_lowercase();
            let sets = entries.entry(folded).or_default();
            let wildcards = continuation_mask(word.starts_with('*'), word.ends_with('*'));
            // A wildcard also matches the empty string, so `*spam*` must also match wherever `spam`, `*spam` or `spam*`
            // would.
            (0..sets.len())
                .filter(|mask| mask & !wildcards == 0)
                .for_each(|mask| sets[mask].insert(entry));
        }
        let finder = AhoCorasick::builder()
            .ascii_case_insensitive(true)
            .build(entries.keys());
        Self {
            finder: if entries.is_empty() { None } else { finder.ok() },
            entries: entries.into_values().collect(),
        }
    }

    /// Calls `found` for each match in `original`, passing the matching entries and the byte range.
    pub(crate) fn find_in(&self, original: &str, mut found: impl FnMut(EntrySet, Range<usize>)) {
        let Some(finder) = &self.finder else { return };
        let FoldedText { text, source_offsets } = fold(original);
        for hit in finder.find_overlapping_iter(text.as_ref()) {
            let mask = continuation_mask(!is_boundary(&text, hit.start()), !is_boundary(&text, hit.end()));
            let bytes = match source_offsets.get(hit.end() - 1) {
                Some(last) => {
                    source_offsets[hit.start()]..last + original[*last..].chars().next().map_or(0, char::len_utf8)
                }
                None => hit.range(),
            };
            found(self.entries[hit.pattern()][mask], bytes);
        }
    }
}

/// Encodes the sides on which a match continues into a longer word as a two-bit mask.
fn continuation_mask(before: bool, after: bool) -> usize {
    usize::from(before) | usize::from(after) << 1
}

/// Extends the marked bytes in `text` to cover whole words.
pub(crate) fn expand_to_whole_words(text: &str, is_marked: &mut [bool]) {
    let mut start = 0;
    for end in (1..=text.len()).filter(|end| text.is_char_boundary(*end) && is_boundary(text, *end)) {
        let word = &mut is_marked[std::mem::replace(&mut start, end)..end];
        let has_mark = word.contains(&true);
        word.fill(has_mark);
    }
}

fn fold(original: &str) -> FoldedText<'_> {
    if original.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && !original.contains("  ") {
        let text = original.into();
        let source_offsets = Vec::new();
        return FoldedText { text, source_offsets };
    }
    let mut text = String::new();
    let mut source_offsets = Vec::new();
    for (position, character) in original.char_indices().filter(|(_, ch)| !is_invisible(*ch)) {
        decompose_compatible(character, |part| match part.is_whitespace() {
            true if text.ends_with(' ') => {}
            true => text.push(' '),
            // Round-tripping through uppercase maps "ß" to "ss" and unifies the two lowercase sigmas.
            false => text.extend(part.to_uppercase().flat_map(char::to_lowercase)),
        });
        source_offsets.resize(text.len(), position);
    }
    let text = text.into();
    FoldedText { text, source_offsets }
}

/// Returns whether `character` is one of the common default-ignorable Unicode code points.
fn is_invisible(character: char) -> bool {
    matches!(character, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180b}'..='\u{180f}' | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{e0000}'..='\u{e0fff}')
}

/// Returns whether a word can start or end at this byte offset. Thai, Lao, Khmer, Burmese, Chinese and Japanese are
/// written without spaces, so any position in them qualifies.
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
    fn matches_obfuscated_words_but_not_substrings() {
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
            WordMatcher::new([(0, word)].into_iter()).find_in(text, |entries, bytes| {
                found = (!entries.is_empty()).then(|| &text[bytes]);
            });
            assert_eq!(found, expected, "{word} in {text}");
        }
    }
}
