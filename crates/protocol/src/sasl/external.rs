//! EXTERNAL (RFC 4422 appendix A). The client's message is an optional authorization identity.

use super::Failure;

/// Parses the authorization identity. `None` means it is to be derived from the certificate (XEP-0178 §2).
///
/// # Errors
/// Returns `malformed-request` if the message is not valid UTF-8 or contains NUL.
pub fn parse(message: &[u8]) -> Result<Option<&str>, Failure> {
    let text = std::str::from_utf8(message).map_err(|_| Failure::malformed("message is not valid UTF-8"))?;
    if text.contains('\0') {
        return Err(Failure::malformed("message contains NUL"));
    }
    Ok((!text.is_empty()).then_some(text))
}

#[cfg(test)]
mod tests {
    use super::super::FailureCondition;
    use super::*;

    #[test]
    fn parses_optional_authzid() {
        assert_eq!(parse(b""), Ok(None));
        assert_eq!(parse(b"juliet@example.org"), Ok(Some("juliet@example.org")));
        for message in [&b"\xff"[..], b"\0", b"juliet\0"] {
            let failure = parse(message).expect_err("invalid authzid should be rejected");
            assert_eq!(failure.condition, FailureCondition::MalformedRequest);
        }
    }
}
