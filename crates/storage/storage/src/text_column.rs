//! Stores translatable messages in text columns.

use i18n::{Text, TextTree};

/// Encodes a message so that [`decode_text`] restores its template and values.
#[must_use]
pub fn encode_text(text: &Text) -> String {
    serde_json::to_string(&TextTree::from(text)).expect("strings and arrays are valid JSON")
}

/// Decodes a stored message. Also accepts the plain English that 0.1.0 stored.
#[must_use]
pub fn decode_text(stored: &str) -> Text {
    serde_json::from_str::<TextTree>(stored).map_or_else(|_| Text::untranslated(stored), Text::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_plain_strings_stay_readable() {
        let text = i18n::text!("HTTP status {status}", status = 500).on_node("chat2");
        assert_eq!(text.to_string(), "HTTP status 500 (node chat2)");
        assert_eq!(decode_text(&encode_text(&text)), text);
        assert_eq!(decode_text("[::1] is down").to_string(), "[::1] is down");
    }
}
