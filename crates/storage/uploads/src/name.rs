//! Names of files: what users see, and what the address contains.

/// Maximum length of a name, in bytes. Its percent-encoded form must fit into the first line of an HTTP request.
const NAME_BYTES_MAX: usize = 200;
/// Longest ending that is kept when a name is shortened, in bytes.
const ENDING_BYTES_MAX: usize = 16;
/// Name of a file whose own name cannot be used.
const DEFAULT_NAME: &str = "file";

/// The name without a path and without characters that hide something. Everything else stays as the client wrote it,
/// the ending in particular (XEP-0363 §4).
pub(crate) fn clean(name: &str) -> String {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let visible: String = last.chars().filter(|character| !is_hidden(*character)).collect();
    let name = shortened(visible.trim());
    match name.as_str() {
        // Clients and proxies would resolve them as parts of the path.
        "" | "." | ".." => DEFAULT_NAME.to_owned(),
        _ => name,
    }
}

/// Control characters, and those that change the direction of the text around them: `gpj.exe` would look like
/// `exe.jpg`.
fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Shortens a long name, and keeps its ending.
fn shortened(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let ending = name.rfind('.').map_or("", |dot| &name[dot..]);
    let ending = if ending.len() <= ENDING_BYTES_MAX { ending } else { "" };
    let end = name.floor_char_boundary(NAME_BYTES_MAX - ending.len());
    format!("{}{ending}", &name[..end])
}

/// Encodes a text as one segment of a URL's path (RFC 3986 §2.1).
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
            // Composed and decomposed: both stay as they are.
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
