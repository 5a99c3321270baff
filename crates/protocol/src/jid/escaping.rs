//! XEP-0106: JID Escaping. Converts between localparts and usernames from other systems, such as `o'brien`.

use super::Jid;

/// The escapable characters and their escape sequences (§3.2).
const SEQUENCES: [(char, &str); 10] = [
    (' ', r"\20"),
    ('"', r"\22"),
    ('&', r"\26"),
    ('\'', r"\27"),
    ('/', r"\2f"),
    (':', r"\3a"),
    ('<', r"\3c"),
    ('>', r"\3e"),
    ('@', r"\40"),
    ('\\', r"\5c"),
];

/// Escapes a username. The result must still be normalized before it is used as a localpart.
#[must_use]
pub fn escape(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for (position, character) in name.char_indices() {
        // §3.2: a backslash is escaped only if it would otherwise start an escape sequence.
        let is_plain_backslash = character == '\\' && sequence_at_start(&name[position..]).is_none();
        match SEQUENCES.iter().find(|(escapable, _)| *escapable == character) {
            Some((_, sequence)) if !is_plain_backslash => escaped.push_str(sequence),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Converts a possibly escaped username to a normalized localpart. Returns `None` if it is invalid even after escaping.
#[must_use]
pub fn to_localpart(name: &str) -> Option<String> {
    let normalize = |name: &str| Some(Jid::from_parts(Some(name), "localhost", None).ok()?.local()?.to_owned());
    normalize(name).or_else(|| normalize(&escape(name)))
}

/// Recovers the original username from an escaped localpart.
#[must_use]
pub fn unescape(localpart: &str) -> String {
    let mut name = String::with_capacity(localpart.len());
    let mut rest = localpart;
    while let Some(first) = rest.chars().next() {
        let (character, length) = sequence_at_start(rest).map_or((first, first.len_utf8()), |decoded| (decoded, 3));
        name.push(character);
        rest = &rest[length..];
    }
    name
}

/// Decodes the escape sequence at the start of `text`, if any. Matching is case-insensitive because normalization
/// lowercases the localpart.
fn sequence_at_start(text: &str) -> Option<char> {
    let start = text.get(..3)?;
    let found = SEQUENCES
        .iter()
        .find(|(_, sequence)| sequence.eq_ignore_ascii_case(start));
    found.map(|(character, _)| *character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_round_trips() {
        for (name, localpart) in [
            ("zoë", "zoë"),
            ("o'brien", r"o\27brien"),
            ("jo anne", r"jo\20anne"),
            ("kim@corp.example", r"kim\40corp.example"),
            ("\"&/:<>", r"\22\26\2f\3a\3c\3e"),
            (r"corp\kim", r"corp\kim"),
            (r"o\27brien", r"o\5c27brien"),
            (r"a\2F", r"a\5c2F"),
            (r"a\ë\", r"a\ë\"),
        ] {
            assert_eq!(escape(name), localpart);
            assert_eq!(unescape(localpart), name);
        }
    }

    #[test]
    fn escaped_name_is_not_escaped_again() {
        for name in ["John Doe", r"john\20doe"] {
            assert_eq!(to_localpart(name).as_deref(), Some(r"john\20doe"));
        }
        assert_eq!(to_localpart(""), None);
    }
}
