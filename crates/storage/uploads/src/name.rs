//! File name sanitization and URL encoding.

/// Maximum name length in bytes. The percent-encoded name must fit in an HTTP request line.
const MAX_NAME_BYTES: usize = 200;
/// Longest extension that is preserved when truncating a name, in bytes.
const MAX_EXTENSION_BYTES: usize = 16;
/// Fallback for unusable names.
const DEFAULT_NAME: &str = "file";

/// Strips path components and invisible characters from a file name, trims whitespace, and truncates an overlong name
/// while preserving its extension (XEP-0363 §4).
pub(crate) fn sanitize(name: &str) -> String {
    let basename = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let visible: String = basename.chars().filter(|character| !is_invisible(*character)).collect();
    let name = truncate(visible.trim());
    match name.as_str() {
        // Clients and proxies would normalize these path segments away.
        "" | "." | ".." => DEFAULT_NAME.to_owned(),
        _ => name,
    }
}

/// Returns whether this is a control or bidirectional formatting character. The latter can disguise `gpj.exe` as
/// `exe.jpg`.
fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Truncates an overlong name, preserving its extension.
fn truncate(name: &str) -> String {
    if name.len() <= MAX_NAME_BYTES {
        return name.to_owned();
    }
    let extension = name.rfind('.').map_or("", |dot| &name[dot..]);
    let extension = if extension.len() <= MAX_EXTENSION_BYTES {
        extension
    } else {
        ""
    };
    let end = name.floor_char_boundary(MAX_NAME_BYTES - extension.len());
    format!("{}{extension}", &name[..end])
}

/// Percent-encodes a string as a single URL path segment (RFC 3986 §2.1).
#[must_use]
pub fn percent_encode(text: &str) -> String {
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
    fn sanitizing_strips_paths_and_preserves_visible_characters() {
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
            assert_eq!(sanitize(name), expected, "{name:?}");
        }
    }

    #[test]
    fn truncation_preserves_extension() {
        let long = sanitize(&format!("{}.jpeg", "ü".repeat(500)));
        assert!(long.len() <= MAX_NAME_BYTES && long.ends_with("ü.jpeg"), "{long}");
        let no_extension = sanitize(&format!("a.{}", "b".repeat(500)));
        assert_eq!(no_extension.len(), MAX_NAME_BYTES);
    }

    #[test]
    fn percent_encoding_escapes_reserved_and_non_ascii() {
        assert_eq!(percent_encode("très cool.jpg"), "tr%C3%A8s%20cool.jpg");
        assert_eq!(percent_encode("a+b&c?d#e%/.png"), "a%2Bb%26c%3Fd%23e%25%2F.png");
    }
}
