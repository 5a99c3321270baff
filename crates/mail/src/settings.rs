//! Settings of outgoing mail.

use std::fmt;

use lettre::Address;
use setting::{Check, Choice, Properties, SHORT, StaticText};

/// Settings of outgoing mail.
#[derive(Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Name or IP address of the server for outgoing mail (SMTP). Empty: no mail is sent.
    #[property("mail.server", "Mail server", text = SHORT)]
    pub server: String,
    /// Port of the mail server. 0: the usual one, which is 465 with tls, 587 with starttls and 25 with none.
    #[property("mail.port", "Port of the mail server", range = 0..=65_535)]
    pub port: u16,
    /// Encryption of the connection to the mail server: tls from the start, or starttls. Choose none only for a mail
    /// server on this machine.
    #[property("mail.encryption", "Encryption of mail")]
    pub encryption: Encryption,
    /// User name for the login at the mail server. Empty: no login.
    #[property("mail.user", "User name at the mail server", text = LINE)]
    pub user: String,
    /// Password for the login at the mail server.
    #[property("mail.password", "Password at the mail server", text = LINE)]
    pub password: String,
    /// Mail address from which this server writes, such as chat@example.org.
    #[property("mail.sender", "Sender of mail", text = SENDER)]
    pub sender: String,
    /// Mail addresses that get new serious warnings, such as those of failed servers and backups.
    #[property("mail.warn", "Mail addresses for serious warnings", list = ADDRESSES)]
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
    pub(crate) fn port(self) -> u16 {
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
    allowed: StaticText("texts of one line, with up to 200 characters"),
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
