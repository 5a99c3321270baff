//! Tokenizes message text and search queries, and decides whether they match.
//!
//! Text is split into *words* and *runs*. A run is a sequence of emoji, or of characters from a script that does not
//! delimit words, such as Chinese. A search matches a word from its start, and a run at any position.
//!
//! Invariant: if [`SearchTerms::matches`] accepts a text, the text's [`index_keys`] satisfy all of the query's keys. The
//! converse does not hold, so every hit from the index must be verified. Changing the keys requires a migration that
//! clears the index.

use std::collections::BTreeSet;

use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};
use unicode_properties::emoji::{UnicodeEmoji as _, is_regional_indicator, is_zwj};
use unicode_script::{Script, UnicodeScript as _};

/// Minimum length for a word in a query to match as a prefix.
const MIN_PREFIX_CHARS: usize = 3;
/// Maximum number of keys looked up per search. Verification enforces the rest of a longer query.
const MAX_QUERY_KEYS: usize = 32;
/// Characters that open or close a phrase.
const QUOTES: [char; 10] = ['"', '“', '”', '„', '«', '»', '「', '」', '『', '』'];

/// Case-insensitive search terms, all of which must occur in a matching message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SearchTerms {
    /// One substring of the [canonical form](canonical_form) per term.
    patterns: BTreeSet<String>,
    keys: BTreeSet<QueryKey>,
}

/// A key that a matching message has in the index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueryKey {
    pub(super) text: String,
    /// Whether any indexed key that starts with `text` will do.
    pub(super) is_prefix: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    Run(&'a str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Separator,
    Letter,
    /// A character of a script without word boundaries.
    Unspaced,
    Emoji,
    /// Half of a flag emoji.
    RegionalIndicator,
}

impl SearchTerms {
    /// Splits a query into terms, whose order is irrelevant. Text in quotation marks is a single term.
    #[must_use]
    pub fn parse(query: &str) -> Self {
        let query = normalize(query);
        let mut terms = Self::default();
        let mut parts = query.split(QUOTES).enumerate().peekable();
        while let Some((index, part)) = parts.next() {
            let is_quoted = index % 2 == 1 && parts.peek().is_some();
            if is_quoted {
                terms.add(part, false);
                continue;
            }
            for term in part.split(|character| Class::of(character) == Class::Separator) {
                terms.add(term, true);
            }
        }
        terms
    }

    /// Returns whether `text` contains every term. An empty query matches nothing.
    #[must_use]
    pub fn matches(&self, text: &str) -> bool {
        let text = canonical_form(tokens(&normalize(text)));
        !self.patterns.is_empty() && self.patterns.iter().all(|pattern| text.contains(pattern.as_str()))
    }

    /// Returns the keys to look up in the index.
    pub(super) fn keys(&self) -> impl Iterator<Item = &QueryKey> {
        self.keys.iter().take(MAX_QUERY_KEYS)
    }

    /// Adds a term, whose tokens must occur consecutively. If `allows_prefix` is set, its last word may be incomplete.
    fn add(&mut self, term: &str, allows_prefix: bool) {
        let tokens: Vec<Token<'_>> = tokens(term).collect();
        let Some(last) = tokens.last() else { return };
        let ends_with_prefix =
            allows_prefix && matches!(last, Token::Word(word) if word.chars().count() >= MIN_PREFIX_CHARS);

        let mut pattern = canonical_form(tokens.iter().copied());
        if ends_with_prefix {
            // Remove the end-of-word marker.
            pattern.pop();
        }
        self.patterns.insert(pattern);

        for (index, token) in tokens.iter().enumerate() {
            match *token {
                Token::Word(word) => self.add_key(word, ends_with_prefix && index + 1 == tokens.len()),
                Token::Run(run) if run.chars().count() == 1 => self.add_key(run, true),
                Token::Run(run) => {
                    for bigram in bigrams(run).filter(|bigram| bigram.chars().count() == 2) {
                        self.add_key(bigram, false);
                    }
                }
            }
        }
    }

    fn add_key(&mut self, text: &str, is_prefix: bool) {
        let text = text.to_owned();
        self.keys.insert(QueryKey { text, is_prefix });
    }
}

/// Returns the first `limit` distinct keys of a message: its words, and the bigrams of its runs.
pub(super) fn index_keys(text: &str, limit: usize) -> BTreeSet<String> {
    let text = normalize(text);
    let all = tokens(&text).flat_map(|token| match token {
        Token::Word(word) => Some(word).into_iter().chain(bigrams("")),
        Token::Run(run) => None.into_iter().chain(bigrams(run)),
    });
    let mut keys = BTreeSet::new();
    for key in all {
        if keys.len() == limit {
            break;
        }
        keys.insert(key.to_owned());
    }
    keys
}

/// Returns whether a character belongs to a script in which spaces do not delimit words. This includes Korean, which
/// attaches particles and compounds without a space.
pub(crate) fn is_unspaced(character: char) -> bool {
    use Script::{Bopomofo, Han, Hangul, Hiragana, Katakana, Khmer, Lao, Myanmar, Thai};
    // The prolonged sound mark is shared by both kana scripts, so Unicode assigns it to neither.
    character == 'ー'
        || matches!(
            character.script(),
            Han | Hiragana | Katakana | Hangul | Bopomofo | Thai | Lao | Khmer | Myanmar
        )
}

/// Folds case, width and composition (NFKC), and drops the invisible characters that only select a glyph.
fn normalize(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let is_variation_selector = |character| matches!(character, '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}');
    text.nfkc()
        .filter(|character| !is_zwj(*character) && !is_variation_selector(*character))
        .flat_map(char::to_lowercase)
        .collect()
}

