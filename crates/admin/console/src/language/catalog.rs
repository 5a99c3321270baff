//! Parses the gettext catalogs in `/web/locales`.

use std::collections::HashMap;

use polib::{message::MessageView, po_file::parse_from_reader};

/// Parses a PO file, skipping fuzzy and untranslated entries. Keys use the source code notation described in the
/// `language` module.
pub(super) fn parse(file: &str) -> HashMap<String, String> {
    match parse_from_reader(file.as_bytes()) {
        Ok(catalog) => catalog
            .messages()
            .filter(|message| message.is_translated() && !message.is_fuzzy())
            .map(|message| (key(message), translation(message)))
            .collect(),
        Err(error) => {
            tracing::error!(%error, "failed to parse console translations");
            HashMap::new()
        }
    }
}

fn key(message: &dyn MessageView) -> String {
    let mut key = message.msgid().to_owned();
    if let Ok(plural) = message.msgid_plural() {
        key = format!("{key}|{plural}");
    }
    match message.msgctxt() {
        Some(note) => format!("{key}##{note}"),
        None => key,
    }
}

fn translation(message: &dyn MessageView) -> String {
    match message.msgstr_plural() {
        Ok(forms) => forms.join("|"),
        Err(_) => message.msgstr().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
msgid ""
msgstr ""
"Language: de\n"
"Plural-Forms: nplurals=2; plural=(n != 1);\n"

msgid "Accounts"
msgstr "Konten"

msgctxt "verb"
msgid "Read"
msgstr "Lesen"

msgid "{0} file"
msgid_plural "{0} files"
msgstr[0] "{0} Datei"
msgstr[1] "{0} Dateien"

#, fuzzy
msgid "Hosts"
msgstr "Host"

msgid "Rooms"
msgstr ""
"#;

    #[test]
    fn parses_contexts_and_plural_forms() {
        let mut read: Vec<_> = parse(FILE).into_iter().collect();
        read.sort();
        let expected = [
            ("Accounts", "Konten"),
            ("Read##verb", "Lesen"),
            ("{0} file|{0} files", "{0} Datei|{0} Dateien"),
        ];
        assert_eq!(
            read,
            expected.map(|(text, german)| (text.to_owned(), german.to_owned()))
        );
    }
}
