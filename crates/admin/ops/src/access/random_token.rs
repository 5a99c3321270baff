//! Random bearer tokens for browser logins and the API.
//!
//! The database stores only a hash of each token. Every hash or other derived value includes a label for its purpose
//! (domain separation), so a token issued for one purpose cannot be used for another.

use std::fmt;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};

/// A 256-bit random bearer token.
#[derive(Clone, PartialEq, Eq)]
pub struct Token([u8; 32]);

impl Token {
    /// Generates a random token.
    #[must_use]
    pub fn generate() -> Self {
        Self(base::random::bytes())
    }

    /// Parses a token from a cookie or header value. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        Some(Self(bytes.try_into().ok()?))
    }

    /// Encodes the token. The result is secret: only put it in a cookie or show it to the token's owner.
    #[must_use]
    pub fn reveal(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Derives the CSRF token for this login's forms. It does not reveal the login token.
    #[must_use]
    pub fn csrf(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.derive(b"csrf"))
    }

    /// Signs `text` for this login. Computing the signature requires the login token.
    #[must_use]
    pub fn sign(&self, text: &str) -> String {
        URL_SAFE_NO_PAD.encode(self.derive(format!("text {text}").as_bytes()))
    }

    /// Returns the hash under which a console login is stored.
    pub fn hash(&self) -> [u8; 32] {
        self.derive(b"session")
    }

    /// Returns the hash under which an unscoped API token is stored.
    pub(crate) fn api_hash(&self) -> [u8; 32] {
        self.derive(b"api")
    }

    /// Returns the hash under which a scoped API token is stored.
    ///
    /// It differs from `api_hash` so that an older node, which does not know about scopes, cannot find the token and
    /// treat it as unrestricted.
    pub(crate) fn scoped_hash(&self) -> [u8; 32] {
        self.derive(b"scoped")
    }

    /// Returns the hash under which a room webhook token is stored.
    pub(crate) fn webhook_hash(&self) -> [u8; 32] {
        self.derive(b"room webhook")
    }

    /// Returns the hash under which an account portal login is stored.
    pub fn portal_hash(&self) -> [u8; 32] {
        self.derive(b"user")
    }

    /// Returns the hash under which a recovery email confirmation link is stored.
    pub fn confirmation_hash(&self) -> [u8; 32] {
        self.derive(b"recovery address")
    }

    /// Returns the hash under which a web client ticket is stored.
    pub fn ticket_hash(&self) -> [u8; 32] {
        self.derive(b"chat ticket")
    }

    /// Derives the secret that the web client's password is generated from. It does not reveal the login token.
    pub fn web_client_key(&self) -> [u8; 32] {
        self.derive(b"chat")
    }

    fn derive(&self, purpose: &[u8]) -> [u8; 32] {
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
    fn token_round_trips_and_malformed_input_is_rejected() {
        let token = Token::generate();
        assert_eq!(Token::parse(&token.reveal()).as_ref(), Some(&token));
        assert_ne!(Token::generate(), token);
        for text in [
            "",
            "x",
            &token.reveal()[1..],
            &format!("{}A", token.reveal()),
            &"ä".repeat(43),
        ] {
            assert_eq!(Token::parse(text), None, "{text}");
        }
    }

    #[test]
    fn derived_values_differ_by_purpose_and_hide_token() {
        let token = Token::generate();
        assert_ne!(token.csrf(), token.reveal());
        assert_ne!(token.derive(b"csrf"), token.hash());
        assert_eq!(token.csrf(), token.csrf());
        assert_eq!(token.sign("a"), token.sign("a"));
        assert_ne!(token.sign("a"), token.sign("b"));
        assert_ne!(token.sign("a"), Token::generate().sign("a"));
        assert!(!format!("{token:?}").contains(&token.reveal()));
    }
}
