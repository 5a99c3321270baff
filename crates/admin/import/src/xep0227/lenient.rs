//! Normalizes XML files from other implementations so that Hearth's stream parser accepts them.
//!
//! XMPP streams must be UTF-8 and contain no comments (RFC 6120 §11). Exported files may break both rules, and may also
//! contain characters that XML forbids.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use protocol::{Element, StreamError, stream::tree};

/// Delimiters for comments and processing instructions, which are dropped, and for CDATA sections, which are kept.
const SECTIONS: [(&str, &str); 3] = [("<!--", "-->"), ("<?", "?>"), ("<![CDATA[", "]]>")];
/// Index of the CDATA delimiters in `SECTIONS`.
const CDATA: usize = 2;

/// A reader that transcodes XML to UTF-8, strips comments and processing instructions, and replaces forbidden
/// characters with U+FFFD.
pub struct LenientXml<'a> {
    source: Box<dyn BufRead + 'a>,
    /// The current chunk of cleaned text, which ends at a `>`, and the number of its bytes that the caller has
    /// consumed.
    chunk: (String, usize),
    /// Index into `SECTIONS` of the currently open section.
    section: Option<usize>,
    line: u64,
    /// The first line on which a character was replaced since `take_replacement` was last called.
    replacement_line: Option<u64>,
}

impl<'a> LenientXml<'a> {
    /// Wraps `source`, detecting its encoding from the byte order mark or the XML declaration.
    pub fn new(mut source: impl BufRead + 'a) -> Self {
        // Any I/O error will recur on the first read.
        let start = String::from_utf8_lossy(source.fill_buf().unwrap_or_default());
        let declaration = start.strip_prefix("<?xml").and_then(|rest| rest.split("?>").next());
        let label = declaration.and_then(|decl| decl.split_once("encoding")?.1.split(['"', '\'']).nth(1));
        let encoding = label.and_then(|label| Encoding::for_label(label.as_bytes()));
        // A declaration that is readable as ASCII cannot be UTF-16, whatever it claims.
        let encoding = encoding.map(Encoding::output_encoding);
        Self::from_utf8(BufReader::new(
            DecodeReaderBytesBuilder::new()
                .encoding(encoding)
                .strip_bom(true)
                .build(source),
        ))
    }

    /// Wraps a source that is known to be UTF-8, ignoring its declaration.
    pub(crate) fn from_utf8(source: impl BufRead + 'a) -> Self {
        Self {
            source: Box::new(source),
            chunk: (String::new(), 0),
            section: None,
            line: 1,
            replacement_line: None,
        }
    }

    /// Returns the current line number, starting at 1.
    #[must_use]
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Returns the first line on which a character was replaced since the previous call.
    pub fn take_replacement(&mut self) -> Option<u64> {
        self.replacement_line.take()
    }

    /// Cleans one chunk of input, which may contain `>` only as its last character.
    fn clean(&mut self, text: &str) {
        let mut section_text = text;
        if self.section.is_none() {
            let section_start = text.find('<').and_then(|at| {
                let section = SECTIONS.iter().position(|(start, _)| text[at..].starts_with(start));
                Some((at, section?))
            });
            let (before, rest) = text.split_at(section_start.map_or(text.len(), |(at, _)| at));
            self.push_sanitized(before, true);
            (section_text, self.section) = (rest, section_start.map(|(_, section)| section));
        }
        if self.section == Some(CDATA) {
            self.push_sanitized(section_text, false);
        }
        self.section
            .take_if(|section| section_text.ends_with(SECTIONS[*section].1));
    }

    /// Appends `text` to the current chunk, replacing forbidden characters. If `has_references` is set, as it is
    /// outside CDATA, numeric references to forbidden characters are replaced as well.
    fn push_sanitized(&mut self, mut text: &str, has_references: bool) {
        let is_suspect = |character: char| !is_allowed(character) || has_references && character == '&';
        while let Some((at, first)) = text.char_indices().find(|(_, character)| is_suspect(*character)) {
            self.chunk.0.push_str(&text[..at]);
            let rest = &text[at + first.len_utf8()..];
            let (replacement, after) = match parse_char_ref(&text[at..]) {
                None if first == '&' => (Some('&'), rest),
                Some((code, _)) if char::from_u32(code).is_some_and(is_allowed) => (Some('&'), rest),
                // Java writes characters outside the BMP, such as emoji, as a pair of surrogate references.
                Some((high, after)) => parse_surrogate_pair(high, after).unwrap_or((None, after)),
                None => (None, rest),
            };
            if replacement.is_none() {
                self.replacement_line.get_or_insert(self.line);
            }
            self.chunk.0.push(replacement.unwrap_or(char::REPLACEMENT_CHARACTER));
            text = after;
        }
        self.chunk.0.push_str(text);
    }
}

