//! Element and attribute names (XML 1.0 §2.3, Namespaces in XML §3 and §4).

use super::errors;
use crate::StreamError;

/// A qualified name: either `local` or `prefix:local`, with no empty parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct QName<'a> {
    raw: &'a [u8],
    /// Length of the prefix without the colon; 0 if there is none.
    prefix_len: usize,
}

impl<'a> QName<'a> {
    /// Parses the name at the start of `text`, stopping at the first byte that is not a name character. `text` must be
    /// valid UTF-8.
    pub(super) fn parse_leading(text: &'a [u8]) -> Result<Self, StreamError> {
        Self::scan(text).ok_or_else(|| errors::not_well_formed("missing or invalid name"))
    }

    /// Parses `text`, which must consist of exactly one name.
    #[cfg(test)]
    pub(super) fn new(text: &'a str) -> Option<Self> {
        Self::scan(text.as_bytes()).filter(|name| name.raw.len() == text.len())
    }

    fn scan(text: &'a [u8]) -> Option<Self> {
        let mut seen_classes = 0;
        let mut colon = 0;
        let mut end = text.len();
        for (at, &byte) in text.iter().enumerate() {
            let class = CLASSES[usize::from(byte)];
            if class & NAME_CHAR == 0 {
                if byte != b':' {
                    end = at;
                    break;
                }
                if at == 0 || colon > 0 {
                    return None;
                }
                colon = at;
            }
            seen_classes |= class;
        }

        let raw = &text[..end];
        let local = if colon > 0 { colon + 1 } else { 0 };
        let is_name_start_at = |at: usize| {
            raw.get(at)
                .is_some_and(|&byte| CLASSES[usize::from(byte)] & NAME_START != 0)
        };
        let is_name = is_name_start_at(0)
            && is_name_start_at(local)
            && (seen_classes & NON_ASCII == 0 || (is_unicode_name(&raw[..colon]) && is_unicode_name(&raw[local..])));
        is_name.then_some(Self { raw, prefix_len: colon })
    }

    /// Returns the qualified name as it appeared in the input.
    pub(super) fn bytes(&self) -> &'a [u8] {
        self.raw
    }

    /// Returns the prefix without the colon, or an empty slice if there is none.
    pub(super) fn prefix(&self) -> &'a [u8] {
        &self.raw[..self.prefix_len]
    }

    pub(super) fn local(&self) -> &'a [u8] {
        if self.prefix_len == 0 {
            self.raw
        } else {
            &self.raw[self.prefix_len + 1..]
        }
    }
}

/// Flags bytes that can start a name.
const NAME_START: u8 = 1;
/// Flags bytes that can appear in a name.
const NAME_CHAR: u8 = 2;
/// Flags bytes that must be decoded and validated as characters.
const NON_ASCII: u8 = 4;

static CLASSES: [u8; 256] = classes();

const fn classes() -> [u8; 256] {
    let mut classes = [0; 256];
    let mut byte = 0_u8;
    loop {
        classes[byte as usize] = match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => NAME_START | NAME_CHAR,
            b'0'..=b'9' | b'-' | b'.' => NAME_CHAR,
            0x80.. => NAME_START | NAME_CHAR | NON_ASCII,
            _ => 0,
        };
        if byte == u8::MAX {
            return classes;
        }
        byte += 1;
    }
}

/// Validates a prefix or local name that may contain non-ASCII characters.
fn is_unicode_name(part: &[u8]) -> bool {
    let Ok(part) = std::str::from_utf8(part) else {
        return false;
    };
    let mut characters = part.chars();
    characters.next().is_none_or(is_name_start_char) && characters.all(is_name_char)
}

/// Matches `NameStartChar` (XML 1.0 production 4), except for the colon and the compatibility forms starting at U+FDF0.
/// Some parsers, such as rxml, reject those forms, so forwarding them could terminate the recipient's stream.
fn is_name_start_char(character: char) -> bool {
    matches!(character,
        'a'..='z' | 'A'..='Z' | '_'
        | '\u{c0}'..='\u{d6}' | '\u{d8}'..='\u{f6}' | '\u{f8}'..='\u{2ff}' | '\u{370}'..='\u{37d}'
        | '\u{37f}'..='\u{1fff}' | '\u{200c}'..='\u{200d}' | '\u{2070}'..='\u{218f}'
        | '\u{2c00}'..='\u{2fef}' | '\u{3001}'..='\u{d7ff}' | '\u{f900}'..='\u{fdcf}'
        | '\u{10000}'..='\u{effff}')
}

/// Matches `NameChar` (XML 1.0 production 4a), except for the colon.
fn is_name_char(character: char) -> bool {
    is_name_start_char(character)
        || matches!(character,
            '0'..='9' | '-' | '.' | '\u{b7}' | '\u{300}'..='\u{36f}' | '\u{203f}'..='\u{2040}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_prefix_from_local_name() {
        for (text, prefix, local) in [
            ("a", "", "a"),
            ("a:b", "a", "b"),
            ("_x-1.y", "", "_x-1.y"),
            ("\u{e9}t\u{e9}:\u{65e5}\u{672c}", "\u{e9}t\u{e9}", "\u{65e5}\u{672c}"),
            ("a\u{b7}\u{300}", "", "a\u{b7}\u{300}"),
        ] {
            let name = QName::new(text).map(|name| (name.prefix(), name.local()));
            assert_eq!(name, Some((prefix.as_bytes(), local.as_bytes())), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_names() {
        for text in [
            "",
            ":",
            ":a",
            "a:",
            "a:b:c",
            "a::b",
            "1a",
            "-a",
            ".a",
            "a:1",
            "\u{b7}a",
            "a:\u{300}b",
            "\u{d7}",
            "\u{2190}",
            "\u{37e}",
            "a\u{f7}",
            "a b",
            "a/b",
            "\u{ff21}",
            "a\u{fffd}",
        ] {
            assert_eq!(QName::new(text), None, "{text:?}");
        }
    }
}
