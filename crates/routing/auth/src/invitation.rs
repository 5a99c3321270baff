//! Tokens of invitations. Whoever has the link with the token may create an account, add a contact or set a new
//! password, as the invitation says. The database has only their hashes.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::{Random, random};

/// Token of an invitation.
#[derive(Clone, PartialEq, Eq)]
pub struct InvitationToken(String);

impl InvitationToken {
    /// Length of a token in characters: 128 bits.
    pub const CHARS: usize = 32;

    /// Creates a token that nobody can guess. It has only letters and digits, because it is part of links (XEP-0401
    /// §5.1).
    #[must_use]
    pub fn generate(random: &dyn Random) -> Self {
        Self(format!("{:032x}", u128::from_be_bytes(random::bytes(random))))
    }

    /// Parses a token; `None` if no token looks like that.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        (text.len() == Self::CHARS && text.bytes().all(is_digit)).then(|| Self(text.to_owned()))
    }

    /// The token as text, for the link.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Hash for the database.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.0.as_bytes()).into()
    }
}

impl fmt::Debug for InvitationToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InvitationToken(••••••)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemRandom;

    #[test]
    fn only_texts_like_a_token_are_looked_up() {
        let token = InvitationToken::generate(&SystemRandom);
        assert_eq!(InvitationToken::parse(token.reveal()).as_ref(), Some(&token));
        assert_ne!(InvitationToken::generate(&SystemRandom), token);
        assert!(!format!("{token:?}").contains(token.reveal()));
        let upper = "A".repeat(InvitationToken::CHARS);
        for text in ["", "abc", &token.reveal()[1..], &format!("{}0", token.reveal()), &upper] {
            assert_eq!(InvitationToken::parse(text), None, "{text}");
        }
    }
}