impl BufRead for LenientXml<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let mut bytes = Vec::new();
        while self.chunk.1 == self.chunk.0.len() {
            bytes.clear();
            // Anything longer would exceed the parser's limits anyway.
            let mut limited = (&mut self.source).take(2 * crate::xep0227::DOCUMENT_MAX_BYTES as u64);
            if limited.read_until(b'>', &mut bytes)? == 0 {
                break;
            }
            let text = String::from_utf8_lossy(&bytes);
            self.line += text.matches('\n').count() as u64;
            if text.len() != bytes.len() {
                self.replacement_line.get_or_insert(self.line);
            }
            self.chunk = (String::new(), 0);
            self.clean(&text);
        }
        Ok(&self.chunk.0.as_bytes()[self.chunk.1..])
    }

    fn consume(&mut self, count: usize) {
        self.chunk.1 += count;
    }
}

impl Read for LenientXml<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

/// Parses one element stored by another implementation. Also returns whether any characters were replaced.
///
/// # Errors
/// Fails if the XML is malformed or too large.
pub fn parse_leniently(xml: &str, parent_ns: &str) -> Result<(Element, bool), StreamError> {
    let parse = |xml: &str| tree::parse_with_limits(xml.trim().as_bytes(), parent_ns, crate::xep0227::parser_limits());
    parse(xml).map(|element| (element, false)).or_else(|error| {
        let mut reader = LenientXml::from_utf8(xml.as_bytes());
        let mut cleaned = String::new();
        reader.read_to_string(&mut cleaned).map_err(|_| error)?;
        Ok((parse(&cleaned)?, reader.take_replacement().is_some()))
    })
}

/// Returns whether XML allows this character (XML 1.0 §2.2).
fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Parses a leading numeric character reference, returning its code point and the remaining text.
fn parse_char_ref(text: &str) -> Option<(u32, &str)> {
    let number = text.strip_prefix("&#")?;
    let end = number.bytes().take(12).position(|byte| byte == b';')?;
    let code = match number[..end].strip_prefix('x') {
        Some(hex) => u32::from_str_radix(hex, 16),
        None => number[..end].parse(),
    };
    Some((code.ok()?, &number[end + 1..]))
}

/// Combines the surrogate `high` with the low surrogate reference at the start of `rest`. Returns the character and the
/// remaining text, or `None` if the two do not form a pair.
fn parse_surrogate_pair(high: u32, rest: &str) -> Option<(Option<char>, &str)> {
    let (low, after) = parse_char_ref(rest)?;
    let units = [u16::try_from(high).ok()?, u16::try_from(low).ok()?];
    let character = char::decode_utf16(units)
        .next()?
        .ok()
        .filter(|ch| ch.len_utf16() == 2)?;
    Some((Some(character), after))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn normalizes_files_for_stream_parser() {
        for (file, expected, replaced_in) in [
            (&b"<a>x<!-- <b> -> -->y<?pi >?></a>"[..], "<a>xy</a>", None),
            (
                b"<a><![CDATA[<!-- &#1; >]]></a>",
                "<a><![CDATA[<!-- &#1; >]]></a>",
                None,
            ),
            (
                b"<a>\n<b c='&#1;'/>\x02&#65;&lt;</a>",
                "<a>\n<b c='\u{fffd}'/>\u{fffd}&#65;&lt;</a>",
                Some(2),
            ),
            (b"<a>&#55357;&#xde00;</a>", "<a>\u{1f600}</a>", None),
            (b"<a>&#55357;&#65;</a>", "<a>\u{fffd}&#65;</a>", Some(1)),
            (
                b"<?xml version='1.0' encoding='ISO-8859-1'?><a>\xfc</a>",
                "<a>\u{fc}</a>",
                None,
            ),
            (b"\xff\xfe<\0a\0/\0>\0", "<a/>", None),
            (b"<a>\xfc</a>", "<a>\u{fffd}</a>", Some(1)),
        ] {
            let mut reader = LenientXml::new(file);
            let mut text = String::new();
            reader.read_to_string(&mut text).unwrap();
            assert_eq!((text.as_str(), reader.take_replacement()), (expected, replaced_in));
        }
    }
}
