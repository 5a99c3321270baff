//! Parsing of SCRAM messages (RFC 5802 §5.1 and §7).

use std::borrow::Cow;

use crate::sasl::Failure;

/// Maximum length of a client nonce. The RFC sets no limit; in practice, clients send 16 to 50 characters.
pub const GS2_NONCE_MAX_BYTES: usize = 256;

/// Channel binding flag at the start of a client-first-message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Gs2Flag<'a> {
    /// `n`: the client does not support channel binding.
    Unsupported,
    /// `y`: the client supports channel binding, but believes that the server does not.
    NotOffered,
    /// `p=…`: the client uses this type of channel binding.
    Bound(&'a str),
}

/// Parsed `gs2-header` and `client-first-message-bare`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FirstMessage<'a> {
    pub(super) flag: Gs2Flag<'a>,
    pub(super) authzid: Option<Cow<'a, str>>,
    pub(super) username: Cow<'a, str>,
    pub(super) nonce: &'a str,
    /// Length of the GS2 header, and thus the offset of `client-first-message-bare`.
    pub(super) header_bytes: usize,
}

impl<'a> FirstMessage<'a> {
    pub(super) fn parse(message: &'a str) -> Result<Self, Failure> {
        let mut fields = message.splitn(3, ',');
        let (Some(flag), Some(authzid), Some(bare)) = (fields.next(), fields.next(), fields.next()) else {
            return Err(Failure::malformed("missing GS2 header"));
        };
        let header_bytes = flag.len() + authzid.len() + 2;
        let mut attributes = bare.split(',');
        let username = attribute(attributes.next(), "n=")?;
        let nonce = attribute(attributes.next(), "r=")?;
        check_extensions(attributes)?;
        Ok(Self {
            flag: parse_flag(flag)?,
            authzid: parse_authzid(authzid)?,
            username: parse_name(username)?,
            nonce: check_nonce(nonce)?,
            header_bytes,
        })
    }
}

fn parse_flag(text: &str) -> Result<Gs2Flag<'_>, Failure> {
    match text {
        "n" => Ok(Gs2Flag::Unsupported),
        "y" => Ok(Gs2Flag::NotOffered),
        _ => match text.strip_prefix("p=") {
            Some(binding) if !binding.is_empty() => Ok(Gs2Flag::Bound(binding)),
            _ => Err(Failure::malformed("channel binding flag must be n, y or p=")),
        },
    }
}

fn parse_authzid(text: &str) -> Result<Option<Cow<'_, str>>, Failure> {
    match text.strip_prefix("a=") {
        Some(authzid) => parse_name(authzid).map(Some),
        None if text.is_empty() => Ok(None),
        None => Err(Failure::malformed("authorization identity must start with a=")),
    }
}

/// Parsed `client-final-message`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FinalMessage<'a> {
    pub(super) binding: &'a str,
    pub(super) nonce: &'a str,
    pub(super) proof: &'a str,
    /// The `client-final-message-without-proof`, which is part of the signed `AuthMessage`.
    pub(super) without_proof: &'a str,
}

impl<'a> FinalMessage<'a> {
    pub(super) fn parse(message: &'a str) -> Result<Self, Failure> {
        let (without_proof, proof) = message
            .rsplit_once(",p=")
            .ok_or_else(|| Failure::malformed("missing proof"))?;
        if proof.contains(',') {
            return Err(Failure::malformed("proof must be the last attribute"));
        }
        let mut attributes = without_proof.split(',');
        let binding = attribute(attributes.next(), "c=")?;
        let nonce = attribute(attributes.next(), "r=")?;
        check_extensions(attributes)?;
        Ok(Self {
            binding,
            nonce,
            proof,
            without_proof,
        })
    }
}

/// Parses a `server-first-message` into its nonce, base64 salt and iteration count.
pub(super) fn parse_server_first(message: &str) -> Result<(&str, &str, &str), Failure> {
    let mut attributes = message.split(',');
    let nonce = attribute(attributes.next(), "r=")?;
    let salt = attribute(attributes.next(), "s=")?;
    let iterations = attribute(attributes.next(), "i=")?;
    check_extensions(attributes)?;
    Ok((nonce, salt, iterations))
}

fn attribute<'a>(field: Option<&'a str>, name: &str) -> Result<&'a str, Failure> {
    let field = field.ok_or_else(|| Failure::malformed("missing attribute"))?;
    match field.strip_prefix(name) {
        Some(value) => Ok(value),
        None if field.starts_with("m=") => Err(mandatory_extension()),
        None => Err(Failure::malformed("missing or misplaced attribute")),
    }
}

/// Validates extension attributes (RFC 5802 §5.1), ignoring optional ones and rejecting mandatory ones.
fn check_extensions<'a>(fields: impl Iterator<Item = &'a str>) -> Result<(), Failure> {
    for field in fields {
        match field.as_bytes() {
            [b'm', b'=', ..] => return Err(mandatory_extension()),
            [ch, b'=', _, ..] if ch.is_ascii_alphabetic() => {}
            _ => return Err(Failure::malformed("extension must have the form x=value")),
        }
    }
    Ok(())
}

fn mandatory_extension() -> Failure {
    Failure::malformed("unsupported mandatory extension")
}

