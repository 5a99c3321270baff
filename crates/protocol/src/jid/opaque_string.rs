//! The `OpaqueString` profile (RFC 8265 §4.2), used for resourceparts. It preserves case and allows symbols and
//! mixed-direction text.
//!
//! We deviate from the RFC where it would reject everyday names: zero-width joiners and variation selectors, which many
//! emoji contain, are stripped, and characters newer than our Unicode tables are accepted.

use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// The word separator in Braille text, which Unicode classifies as a symbol rather than a space.
const BRAILLE_BLANK: char = '\u{2800}';

/// Applies the profile to `text`. Returns `None` if it contains a forbidden character.
pub(super) fn prepare(text: &str) -> Option<String> {
    let visible = text.chars().filter(|&character| !is_removed(character));
    let prepared: String = visible.map(map_space).nfc().collect();
    (!prepared.chars().any(is_forbidden)).then_some(prepared)
}

/// Returns whether `c` is silently stripped, as joiners, soft hyphens and variation selectors are.
fn is_removed(c: char) -> bool {
    tables::commonly_mapped_to_nothing(c) || matches!(c, '\u{e0100}'..='\u{e01ef}')
}

/// Maps all spaces to U+0020 (RFC 8265 §4.2.2), including the blank Braille pattern, which renders as a space.
fn map_space(c: char) -> char {
    if tables::non_ascii_space_character(c) || c == BRAILLE_BLANK {
        ' '
    } else {
        c
    }
}

/// Returns whether `c` is outside the `FreeformClass` (RFC 8264 §4.3) because it is invisible or has no fixed meaning.
fn is_forbidden(c: char) -> bool {
    c.is_control()
        || is_invisible(c)
        || tables::private_use(c)
        || tables::non_character_code_point(c)
        || matches!(c, '\u{2028}' | '\u{2029}' | '\u{fff9}'..='\u{fffb}')
}

/// Returns whether `c` is a `Default_Ignorable_Code_Point` or a symbol with an empty glyph (the blank Braille pattern
/// and the musical null notehead). Names that differ only in such characters look identical.
pub(super) fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | BRAILLE_BLANK
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{ffa0}'
            | '\u{fff0}'..='\u{fff8}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d159}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<&str>) {
        assert_eq!(prepare(text).as_deref(), expected, "{text:?}");
    }

    #[test]
    fn preserves_case_spaces_symbols_and_mixed_direction() {
        for text in [
            "Anna \u{1f600}",
            "\u{1fae8}\u{1f970}",
            "\u{265a}",
            "\u{2168}",
            "name \u{5e9}\u{5dc}\u{5d5}\u{5dd}",
            "\u{5e9}\u{5dc}\u{5d5}\u{5dd}~xK3f",
            "1\u{627}a",
            "\u{fffd}",
        ] {
            check(text, Some(text));
        }
    }

    #[test]
    fn equivalent_strings_normalize_identically() {
        check("a\u{3000}b\u{a0}c\u{1680}d", Some("a b c d"));
        check("\u{2813}\u{2800}\u{2811}", Some("\u{2813} \u{2811}"));
        check("e\u{301}", Some("\u{e9}"));
        check("e\u{34f}\u{301}", Some("\u{e9}"));
        check("\u{2764}\u{fe0f}", Some("\u{2764}"));
        check("\u{845b}\u{e0100}", Some("\u{845b}"));
        check("\u{200d}", Some(""));
    }

    #[test]
    fn rejects_control_and_invisible_characters() {
        for text in [
            "\n",
            "\u{85}",
            "\u{202e}x",
            "\u{200e}",
            "\u{2066}x\u{2069}",
            "\u{3164}",
            "\u{1d159}",
            "\u{2028}",
            "\u{e000}",
            "\u{fdd0}",
            "\u{10ffff}",
            "\u{e0041}",
        ] {
            check(text, None);
        }
    }
}
