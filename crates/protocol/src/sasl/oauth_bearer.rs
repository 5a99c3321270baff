//! OAUTHBEARER (RFC 7628, XEP-0493). The token is sent in the clear, so this mechanism requires TLS.

use super::Failure;

/// The client's initial response (RFC 7628 §3.1).
#[derive(Clone, PartialEq, Eq)]
pub struct Message<'a> {
    /// Authorization identity, if the client requests one.
    pub authzid: Option<String>,
    /// The bearer token. A client sends an empty token to discover where to obtain one.
    pub token: &'a str,
}

impl<'a> Message<'a> {
    /// Parses the client's initial response.
    ///
    /// # Errors
    /// Returns `malformed-request` if the message violates the grammar.
    pub fn parse(message: &'a [u8]) -> Result<Self, Failure> {
        let parsed = std::str::from_utf8(message).ok().and_then(Self::parse_text);
        parsed.ok_or_else(|| Failure::malformed("OAUTHBEARER requires a GS2 header and auth=Bearer with a token"))
    }

    fn parse_text(text: &'a str) -> Option<Self> {
        let mut parts = text.strip_suffix("\u{1}\u{1}")?.split('\u{1}');
        let header = parts.next()?.strip_prefix(['n', 'y'])?.strip_prefix(',')?;
        let authzid = match header.strip_suffix(',')? {
            "" | "a=" => None,
            name => Some(name.strip_prefix("a=")?.replace("=2C", ",").replace("=3D", "=")),
        };
        let auth = parts.find_map(|part| part.strip_prefix("auth="))?;
        let (scheme, token) = auth.split_once(' ').unwrap_or((auth, ""));
        let token = token.trim();
        (auth.is_empty() || scheme.eq_ignore_ascii_case("bearer")).then_some(Self { authzid, token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_gs2_header_and_token() {
        for (text, expected) in [
            ("n,,^auth=Bearer abc^^", Some((None, "abc"))),
            ("y,a=a=2Cb@c,^host=c^auth=bearer abc^^", Some((Some("a,b@c"), "abc"))),
            ("n,,^auth=^^", Some((None, ""))),
            ("n,,^auth=Bearer ^^", Some((None, ""))),
            ("n,,^auth=Basic abc^^", None),
            ("p=tls-exporter,,^auth=Bearer abc^^", None),
            ("n,x,^auth=Bearer abc^^", None),
            ("n,,^auth=Bearer abc", None),
            ("n,,^^", None),
            ("^", None),
        ] {
            let bytes = text.replace('^', "\u{1}").into_bytes();
            let parsed = Message::parse(&bytes).ok();
            assert_eq!(
                parsed
                    .as_ref()
                    .map(|message| (message.authzid.as_deref(), message.token)),
                expected,
                "{text}"
            );
        }
    }
}
