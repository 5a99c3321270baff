//! Web origins (RFC 6454), as administrators enter them in properties.

use std::{fmt, ops::Deref, str::FromStr};

/// Maximum length of the hostname and port together.
const MAX_AUTHORITY_BYTES: usize = 253;

/// A scheme, a hostname and an optional port (RFC 6454 §6.2), or the empty string if none is configured.
///
/// An internationalized hostname is converted to its `xn--` form, which is what URLs and `Origin` headers contain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebOrigin(String);

/// The text is not an HTTP or HTTPS origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidOrigin;

impl FromStr for WebOrigin {
    type Err = InvalidOrigin;

    fn from_str(text: &str) -> Result<Self, InvalidOrigin> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let Some((scheme @ ("http" | "https"), authority)) = text.split_once("://") else {
            return Err(InvalidOrigin);
        };

        // An IPv6 literal splits in the wrong place, but is ASCII and therefore left alone.
        let (hostname, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
        let authority = if hostname.is_ascii() {
            authority.to_owned()
        } else {
            idna::domain_to_ascii(hostname).map_err(|_| InvalidOrigin)? + port
        };

        let is_authority_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
        if !(1..=MAX_AUTHORITY_BYTES).contains(&authority.len()) || !authority.bytes().all(is_authority_byte) {
            return Err(InvalidOrigin);
        }
        Ok(Self(format!("{scheme}://{authority}")))
    }
}

impl Deref for WebOrigin {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::WebOrigin;

    #[test]
    fn origin_is_ascii_and_has_no_path_or_credentials() {
        for (text, expected) in [
            ("https://chat.example.org:7443", Some("https://chat.example.org:7443")),
            ("http://[::1]:7070", Some("http://[::1]:7070")),
            ("https://例子.中国", Some("https://xn--fsqu00a.xn--fiqs8s")),
            ("https://例子。中国:7443", Some("https://xn--fsqu00a.xn--fiqs8s:7443")),
            ("https://Müller.example", Some("https://xn--mller-kva.example")),
            ("https://例子.中国/chat", None),
            ("https://例子.中国／chat", None),
            ("https://例子@evil.example", None),
            ("https://example.org:７", None),
            ("ftp://example.org", None),
            ("https://", None),
        ] {
            assert_eq!(text.parse::<WebOrigin>().ok().as_deref(), expected, "{text}");
        }
    }
}
