//! Nickname validation and detection of confusable nicknames.

use std::{borrow::Borrow, cmp::Ordering, fmt, sync::Arc};

use protocol::{Condition, Jid, StanzaError};
use unicode_security::confusable_detection;

/// Maximum nickname length, so that a nickname cannot flood other occupants' screens.
const MAX_BYTES: usize = 200;

/// A nickname, normalized as a JID resourcepart. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Nickname {
    text: Arc<str>,
    /// Identical for visually confusable nicknames (UTS #39 §4).
    skeleton: Arc<str>,
}

impl Nickname {
    /// Creates a nickname from an already normalized string.
    pub(crate) fn new(text: &str) -> Self {
        let words: Vec<&str> = text.split_whitespace().collect();
        let skeleton: String = confusable_detection::skeleton(&words.join(" ").to_lowercase()).collect();
        Self {
            text: text.into(),
            skeleton: skeleton.into(),
        }
    }

    /// Validates and normalizes a user-supplied nickname.
    ///
    /// # Errors
    /// Returns `jid-malformed` if it is not a valid resourcepart, and `not-acceptable` if it is blank or too long.
    pub(crate) fn parse(text: &str, room: &Jid) -> Result<Self, StanzaError> {
        let occupant = room.with_resource(text);
        let occupant = occupant
            .map_err(|error| StanzaError::with_text(Condition::JidMalformed, format!("invalid nickname: {error}")))?;
        let text = occupant.resource().unwrap_or_default();
        if text.len() > MAX_BYTES || text.trim().is_empty() {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "the nickname is blank or too long",
            ));
        }
        Ok(Self::new(text))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns a key shared by all nicknames that are confusable with this one.
    pub(crate) fn skeleton(&self) -> &Arc<str> {
        &self.skeleton
    }

    /// Returns whether the nicknames are visually confusable. Two users in the same room may not have confusable
    /// nicknames.
    pub(crate) fn is_confusable_with(&self, other: &Self) -> bool {
        self.skeleton == other.skeleton
    }
}

impl PartialEq for Nickname {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Nickname {}

impl PartialOrd for Nickname {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Nickname {
    fn cmp(&self, other: &Self) -> Ordering {
        self.text.cmp(&other.text)
    }
}

impl Borrow<str> for Nickname {
    fn borrow(&self) -> &str {
        &self.text
    }
}

impl fmt::Debug for Nickname {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn confusable_nicknames_are_detected() {
        for (one, other, expected) in [
            ("alice", "Alice", true),
            ("alice", "аlice", true),
            ("bob", "bοb", true),
            ("old hag", "old  hag ", true),
            ("bob", "bob2", false),
            ("alice", "malice", false),
        ] {
            assert_eq!(
                Nickname::new(one).is_confusable_with(&Nickname::new(other)),
                expected,
                "{one} {other}"
            );
        }
    }

    #[test]
    fn invalid_nicknames_are_rejected() {
        let room: Jid = "coven@chat.shakespeare.lit".parse().unwrap();
        for (text, expected) in [
            ("third witch", Ok("third witch")),
            ("", Err(Condition::JidMalformed)),
            ("a\u{7}b", Err(Condition::JidMalformed)),
            ("a\u{202e}b", Err(Condition::JidMalformed)),
            ("a\u{200e}b", Err(Condition::JidMalformed)),
            ("a\u{200b}b", Ok("ab")),
        ] {
            let parsed = Nickname::parse(text, &room);
            let parsed = parsed.as_ref().map(Nickname::as_str).map_err(|error| error.condition);
            assert_eq!(parsed, expected, "{text:?}");
        }
        for text in [" ", "\u{2800}", &"x".repeat(MAX_BYTES + 1)] {
            let error = Nickname::parse(text, &room).unwrap_err();
            assert_eq!(error.condition, Condition::NotAcceptable, "{text}");
        }
    }
}
