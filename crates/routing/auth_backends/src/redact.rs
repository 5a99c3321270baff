//! Redaction of credentials in URLs.

use storage::Redaction;

/// Redacts the password in every URL and the query string in every HTTP URL within `text`, which may be JSON.
#[must_use]
pub fn redact_urls(text: &str) -> String {
    let is_delimiter = |character: char| character.is_whitespace() || character == '"';
    let mut redacted = String::new();
    for part in text.split_inclusive(is_delimiter) {
        let word = part.trim_end_matches(is_delimiter);
        redacted.push_str(&redact_url(word));
        redacted.push_str(&part[word.len()..]);
    }
    redacted
}

fn redact_url(word: &str) -> String {
    let mut url = word.to_owned();
    if let Some((base_url, _)) = word.split_once('?') {
        let lowercase = base_url.to_ascii_lowercase();
        if lowercase.contains("http:") || lowercase.contains("https:") {
            url = format!("{base_url}?{}", Redaction::MASK);
        }
    }
    if let Some((scheme, rest)) = url.split_once("://")
        && let Some((credentials, host)) = rest.rsplit_once('@')
        && let Some((user, _)) = credentials.split_once(':')
        && !credentials.contains('/')
    {
        return format!("{scheme}://{user}:{}@{host}", Redaction::MASK);
    }
    url
}

#[cfg(test)]
mod tests {
    use super::redact_urls;

    #[test]
    fn only_credentials_are_redacted() {
        for (text, expected) in [
            (
                r#"{"url":"HTTPS://a/b?key=k","x":"?"}"#,
                r#"{"url":"HTTPS://a/b?••••••","x":"?"}"#,
            ),
            ("ldap://u:p@x:1 ldaps://y/", "ldap://u:••••••@x:1 ldaps://y/"),
        ] {
            assert_eq!(redact_urls(text), expected);
        }
        for text in [
            "postgres://me@db:5432/shop?sslmode=disable",
            "WHERE name=?",
            "https://a:1/@b",
        ] {
            assert_eq!(redact_urls(text), text);
        }
    }
}
