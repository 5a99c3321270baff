//! Outgoing email settings.

use std::fmt;

use base::settings::{Check, Choice, Properties, SHORT, StaticText};
use lettre::Address;

/// Properties that determine where the password is sent.
const SERVER_ADDRESS: &[&str] = &["mail.server", "mail.port"];

/// The `mail.*` properties.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
pub struct Settings {
    /// Hostname or IP address of the SMTP server. Leave empty to disable outgoing email.
    #[property("mail.server", "Mail server", text = SHORT)]
    pub server: String,
    /// Set to 0 to use the standard port: 465 for TLS, 587 for STARTTLS or 25 without encryption.
    #[property("mail.port", "Mail server port", range = 0..=65_535)]
    pub port: u16,
    /// Encrypts the connection to the mail server (tls or starttls). Disable encryption (none) only if the mail server
    /// runs on this machine.
    #[property("mail.encryption", "Mail server encryption")]
    pub encryption: Encryption,
    /// Leave empty if the mail server does not require authentication.
    #[property("mail.user", "Mail server username", text = LINE)]
    pub user: String,
    /// Only needed if the mail server requires authentication.
    #[property("mail.password", "Mail server password", text = LINE, sent_to = SERVER_ADDRESS)]
    pub password: String,
    /// The From address for outgoing email, such as chat@example.org.
    #[property("mail.sender", "Sender email address", text = SENDER)]
    pub sender: String,
    /// These email addresses are notified of each new serious warning, such as a failed node or backup.
    #[property("mail.warning_recipients", "Email recipients for serious warnings", list = ADDRESSES)]
    #[effects(PersistentAccess, Outbound)]
    pub warning_recipients: Vec<String>,
}

/// Encryption mode for the SMTP connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Encryption {
    /// Implicit TLS (RFC 8314).
    #[default]
    Tls,
    /// Mandatory STARTTLS, with no fallback to plaintext.
    StartTls,
    /// No encryption.
    None,
}

impl Choice for Encryption {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Tls, "tls", StaticText("Implicit TLS")),
        (Self::StartTls, "starttls", StaticText("STARTTLS")),
        (Self::None, "none", StaticText("No encryption")),
    ];
}

impl Encryption {
    pub(super) fn default_port(self) -> u16 {
        match self {
            Self::Tls => 465,
            Self::StartTls => 587,
            Self::None => 25,
        }
    }
}

impl fmt::Debug for Settings {
    /// Omits the password to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("server", &self.server)
            .field("sender", &self.sender)
            .finish_non_exhaustive()
    }
}

/// Returns whether `text` is a single valid email address.
#[must_use]
pub fn is_mail_address(text: &str) -> bool {
    text.parse::<Address>().is_ok()
}

const ADDRESSES: Check = Check {
    allowed: StaticText("email addresses"),
    is_allowed: is_mail_address,
};
const LINE: Check = Check {
    allowed: StaticText("a single line of up to 200 characters"),
    is_allowed: |text| text.chars().count() <= 200 && !text.contains(char::is_control),
};
const SENDER: Check = Check {
    allowed: StaticText("an email address or an empty string"),
    is_allowed: |text| text.is_empty() || is_mail_address(text),
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn email_address_rejects_lists_and_header_injection() {
        for (text, expected) in [
            ("juliet@example.org", true),
            ("juliet", false),
            ("juliet@example.org, romeo@example.org", false),
            ("", false),
            ("juliet@example.org\nBcc: romeo@example.org", false),
        ] {
            assert_eq!(is_mail_address(text), expected, "{text:?}");
        }
    }

    #[test]
    fn debug_output_omits_password() {
        let settings = Settings {
            password: "secret".to_owned(),
            ..Settings::default()
        };
        assert!(!format!("{settings:?}").contains("secret"));
    }
}
