//! Encoding of SASL messages as XML character data (RFC 6120 §6.4): base64, with `=` for an empty initial response.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Failure, FailureCondition};

/// Decodes the content of `<auth/>`, `<response/>` or `<initial-response/>`. Returns `None` if the element is empty.
///
/// # Errors
/// Returns `incorrect-encoding` unless `text` is strict base64, with full padding and no whitespace (RFC 6120 §13.9.1).
pub fn decode(text: &str) -> Result<Option<Vec<u8>>, Failure> {
    match text {
        "" => Ok(None),
        "=" => Ok(Some(Vec::new())),
        _ => STANDARD
            .decode(text)
            .map(Some)
            .map_err(|_| Failure::new(FailureCondition::IncorrectEncoding, "invalid base64")),
    }
}

/// Encodes a challenge or response. An empty message yields an empty string.
#[must_use]
pub fn encode(message: &[u8]) -> String {
    STANDARD.encode(message)
}

/// Encodes an initial response. An empty message is encoded as `=` to distinguish it from an absent one.
#[must_use]
pub fn encode_initial(message: &[u8]) -> String {
    if message.is_empty() {
        "=".to_owned()
    } else {
        encode(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Result<Option<&[u8]>, FailureCondition>) {
        let actual = decode(text);
        assert_eq!(
            actual
                .as_ref()
                .map(Option::as_deref)
                .map_err(|failure| failure.condition),
            expected,
            "{text:?}"
        );
    }

    #[test]
    fn decodes_strict_base64_and_equals_sign_as_empty() {
        const BAD: Result<Option<&[u8]>, FailureCondition> = Err(FailureCondition::IncorrectEncoding);
        check("", Ok(None));
        check("=", Ok(Some(b"")));
        check("AGp1bGlldABwZW5jaWw=", Ok(Some(b"\0juliet\0pencil")));
        for text in [
            "==",
            "A",
            "AG",
            "AGp=1",
            "AGp1 bGll",
            " AGp1",
            "AGp1\n",
            "AGp1=",
            "A-_=",
            "QR==",
            "ü",
        ] {
            check(text, BAD);
        }
    }

    #[test]
    fn encoding_round_trips() {
        for message in [&b""[..], b"\0", b"\0\0", b"\xff\xfe\xfd"] {
            check(&encode_initial(message), Ok(Some(message)));
        }
    }
}
