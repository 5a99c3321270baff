//! Invitation tokens. Depending on the invitation, a token lets its bearer create an account, add a contact or set a
//! new password. Only token hashes are stored in the database.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::{Random, random};

/// The secret part of an invitation link.
#[derive(Clone, PartialEq, Eq)]
pub struct InvitationToken(String);

impl InvitationToken {
    /// Token length in hex digits (128 bits).
    pub const LEN: usize = 32;

    /// Generates an unguessable token. Tokens are alphanumeric because they are embedded in links (XEP-0401 §5.1).
    #[must_use]
    pub fn generate(random: &dyn Random) -> Self {
        Self(format!("{:032x}", u128::from_be_bytes(random::bytes(random))))
    }

    /// Parses a token, returning `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        (text.len() == Self::LEN && text.bytes().all(is_digit)).then(|| Self(text.to_owned()))
    }

    /// Returns the plaintext token for use in a link.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Returns the SHA-256 hash under which the token is stored.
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
    fn only_well_formed_tokens_parse() {
        let token = InvitationToken::generate(&SystemRandom);
        assert_eq!(InvitationToken::parse(token.reveal()).as_ref(), Some(&token));
        assert_ne!(InvitationToken::generate(&SystemRandom), token);
        assert!(!format!("{token:?}").contains(token.reveal()));
        let upper = "A".repeat(InvitationToken::LEN);
        for text in ["", "abc", &token.reveal()[1..], &format!("{}0", token.reveal()), &upper] {
            assert_eq!(InvitationToken::parse(text), None, "{text}");
        }
    }
}
