//! Random tokens for logins in browsers, and for the API.

use std::fmt;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};

/// A token of 256 random bits. It gives access without a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Token([u8; 32]);

impl Token {
    /// Generates a random token.
    #[must_use]
    pub fn generate() -> Self {
        Self(base::random::bytes())
    }

    /// Parses a token from a cookie or header; none if the text is not a token.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        Some(Self(bytes.try_into().ok()?))
    }

    /// Token as text, for the cookie or for its owner only.
    #[must_use]
    pub fn reveal(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    /// CSRF token for the forms of this login. The login token cannot be computed from it.
    #[must_use]
    pub fn csrf(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.derived(b"csrf"))
    }

    /// Signature of a text for this login. Only somebody who has the login token can compute it.
    #[must_use]
    pub fn sign(&self, text: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.derived(format!("text {text}").as_bytes()))
    }

    /// Hash for the database.
    pub fn hash(&self) -> [u8; 32] {
        self.derived(b"session")
    }

    /// Hash for the database, for API tokens.
    pub(crate) fn api_hash(&self) -> [u8; 32] {
        self.derived(b"api")
    }

    /// Hash for the database, for API tokens with scopes. Servers that know no scopes do not find such a token.
    pub(crate) fn scoped_hash(&self) -> [u8; 32] {
        self.derived(b"scoped")
    }

    /// Hash for the database, for webhooks of rooms.
    pub(crate) fn webhook_hash(&self) -> [u8; 32] {
        self.derived(b"room webhook")
    }

    /// Hash for the database, for logins at the page for users.
    pub fn user_hash(&self) -> [u8; 32] {
        self.derived(b"user")
    }

    /// Hash for the database, for links that confirm a recovery address.
    pub fn confirmation_hash(&self) -> [u8; 32] {
        self.derived(b"recovery address")
    }

    /// Hash for the database, for tickets that open the chat page.
    pub fn ticket_hash(&self) -> [u8; 32] {
        self.derived(b"chat ticket")
    }

    /// Secret from which the chat page's password is made. The login token cannot be computed from it.
    pub fn chat_key(&self) -> [u8; 32] {
        self.derived(b"chat")
    }

    fn derived(&self, purpose: &[u8]) -> [u8; 32] {
        let mut hash = Sha256::new();
        hash.update(purpose);
        hash.update(self.0);
        hash.finalize().into()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(••••••)")
    }
}

#[cfg(test)]
mod tests {
    use super::Token;

    #[test]
    fn token_is_parsed_from_its_text_and_invalid_texts_are_refused() {
        let token = Token::generate();
        assert_eq!(Token::read(&token.reveal()).as_ref(), Some(&token));
        assert_ne!(Token::generate(), token);
        for text in [
            "",
            "x",
            &token.reveal()[1..],
            &format!("{}A", token.reveal()),
            &"ä".repeat(43),
        ] {
            assert_eq!(Token::read(text), None, "{text}");
        }
    }

    #[test]
    fn derived_values_differ_by_purpose_and_hide_the_token() {
        let token = Token::generate();
        assert_ne!(token.csrf(), token.reveal());
        assert_ne!(token.derived(b"csrf"), token.hash());
        assert_eq!(token.csrf(), token.csrf());
        assert_eq!(token.sign("a"), token.sign("a"));
        assert_ne!(token.sign("a"), token.sign("b"));
        assert_ne!(token.sign("a"), Token::generate().sign("a"));
        assert!(!format!("{token:?}").contains(&token.reveal()));
    }
}