/// Splits normalized text into tokens.
fn tokens(mut rest: &str) -> impl Iterator<Item = Token<'_>> {
    std::iter::from_fn(move || {
        loop {
            let class = Class::of(rest.chars().next()?);
            let max_chars = match class {
                Class::RegionalIndicator => 2,
                Class::Separator | Class::Letter | Class::Unspaced | Class::Emoji => usize::MAX,
            };
            let characters = rest.chars().take_while(|character| Class::of(*character) == class);
            let (text, tail) = rest.split_at(characters.take(max_chars).map(char::len_utf8).sum());
            rest = tail;
            match class {
                Class::Separator => {}
                // A flag is a word, because the halves of two adjacent flags can spell a third.
                Class::Letter | Class::RegionalIndicator => return Some(Token::Word(text)),
                Class::Unspaced | Class::Emoji => return Some(Token::Run(text)),
            }
        }
    })
}

/// Writes tokens so that phrase matching becomes a linear-time substring search: `iPhone手机!` yields `<iphone> 手机`.
fn canonical_form<'a>(tokens: impl Iterator<Item = Token<'a>>) -> String {
    let mut form = String::new();
    for token in tokens {
        if !form.is_empty() {
            form.push(' ');
        }
        match token {
            Token::Word(word) => form.extend(["<", word, ">"]),
            Token::Run(run) => form.push_str(run),
        }
    }
    form
}

/// Yields each character of a run along with its successor, if any. Every character thus starts a key, which lets a
/// prefix search find a single one.
fn bigrams(run: &str) -> impl Iterator<Item = &str> {
    run.char_indices().map(move |(start, _)| {
        let length: usize = run[start..].chars().take(2).map(char::len_utf8).sum();
        &run[start..start + length]
    })
}

impl Class {
    fn of(character: char) -> Self {
        match character {
            _ if character.is_ascii_alphanumeric() => Self::Letter,
            _ if character.is_ascii() => Self::Separator,
            _ if is_regional_indicator(character) => Self::RegionalIndicator,
            _ if character.is_emoji_char_or_emoji_component() => Self::Emoji,
            _ if !character.is_alphanumeric() && !is_combining_mark(character) => Self::Separator,
            _ if is_unspaced(character) => Self::Unspaced,
            _ => Self::Letter,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cases of the form `(query, text, is_match)`.
    const CASES: &[(&str, &str, bool)] = &[
        ("WHEREFORE thou", "Wherefore art thou Romeo?", true),
        ("where", "Wherefore art thou Romeo?", true),
        ("wherefores", "Wherefore art thou Romeo?", false),
        ("ar", "Wherefore art thou Romeo?", false),
        ("art juliet", "Wherefore art thou Romeo?", false),
        ("", "Wherefore art thou Romeo?", false),
        ("\"art thou\"", "Wherefore art, thou Romeo?", true),
        ("\"thou art\"", "Wherefore art thou Romeo?", false),
        ("“where”", "Wherefore art thou Romeo?", false),
        ("\"thou art", "Wherefore art thou Romeo?", true),
        ("ÄRGER", "A\u{308}rger", true),
        ("上海", "我明天去上海出差", true),
        ("上海", "海上的风很大", false),
        ("上海", "晚上，海边见", false),
        ("海", "上海", true),
        ("出差 上海", "我明天去上海出差", true),
        ("「上海 出差」", "出差，上海", false),
        ("上海市", "上海的海市", false),
        ("회의", "회의실에서 만나요", true),
        ("회의", "주간회의", true),
        ("회의", "의회에서", false),
        ("コーヒー", "ｺｰﾋｰを飲む", true),
        ("京都", "東京の都心", false),
        ("iphone手机", "新的 iPhone 手机", true),
        ("3月", "13月", false),
        ("3月", "3个人看月亮", false),
        ("3月", "今年３月", true),
        ("ภาษา", "เรียนภาษาไทย", true),
        ("👍", "ok👍🏽", true),
        ("👍", "👎", false),
        ("❤", "I ❤\u{fe0f} you", true),
        ("🇩🇪", "🇫🇷🇩🇪", true),
        ("🇩🇪", "🇸🇩🇪🇸", false),
    ];

    #[test]
    fn terms_match_words_prefixes_and_phrases() {
        for (query, text, is_match) in CASES {
            assert_eq!(SearchTerms::parse(query).matches(text), *is_match, "{query} in {text}");
        }
    }

    #[test]
    fn index_never_misses_a_match() {
        for (_, text, _) in CASES {
            let indexed = index_keys(text, usize::MAX);
            let boundaries: Vec<usize> = text.char_indices().map(|(at, _)| at).chain([text.len()]).collect();
            let ranges = boundaries.iter().flat_map(|end| {
                boundaries
                    .iter()
                    .filter(move |start| *start < end)
                    .map(move |start| *start..*end)
            });
            for query in ranges.flat_map(|range| [text[range.clone()].to_owned(), format!("\"{}\"", &text[range])]) {
                let terms = SearchTerms::parse(&query);
                let is_indexed = |key: &QueryKey| match key.is_prefix {
                    true => indexed.iter().any(|other| other.starts_with(&key.text)),
                    false => indexed.contains(&key.text),
                };
                assert!(
                    !terms.matches(text) || terms.keys().all(is_indexed),
                    "{query} in {text}"
                );
            }
        }
    }
}
