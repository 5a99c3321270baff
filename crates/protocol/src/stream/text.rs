//! Character data: allowed characters, references, line endings and whitespace (XML 1.0 §2.2, §2.11, §3.3.3, §4.1).
//!
//! *Canonical XML* is the normalized form that this crate writes (see `Child`).

use std::borrow::Cow;

use super::errors;
use crate::StreamError;

/// Bit flags for bytes that may need special handling.
const CONTROL: u8 = 1;
const WHITESPACE: u8 = 2;
const AMPERSAND: u8 = 4;
const LESS: u8 = 8;
const GREATER: u8 = 16;
/// `0xEF`, the UTF-8 lead byte of the forbidden characters U+FFFE and U+FFFF. Valid characters also start with this
/// byte.
const MAYBE_NONCHARACTER: u8 = 32;
const NON_ASCII: u8 = 64;

/// Byte classes that must be inspected before being copied into canonical text.
const SPECIAL_IN_TEXT: u8 = CONTROL | AMPERSAND | LESS | GREATER | MAYBE_NONCHARACTER;

static CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0_u8;
    loop {
        classes[byte as usize] = match byte {
            b'\n' | b'\t' => WHITESPACE,
            0..b' ' => CONTROL,
            b'&' => AMPERSAND,
            b'<' => LESS,
            b'>' => GREATER,
            0xef => MAYBE_NONCHARACTER | NON_ASCII,
            0x80.. => NON_ASCII,
            _ => 0,
        };
        if byte == u8::MAX {
            break classes;
        }
        byte += 1;
    }
};

fn class(byte: u8) -> u8 {
    CLASSES[usize::from(byte)]
}

/// Returns the union of the class flags of all `bytes`.
fn classes_in(bytes: &[u8]) -> u8 {
    bytes.iter().fold(0, |classes, &byte| classes | class(byte))
}

/// Returns whether `bytes` is printable ASCII that needs no escaping in canonical XML. Apostrophes are not checked.
///
/// This is the common case, so the check is branchless and works on 16-byte chunks, which lets the compiler vectorize
/// it.
pub(super) fn is_plain(bytes: &[u8]) -> bool {
    match bytes.last_chunk::<16>() {
        // The last chunk may overlap the previous one, which is harmless.
        Some(last) => is_plain_vectorized(bytes.as_chunks::<16>().0.as_flattened()) && is_plain_vectorized(last),
        None => classes_in(bytes) == 0,
    }
}

/// Must not be inlined: the compiler does not vectorize the loop if the length is known at compile time.
#[inline(never)]
fn is_plain_vectorized(bytes: &[u8]) -> bool {
    let is_special = |byte: u8| {
        // Non-ASCII bytes are negative when signed, and `<` and `>` differ by a single bit.
        (byte.cast_signed() < 32) | (byte == b'&') | (byte | 2 == b'>')
    };
    !bytes.iter().fold(false, |found, &byte| found | is_special(byte))
}

/// Returns whether `text` can be copied verbatim into canonical XML. Newlines and tabs can, but `>` may need escaping.
pub(super) fn is_canonical_text(text: &str) -> bool {
    classes_in(text.as_bytes()) & SPECIAL_IN_TEXT == 0
}

/// Returns whether an attribute value can be copied verbatim into canonical XML.
pub(super) fn is_canonical_attribute(bytes: &[u8]) -> bool {
    is_plain(bytes) && !bytes.contains(&b'\'')
}

/// Validates `bytes` as UTF-8.
pub(super) fn from_utf8(bytes: &[u8]) -> Result<&str, StreamError> {
    std::str::from_utf8(bytes).map_err(|_| errors::not_well_formed("invalid UTF-8"))
}

/// Where character data appears, which determines how references and whitespace are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    Text,
    CData,
    Attribute,
}

impl Context {
    /// Returns the byte classes that need special handling in this context.
    fn classes(self) -> u8 {
        match self {
            Self::Text => SPECIAL_IN_TEXT,
            Self::CData => CONTROL | MAYBE_NONCHARACTER,
            Self::Attribute => CONTROL | WHITESPACE | AMPERSAND | LESS | MAYBE_NONCHARACTER,
        }
    }
}

/// Validates character data, resolves references, and normalizes line endings and attribute whitespace.
pub(super) fn decode(raw: &[u8], context: Context) -> Result<Cow<'_, str>, StreamError> {
    let raw = from_utf8(raw)?;
    if classes_in(raw.as_bytes()) & context.classes() == 0 {
        return Ok(Cow::Borrowed(raw));
    }
    let mut out = String::with_capacity(raw.len());
    let mut consumed = 0;
    while let Some(skip) = raw.as_bytes()[consumed..]
        .iter()
        .position(|&byte| class(byte) & context.classes() != 0)
    {
        let at = consumed + skip;
        out.push_str(&raw[consumed..at]);
        consumed = at + decode_special(raw, at, context, &mut out)?;
    }
    out.push_str(&raw[consumed..]);
    Ok(Cow::Owned(out))
}