fn check_nonce(nonce: &str) -> Result<&str, Failure> {
    if nonce.is_empty() || nonce.len() > GS2_NONCE_MAX_BYTES {
        return Err(Failure::malformed("nonce is empty or too long"));
    }
    if nonce.bytes().any(|byte| !byte.is_ascii_graphic()) {
        return Err(Failure::malformed("invalid character in nonce"));
    }
    Ok(nonce)
}

/// Parses a `saslname` (RFC 5802 §5.1), decoding `=2C` to `,` and `=3D` to `=`. Any other use of `=` is an error.
fn parse_name(text: &str) -> Result<Cow<'_, str>, Failure> {
    const INVALID_NAME: &str = "name is empty, contains NUL or uses an escape other than =2C or =3D";
    if text.is_empty() || text.contains('\0') {
        return Err(Failure::malformed(INVALID_NAME));
    }
    let mut pieces = text.split('=');
    let first = pieces.next().unwrap_or_default();
    if first.len() == text.len() {
        return Ok(Cow::Borrowed(text));
    }
    let mut decoded = first.to_owned();
    for piece in pieces {
        let (character, rest) = match (piece.strip_prefix("2C"), piece.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err(Failure::malformed(INVALID_NAME)),
        };
        decoded.push(character);
        decoded.push_str(rest);
    }
    Ok(Cow::Owned(decoded))
}

/// Escapes a name; the inverse of [`parse_name`].
pub(super) fn escape_name(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_first(message: &str, expected: Option<(Gs2Flag<'_>, Option<&str>, &str, &str)>) {
        let actual = FirstMessage::parse(message);
        let actual = actual.as_ref().ok();
        let actual = actual.map(|first| (first.flag, first.authzid.as_deref(), &*first.username, first.nonce));
        assert_eq!(actual, expected, "{message:?}");
    }

    #[test]
    fn parses_valid_first_messages() {
        use Gs2Flag::{Bound, NotOffered, Unsupported};
        check_first("n,,n=user,r=abc", Some((Unsupported, None, "user", "abc")));
        check_first("y,,n=user,r=abc", Some((NotOffered, None, "user", "abc")));
        check_first(
            "p=tls-exporter,,n=user,r=abc",
            Some((Bound("tls-exporter"), None, "user", "abc")),
        );
        check_first(
            "n,a=romeo@x,n=user,r=a=b",
            Some((Unsupported, Some("romeo@x"), "user", "a=b")),
        );
        check_first("n,,n=a=2Cb=3Dc=3D2C,r=~", Some((Unsupported, None, "a,b=c=2C", "~")));
        check_first("n,,n=user,r=abc,x=1,Y=\u{fc}", Some((Unsupported, None, "user", "abc")));
        check_first(
            "n,,n=j\u{fc}rgen,r=abc",
            Some((Unsupported, None, "j\u{fc}rgen", "abc")),
        );
    }

    #[test]
    fn rejects_malformed_first_messages() {
        let long_nonce = format!("n,,n=user,r={}", "x".repeat(GS2_NONCE_MAX_BYTES + 1));
        for message in [
            "",
            "n",
            "n,",
            "n,,",
            ",,n=user,r=abc",
            "N,,n=user,r=abc",
            "p,,n=user,r=abc",
            "p=,,n=user,r=abc",
            "n,romeo,n=user,r=abc",
            "n,a=,n=user,r=abc",
            "n,,user,r=abc",
            "n,,n=,r=abc",
            "n,,r=abc,n=user",
            "n,,n=user",
            "n,,n=user,",
            "n,,n=user,r=",
            "n,,n=user,r=a b",
            "n,,n=user,r=\u{fc}",
            "n,,n=user,r=a,b",
            "n,,n=user,r=a,",
            "n,,n=user,r=a,x=",
            "n,,n=user,r=a,1=x",
            "n,,n=user,r=a,m=x",
            "n,,m=x,n=user,r=a",
            "n,,n=user,m=x,r=a",
            "n,,n=us=er,r=a",
            "n,,n=us=2cer,r=a",
            "n,,n=user=,r=a",
            "n,,n=us\0er,r=a",
            &long_nonce,
        ] {
            check_first(message, None);
        }
    }

    fn check_final(message: &str, expected: Option<(&str, &str, &str, &str)>) {
        let actual = FinalMessage::parse(message).ok();
        let actual = actual.map(|parsed| (parsed.binding, parsed.nonce, parsed.proof, parsed.without_proof));
        assert_eq!(actual, expected, "{message:?}");
    }

    #[test]
    fn final_message_requires_binding_nonce_and_trailing_proof() {
        check_final("c=biws,r=abc,p=AA==", Some(("biws", "abc", "AA==", "c=biws,r=abc")));
        check_final("c=biws,r=abc,x=y,p=", Some(("biws", "abc", "", "c=biws,r=abc,x=y")));
        for message in [
            "",
            "c=biws,r=abc",
            "r=abc,c=biws,p=AA==",
            "c=biws,p=AA==",
            "c=biws,r=abc,p=AA==,x=y",
            "c=biws,r=abc,m=x,p=AA==",
            "c=biws,r=abc,,p=AA==",
            "p=AA==",
        ] {
            check_final(message, None);
        }
    }

    #[test]
    fn name_escaping_round_trips() {
        for text in ["user", "a,b", "a=b", "=2C", ",,=="] {
            assert_eq!(parse_name(&escape_name(text)).as_deref(), Ok(text));
        }
    }
}
