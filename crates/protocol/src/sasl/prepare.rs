//! SASLprep (RFC 4013) for passwords.

use std::borrow::Cow;

use i18n::{Text, Translatable, text};

use crate::jid::stringprep::{Profile, prepare};

/// Maximum password length in bytes. RFC 8265 §4.1 sets no limit, but we need to bound the time and memory spent
/// hashing.
pub const PASSWORD_MAX_BYTES: usize = 1024;

/// The reason a password is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPassword {
    /// Empty, either before or after normalization.
    Empty,
    /// Longer than [`PASSWORD_MAX_BYTES`].
    TooLong,
    /// Contains a character that RFC 4013 prohibits, such as a control character.
    ProhibitedCharacter,
}

impl Translatable for InvalidPassword {
    fn text(&self) -> Text {
        match self {
            Self::Empty => text!("the password is empty"),
            Self::TooLong => text!("the password is longer than {max} bytes", max = PASSWORD_MAX_BYTES),
            Self::ProhibitedCharacter => {
                text!("the password contains an invalid character, such as a control character")
            }
        }
    }
}

i18n::impl_display!(InvalidPassword);

/// Normalizes a password so that it hashes the same way regardless of keyboard or client.
///
/// # Errors
/// Fails if the password is empty, is too long or contains prohibited characters.
pub fn saslprep(password: &str) -> Result<Cow<'_, str>, InvalidPassword> {
    if password.len() > PASSWORD_MAX_BYTES {
        return Err(InvalidPassword::TooLong);
    }
    let prepared = if password.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        Cow::Borrowed(password)
    } else {
        Cow::Owned(prepare(Profile::Saslprep, password).ok_or(InvalidPassword::ProhibitedCharacter)?)
    };
    match prepared.len() {
        0 => Err(InvalidPassword::Empty),
        1..=PASSWORD_MAX_BYTES => Ok(prepared),
        _ => Err(InvalidPassword::TooLong),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(password: &str, expected: Result<&str, InvalidPassword>) {
        assert_eq!(
            saslprep(password).as_deref(),
            expected.as_ref().map(|text| *text),
            "{password:?}"
        );
    }

    #[test]
    fn passwords_are_normalized_and_length_limited() {
        check("r0m30 myr0m30", Ok("r0m30 myr0m30"));
        check("I\u{ad}X", Ok("IX"));
        check("\u{1f511}", Ok("\u{1f511}"));
        check("", Err(InvalidPassword::Empty));
        check("\u{ad}", Err(InvalidPassword::Empty));
        check("a\nb", Err(InvalidPassword::ProhibitedCharacter));
        check(&"x".repeat(1025), Err(InvalidPassword::TooLong));
        // This three-byte character normalizes to 18 characters.
        check(&"\u{fdfa}".repeat(300), Err(InvalidPassword::TooLong));
    }
}