/// Decodes the special byte at `at` and returns the number of bytes read.
fn decode_special(raw: &str, at: usize, context: Context, out: &mut String) -> Result<usize, StreamError> {
    let rest = &raw[at..];
    match rest.as_bytes()[0] {
        b'&' => return decode_reference(rest, out),
        b'<' => return Err(errors::not_well_formed("attribute value must not contain `<`")),
        b'>' if raw[..at].ends_with("]]") => return Err(errors::not_well_formed("text must not contain `]]>`")),
        b'>' => out.push('>'),
        b'\r' => {
            out.push(if context == Context::Attribute { ' ' } else { '\n' });
            return Ok(if rest.starts_with("\r\n") { 2 } else { 1 });
        }
        b'\n' | b'\t' => out.push(' '),
        0xef => {
            let character = rest.chars().next().expect("`rest` is not empty");
            if !is_xml_char(character) {
                return Err(errors::not_well_formed("invalid XML character"));
            }
            out.push(character);
            return Ok(character.len_utf8());
        }
        _ => return Err(errors::not_well_formed("control characters are not allowed in XML")),
    }
    Ok(1)
}

fn decode_reference(rest: &str, out: &mut String) -> Result<usize, StreamError> {
    let Some(end) = rest.find(';') else {
        return Err(errors::not_well_formed("unterminated reference"));
    };
    let name = &rest[1..end];
    out.push(match name {
        "lt" => '<',
        "gt" => '>',
        "amp" => '&',
        "apos" => '\'',
        "quot" => '"',
        _ => match name.strip_prefix('#') {
            Some(number) => {
                parse_char_reference(number).ok_or_else(|| errors::not_well_formed("invalid character reference"))?
            }
            None => return Err(errors::restricted("only the five predefined entities are allowed")),
        },
    });
    Ok(end + 1)
}

fn parse_char_reference(number: &str) -> Option<char> {
    let (digits, radix) = match number.strip_prefix('x') {
        Some(digits) => (digits, 16),
        None => (number, 10),
    };
    // `from_str_radix` would accept a sign.
    if digits.starts_with('+') {
        return None;
    }
    let code = u32::from_str_radix(digits, radix).ok()?;
    char::from_u32(code).filter(|&character| is_xml_char(character))
}

/// Returns whether `character` is allowed in XML (XML 1.0 production 2).
#[must_use]
pub fn is_xml_char(character: char) -> bool {
    match character {
        '\t' | '\n' | '\r' => true,
        '\u{fffe}' | '\u{ffff}' => false,
        _ => character >= ' ',
    }
}

/// Returns whether `byte` is XML whitespace (XML 1.0 production 3).
pub(super) fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::StreamCondition;

    #[test]
    fn decodes_references_line_endings_and_whitespace() {
        for (context, raw, expected) in [
            (Context::Text, "plain", "plain"),
            (Context::Text, "a&lt;&gt;&amp;&apos;&quot;b", "a<>&'\"b"),
            (Context::Text, "&#65;&#x42;&#x1F600;&#0067;", "AB\u{1f600}C"),
            (Context::Text, "a\r\nb\rc\nd\te", "a\nb\nc\nd\te"),
            (Context::Text, "&#13;&#10;", "\r\n"),
            (Context::Text, "]] > ]>", "]] > ]>"),
            (Context::Text, "\u{fffd}\u{ff21}\u{fffd}", "\u{fffd}\u{ff21}\u{fffd}"),
            (Context::CData, "<a>&lt;]]\r\n", "<a>&lt;]]\n"),
            (Context::Attribute, "a\r\nb\rc\nd\te", "a b c d e"),
            (Context::Attribute, "&#9;&#10;&#13;", "\t\n\r"),
            (Context::Attribute, "]]>", "]]>"),
        ] {
            assert_eq!(
                decode(raw.as_bytes(), context).unwrap(),
                expected,
                "{context:?} {raw:?}"
            );
        }
    }

    #[test]
    fn rejects_invalid_characters_and_references() {
        use StreamCondition::{NotWellFormed, RestrictedXml};
        for (context, raw, condition) in [
            (Context::Text, "&foo;", RestrictedXml),
            (Context::Text, "&;", RestrictedXml),
            (Context::Text, "a & b", NotWellFormed),
            (Context::Text, "&#0;", NotWellFormed),
            (Context::Text, "&#x1;", NotWellFormed),
            (Context::Text, "&#xD800;", NotWellFormed),
            (Context::Text, "&#xFFFE;", NotWellFormed),
            (Context::Text, "&#x110000;", NotWellFormed),
            (Context::Text, "&#99999999999999999999;", NotWellFormed),
            (Context::Text, "&#;", NotWellFormed),
            (Context::Text, "&#x;", NotWellFormed),
            (Context::Text, "&#X41;", NotWellFormed),
            (Context::Text, "&#+65;", NotWellFormed),
            (Context::Text, "&#-65;", NotWellFormed),
            (Context::Text, "]]>", NotWellFormed),
            (Context::Text, "\0", NotWellFormed),
            (Context::Text, "\u{1f}", NotWellFormed),
            (Context::Text, "\u{fffe}", NotWellFormed),
            (Context::Text, "\u{ffff}", NotWellFormed),
            (Context::CData, "\u{8}", NotWellFormed),
            (Context::CData, "\u{ffff}", NotWellFormed),
            (Context::Attribute, "<", NotWellFormed),
            (Context::Attribute, "&nbsp;", RestrictedXml),
            (Context::Attribute, "\u{b}", NotWellFormed),
        ] {
            assert_eq!(
                decode(raw.as_bytes(), context).unwrap_err().condition,
                condition,
                "{context:?} {raw:?}"
            );
        }
    }
}
