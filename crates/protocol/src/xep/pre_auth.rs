//! Invitation tokens, which pre-authenticate a roster subscription (XEP-0379) or an account registration (XEP-0445),
//! and the `xmpp:` URIs that open an invitation in a client.

use crate::{Jid, Stanza, ns};

/// Returns the stanza's `<preauth/>` token, if any.
#[must_use]
pub fn token(stanza: &Stanza) -> Option<String> {
    stanza.find("preauth", ns::PRE_AUTH)?.attr("token")
}

/// Builds a URI for registering an account (XEP-0445 §2). `jid` is the new account's JID, or just the domain if the
/// invitee may choose a username.
#[must_use]
pub fn register_uri(jid: &Jid, token: &str) -> String {
    format!("xmpp:{}?register;preauth={token}", percent_encode(jid))
}

/// Builds a URI for adding `contact` (XEP-0379 §3.2). If `can_register` is set, an invitee without an account can also
/// use it to register (XEP-0401 §5.1).
#[must_use]
pub fn roster_uri(contact: &Jid, token: &str, can_register: bool) -> String {
    let register = if can_register { ";ibr=y" } else { "" };
    format!("xmpp:{}?roster;preauth={token}{register}", percent_encode(contact))
}

/// Percent-encodes the bare JID for use in a URI (RFC 5122 §2.2).
fn percent_encode(jid: &Jid) -> String {
    let mut escaped = String::new();
    for byte in jid.bare_str().bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~@:[]".contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn extracts_preauth_token() {
        let stanza =
            |children: &str| Stanza::parse(format!("<iq type='set' id='a'>{children}</iq>").as_bytes()).unwrap();
        assert_eq!(
            token(&stanza("<preauth xmlns='urn:xmpp:pars:0' token='abc'/>")).as_deref(),
            Some("abc")
        );
        assert_eq!(token(&stanza("<preauth xmlns='urn:xmpp:pars:0'/>")), None);
        assert_eq!(token(&stanza("<preauth xmlns='urn:x' token='abc'/>")), None);
    }

    #[test]
    fn uris_match_xep_formats() {
        let jid = |text: &str| text.parse::<Jid>().unwrap();
        assert_eq!(
            register_uri(&jid("example.com"), "t"),
            "xmpp:example.com?register;preauth=t"
        );
        assert_eq!(
            register_uri(&jid("a?b;c@example.com"), "t"),
            "xmpp:a%3Fb%3Bc@example.com?register;preauth=t"
        );
        assert_eq!(
            roster_uri(&jid("romeo@example.com/x"), "t", true),
            "xmpp:romeo@example.com?roster;preauth=t;ibr=y"
        );
        assert_eq!(
            roster_uri(&jid("romeo@example.com"), "t", false),
            "xmpp:romeo@example.com?roster;preauth=t"
        );
    }
}
