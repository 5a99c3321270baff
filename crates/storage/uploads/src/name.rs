//! File name sanitization and URL encoding.

/// Maximum name length in bytes. The percent-encoded name must fit in an HTTP request line.
const NAME_BYTES_MAX: usize = 200;
/// Longest extension that is preserved when truncating a name, in bytes.
const ENDING_BYTES_MAX: usize = 16;
/// Fallback for unusable names.
const DEFAULT_NAME: &str = "file";

/// Strips path components and invisible characters from a file name. Everything else is preserved, in particular the
/// extension (XEP-0363 §4).
pub(crate) fn clean(name: &str) -> String {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let visible: String = last.chars().filter(|character| !is_hidden(*character)).collect();
    let name = shortened(visible.trim());
    match name.as_str() {
        // Clients and proxies would normalize these path segments away.
        "" | "." | ".." => DEFAULT_NAME.to_owned(),
        _ => name,
    }
}

/// Returns whether this is a control or bidirectional formatting character. The latter can disguise `gpj.exe` as
/// `exe.jpg`.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Truncates an overlong name, preserving its extension.
fn shortened(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let ending = name.rfind('.').map_or("", |dot| &name[dot..]);
    let ending = if ending.len() <= ENDING_BYTES_MAX { ending } else { "" };
    let end = name.floor_char_boundary(NAME_BYTES_MAX - ending.len());
    format!("{}{ending}", &name[..end])
}

/// Percent-encodes a string as a single URL path segment (RFC 3986 §2.1).
#[must_use]
pub fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_characters_but_not_their_paths() {
        for (name, expected) in [
            ("très cool.jpg", "très cool.jpg"),
            ("گزارش-۱۴.xlsx", "گزارش-۱۴.xlsx"),
            // Composed and decomposed forms are both preserved.
            ("K\u{fc}che.jpg", "K\u{fc}che.jpg"),
            ("Ku\u{308}che.jpg", "Ku\u{308}che.jpg"),
            ("a+b&c?d#e.png", "a+b&c?d#e.png"),
            ("100%.txt", "100%.txt"),
            (".htaccess", ".htaccess"),
            ("x.html", "x.html"),
            ("..", "file"),
            ("", "file"),
            ("a/b", "b"),
            ("../../etc/passwd", "passwd"),
            ("C:\\pictures\\cat.png", "cat.png"),
            ("a/", "file"),
            ("photo\u{202e}gpj.exe", "photogpj.exe"),
            (" a\r\nb.txt ", "ab.txt"),
        ] {
            assert_eq!(clean(name), expected, "{name:?}");
        }
    }

    #[test]
    fn a_long_name_is_shortened_and_keeps_its_ending() {
        let long = clean(&format!("{}.jpeg", "ü".repeat(500)));
        assert!(long.len() <= NAME_BYTES_MAX && long.ends_with("ü.jpeg"), "{long}");
        let no_ending = clean(&format!("a.{}", "b".repeat(500)));
        assert_eq!(no_ending.len(), NAME_BYTES_MAX);
    }

    #[test]
    fn addresses_contain_only_characters_of_urls() {
        assert_eq!(percent_encoded("très cool.jpg"), "tr%C3%A8s%20cool.jpg");
        assert_eq!(percent_encoded("a+b&c?d#e%/.png"), "a%2Bb%26c%3Fd%23e%25%2F.png");
    }
}
