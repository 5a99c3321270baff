//! Settings of outgoing mail.

use std::fmt;

use base::settings::{Check, Choice, Properties, SHORT, StaticText};
use lettre::Address;

/// Properties that decide who receives the password.
const SERVER_ADDRESS: &[&str] = &["mail.server", "mail.port"];

/// Settings of outgoing mail.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(LastingAccess, FullControl, Outbound)]
pub struct Settings {
    /// Name or IP address of the server for outgoing mail (SMTP). Empty: no mail is sent.
    #[property("mail.server", "Mail server", text = SHORT)]
    pub server: String,
    /// 0: uses the standard port, which is 465 for TLS, 587 for STARTTLS and 25 without encryption.
    #[property("mail.port", "Port of the mail server", range = 0..=65_535)]
    pub port: u16,
    /// Protects the connection to the mail server (tls or starttls). Turn encryption off (none) only if the mail server
    /// runs on this machine.
    #[property("mail.encryption", "Mail server encryption")]
    pub encryption: Encryption,
    /// Leave empty if the mail server requires no login.
    #[property("mail.user", "User name at the mail server", text = LINE)]
    pub user: String,
    /// Only needed if the mail server requires a login.
    #[property("mail.password", "Password at the mail server", text = LINE, sent_to = SERVER_ADDRESS)]
    pub password: String,
    /// The From address of mail that this server sends, such as chat@example.org.
    #[property("mail.sender", "Sender address", text = SENDER)]
    pub sender: String,
    /// These addresses are notified of each new serious warning, such as a failed server or backup.
    #[property("mail.warning_recipients", "Mail addresses for serious warnings", list = ADDRESSES)]
    #[effects(LastingAccess, Outbound)]
    pub warn: Vec<String>,
}

/// Encryption of the connection to the mail server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Encryption {
    /// TLS from the start (RFC 8314).
    #[default]
    Tls,
    /// STARTTLS. A server without it gets no mail.
    StartTls,
    /// No encryption.
    None,
}

impl Choice for Encryption {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Tls, "tls", StaticText("TLS from the start")),
        (Self::StartTls, "starttls", StaticText("STARTTLS")),
        (Self::None, "none", StaticText("No encryption")),
    ];
}

impl Encryption {
    /// The usual port.
    pub(super) fn port(self) -> u16 {
        match self {
            Self::Tls => 465,
            Self::StartTls => 587,
            Self::None => 25,
        }
    }
}

impl fmt::Debug for Settings {
    /// Leaves out the password: it must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("server", &self.server)
            .field("sender", &self.sender)
            .finish_non_exhaustive()
    }
}

/// Whether a text is a mail address.
#[must_use]
pub fn is_mail_address(text: &str) -> bool {
    text.parse::<Address>().is_ok()
}

const ADDRESSES: Check = Check {
    allowed: StaticText("mail addresses"),
    is_allowed: is_mail_address,
};
const LINE: Check = Check {
    allowed: StaticText("single lines of up to 200 characters"),
    is_allowed: |text| text.chars().count() <= 200 && !text.contains(char::is_control),
};
const SENDER: Check = Check {
    allowed: StaticText("mail addresses, or nothing"),
    is_allowed: |text| text.is_empty() || is_mail_address(text),
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mail_address_cannot_have_more_than_one_line_or_address() {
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
    fn the_password_is_not_printed() {
        let settings = Settings {
            password: "secret".to_owned(),
            ..Settings::default()
        };
        assert!(!format!("{settings:?}").contains("secret"));
    }
}
