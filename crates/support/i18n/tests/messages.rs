//! Message rendering, translation and serialization.

#![allow(clippy::unwrap_used)]

use std::borrow::Cow;

use i18n::{StaticText, Text, Translatable, counted, quoted, text};

/// An error that contains another message.
enum SampleError {
    Empty,
    Unusable(Text),
}

impl Translatable for SampleError {
    fn text(&self) -> Text {
        match self {
            Self::Empty => text!("it is empty"),
            Self::Unusable(reason) => text!("it cannot be used: {reason}"),
        }
    }
}

i18n::impl_display!(SampleError);

const FIXED: Text = text!("a fixed text");

fn german(template: &str) -> Option<Cow<'static, str>> {
    let translation = match template {
        "there is no account {account}" => "es gibt kein Konto {account}",
        "{name} is not removed: {why}" => "{why}, also wird {name} nicht entfernt",
        "it is empty" => "es ist leer",
        "it cannot be used: {reason}" => "nicht brauchbar: {reason}",
        "a fixed text" => "ein fester Text",
        _ => return None,
    };
    Some(Cow::Borrowed(translation))
}

#[track_caller]
fn check(message: &Text, english: &str, expected: &str) {
    assert_eq!(message.to_string(), english);
    assert_eq!(message.translate(&german), expected);
}

#[test]
fn values_are_inserted_in_every_language() {
    let account = "alice@example.org".to_owned();
    let expected = (
        "there is no account alice@example.org",
        "es gibt kein Konto alice@example.org",
    );
    check(&text!("there is no account {account}"), expected.0, expected.1);
    check(
        &text!("there is no account {account}", account = &account),
        expected.0,
        expected.1,
    );
    check(&text!("{a} {b} {a}", a = 1, b = quoted("x")), "1 \"x\" 1", "1 \"x\" 1");
    check(&FIXED, "a fixed text", "ein fester Text");
    let braces = "{account}";
    check(
        &text!("there is no account {braces}"),
        "there is no account {account}",
        "there is no account {account}",
    );
}

#[test]
fn nested_messages_are_translated() {
    let name = "chat2";
    let why = &SampleError::Unusable(StaticText("a fixed text").into());
    check(
        &text!("{name} is not removed: {why}"),
        "chat2 is not removed: it cannot be used: a fixed text",
        "nicht brauchbar: ein fester Text, also wird chat2 nicht entfernt",
    );
    let why = StaticText("a fixed text");
    check(
        &text!("{name} is not removed: {why}"),
        "chat2 is not removed: a fixed text",
        "ein fester Text, also wird chat2 nicht entfernt",
    );
    check(
        &text!("{name} is not removed: {why}", why = SampleError::Empty),
        "chat2 is not removed: it is empty",
        "es ist leer, also wird chat2 nicht entfernt",
    );
}

#[test]
fn external_text_is_never_translated() {
    check(&Text::untranslated("it is empty"), "it is empty", "it is empty");
    check(&Text::untranslated("{text}"), "{text}", "{text}");
}

#[test]
fn postcard_preserves_template_and_json_renders_english() {
    let message = text!("it cannot be used: {reason}", reason = text!("it is empty"));
    let bytes = postcard::to_vec(&message).unwrap();
    assert_eq!(postcard::from_bytes::<Text>(&bytes).unwrap(), message);
    let json = serde_json::to_string(&message).unwrap();
    assert_eq!(json, "\"it cannot be used: it is empty\"");
    let read: Text = serde_json::from_str(&json).unwrap();
    check(
        &read,
        "it cannot be used: it is empty",
        "it cannot be used: it is empty",
    );
}

#[test]
fn static_text_supports_padding() {
    assert_eq!(format!("{:6}|", StaticText("port")), "port  |");
}

#[test]
fn counted_uses_singular_only_for_one() {
    let days = [0_u32, 1, 2].map(|number| counted(number, "day", "days"));
    assert_eq!(days, ["0 days", "1 day", "2 days"]);
}
