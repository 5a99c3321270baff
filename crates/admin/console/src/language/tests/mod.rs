//! Tests for translation, and lints for the translatable strings in the source code.

mod sources;
mod untranslated;

use i18n::text;

use super::*;

#[test]
fn interpolates_placeholders() {
    assert_eq!(interpolate("{1} of {0}", &[&"a", &2]), "2 of a");
    assert_eq!(interpolate("{0}{0}", &[&"a"]), "aa");
    assert_eq!(interpolate("none", &[&"a"]), "none");
    assert_eq!(interpolate("{7} is none, and {0", &[&"a"]), " is none, and a");
    assert_eq!(
        interpolate("{0}", &[&"{0}"]),
        "{0}",
        "values must not be interpolated again"
    );
}

#[test]
fn sentence_capitalizes_and_punctuates() {
    for (message, expected) in [
        ("the two passwords differ", "The two passwords differ."),
        ("höchstens 5, nicht mehr", "Höchstens 5, nicht mehr."),
        ("über 5: was nun?", "Über 5: was nun?"),
        ("Save again to confirm.", "Save again to confirm."),
        ("eve@new.test is not a domain", "eve@new.test is not a domain."),
        ("localhost is a host already", "localhost is a host already."),
        ("self-signed: clients ask", "Self-signed: clients ask."),
        ("0 is not a number", "0 is not a number."),
    ] {
        assert_eq!(sentence(message), expected);
    }
}

#[tokio::test]
async fn translation_uses_task_locale() {
    assert_eq!(
        (t("Accounts"), n("{0} session|{0} sessions", 1)),
        ("Accounts", "1 session".to_owned())
    );
    let german = Locale::new("de", "").scope(async {
        tokio::task::yield_now().await;
        (
            t("Accounts"),
            Label("Log in").to_string(),
            n("{0} session|{0} sessions", 2),
        )
    });
    let expected = ("Konten", "Anmelden".to_owned(), "2 Sitzungen".to_owned());
    assert_eq!(german.await, expected);
    assert_eq!(t("Accounts"), "Accounts", "the locale must not outlive its scope");
    assert_eq!(t("Read##verb"), "Read");
}

#[tokio::test]
async fn chinese_handles_plurals_punctuation_and_fallback() {
    let chinese = Locale::new("zh-CN", "").scope(async {
        assert_eq!(n("{0} minute ago|{0} minutes ago", 2), "2 分钟前");
        assert_eq!(["完成", "完成。"].map(sentence), ["完成。", "完成。"]);
        assert_eq!(t("Nobody has translated this##a note"), "Nobody has translated this");
        assert_eq!(n("{0} new word|{0} new words", 2), "2 new words");
    });
    chinese.await;
}

#[test]
fn apostrophes_are_converted_in_templates_but_not_values() {
    let message = text!("{who} has the server's key", who = "o'neill");
    assert_eq!(translate_message(message), "o'neill has the server’s key");
    assert_eq!(translate_label("The room's name"), "The room’s name");
}

#[tokio::test]
async fn nested_messages_are_translated() {
    let message = text!("a list of {what}", what = text!("IP addresses"));
    assert_eq!(translate_message(&message), "a list of IP addresses");
    let german = Locale::new("de", "").scope(async { translate_message(&message) });
    assert_eq!(german.await, "eine Liste (IP-Adressen)");
}
