//! PLAIN (RFC 4616). The password is sent in the clear, so this mechanism requires TLS.

use std::fmt;

use super::Failure;

/// The client's message: `[authzid] NUL authcid NUL passwd`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    /// Authorization identity, or empty if the client did not request one.
    pub authzid: &'a str,
    /// Authentication identity (the username).
    pub authcid: &'a str,
    /// The password as sent, before normalization.
    pub password: &'a str,
}

impl<'a> Message<'a> {
    /// Parses the client's initial response.
    ///
    /// # Errors
    /// Returns `malformed-request` unless the message is valid UTF-8 with exactly two NULs and a non-empty username and
    /// password.
    pub fn parse(message: &'a [u8]) -> Result<Self, Failure> {
        let text = std::str::from_utf8(message).map_err(|_| Failure::malformed("message is not valid UTF-8"))?;
        let mut parts = text.split('\0');
        let (Some(authzid), Some(authcid), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(Failure::malformed("PLAIN message must contain exactly two NULs"));
        };
        if authcid.is_empty() || password.is_empty() {
            return Err(Failure::malformed("PLAIN requires a username and a password"));
        }
        Ok(Self {
            authzid,
            authcid,
            password,
        })
    }
}

impl fmt::Debug for Message<'_> {
    /// Omits the password to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("authzid", &self.authzid)
            .field("authcid", &self.authcid)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::super::FailureCondition;
    use super::*;

    fn check(message: &[u8], expected: Option<(&str, &str, &str)>) {
        let text = String::from_utf8_lossy(message).into_owned();
        match (Message::parse(message), expected) {
            (Ok(found), Some(expected)) => assert_eq!((found.authzid, found.authcid, found.password), expected),
            (Err(failure), None) => assert_eq!(failure.condition, FailureCondition::MalformedRequest),
            (found, expected) => panic!("{text:?}: expected {expected:?}, got {found:?}"),
        }
    }

    #[test]
    fn message_requires_two_nuls_username_and_password() {
        check(b"\0juliet\0r0m30", Some(("", "juliet", "r0m30")));
        check(
            b"juliet@example.org\0juliet\0r0m30",
            Some(("juliet@example.org", "juliet", "r0m30")),
        );
        check(
            "\0j\u{fc}rgen\0\u{1f511}".as_bytes(),
            Some(("", "j\u{fc}rgen", "\u{1f511}")),
        );
        for message in [
            &b""[..],
            b"\0",
            b"\0\0",
            b"juliet",
            b"juliet\0r0m30",
            b"\0\0r0m30",
            b"\0juliet\0",
            b"\0juliet\0r0m30\0",
            b"\0juliet\0r0\0m30",
            b"\0juliet\0\xff",
        ] {
            check(message, None);
        }
    }

    #[test]
    fn debug_output_omits_password() {
        let message = Message::parse(b"\0juliet\0r0m30").expect("message is well-formed");
        assert!(!format!("{message:?}").contains("r0m30"));
    }
}
