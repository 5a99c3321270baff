//! Labels of the values of settings.

use crate::language::{Label, t};

/// Labels of choices: name of the setting, value, label.
const CHOICES: &[(&str, &str, Label)] = &[
    (
        "offline.policy",
        "store-or-bounce",
        Label("Store them, and return those over the limit"),
    ),
    ("offline.policy", "always", Label("Store them without a limit")),
    (
        "offline.policy",
        "store-or-drop",
        Label("Store them, and discard those over the limit"),
    ),
    ("offline.policy", "bounce", Label("Return them to the sender")),
    ("offline.policy", "drop", Label("Discard them")),
    ("push.message_text", "none", Label("No text")),
    ("push.message_text", "placeholder", Label("The words “New message”")),
    ("push.message_text", "full", Label("Text of the message")),
    ("vcard.audience", "contacts", Label("Only contacts")),
    ("vcard.audience", "everybody", Label("Everybody")),
    ("archive.default", "always", Label("All messages")),
    ("archive.default", "never", Label("No messages")),
    ("archive.default", "roster", Label("Messages of contacts")),
    ("trust.iq_senders", "contacts", Label("Contacts only")),
    (
        "trust.iq_senders",
        "usual",
        Label("Contacts, colleagues, and others who know its address"),
    ),
    ("trust.iq_senders", "everybody", Label("Everybody")),
    ("muc.creation", "everybody", Label("Everybody")),
    ("muc.creation", "local", Label("Users of this server")),
    ("muc.creation", "administrators", Label("Administrators of this server")),
    ("files.store", "auto", Label("Automatic")),
    ("files.store", "directory", Label("Folder")),
    ("files.store", "database", Label("Database")),
    ("files.store", "s3", Label("S3 server")),
    ("cluster.discovery", "database", Label("By the database")),
    ("cluster.discovery", "multicast", Label("By multicast")),
    ("cluster.discovery", "static", Label("By a list of addresses")),
    ("cluster.discovery", "dns", Label("By a DNS name")),
    ("mail.encryption", "tls", Label("TLS from the start")),
    ("mail.encryption", "starttls", Label("STARTTLS")),
    ("mail.encryption", "none", Label("No encryption")),
    ("console.second_factor", "optional", Label("Optional")),
    ("console.second_factor", "required", Label("Required")),
];

/// Label of a value. Values without a label are shown as they are.
pub(crate) fn choice(name: &str, value: &str) -> String {
    let found = CHOICES.iter().find(|(known, word, _)| *known == name && *word == value);
    match (found, value) {
        (Some((.., label)), _) => label.to_string(),
        (None, "true") => t("on").to_owned(),
        (None, "false") => t("off").to_owned(),
        (None, value) => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_have_labels() {
        assert_eq!(choice("offline.policy", "drop"), "Discard them");
        assert_eq!(choice("tls.oldest", "1.3"), "1.3");
        assert_eq!(choice("registration.enabled", "true"), "on");
    }
}
