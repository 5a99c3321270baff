//! Usernames that cannot be self-registered.

use storage::skeleton;

use crate::{Authenticator, Settings};

/// Default for [`Settings::reserved_names`](crate::Settings::reserved_names): the RFC 2142 mailboxes, plus other
/// official-looking names.
pub(crate) const DEFAULT_RESERVED_NAMES: [&str; 34] = [
    "abuse",
    "admin",
    "administrator",
    "billing",
    "contact",
    "daemon",
    "ftp",
    "help",
    "helpdesk",
    "hostmaster",
    "info",
    "jabber",
    "mailer-daemon",
    "marketing",
    "moderator",
    "news",
    "no-reply",
    "noc",
    "noreply",
    "official",
    "operator",
    "postmaster",
    "root",
    "sales",
    "security",
    "server",
    "support",
    "sysadmin",
    "system",
    "usenet",
    "uucp",
    "webmaster",
    "www",
    "xmpp",
];

impl Authenticator {
    /// Returns `true` if `localpart` is a reserved name or a lookalike of one. Only administrators can assign such
    /// names.
    #[must_use]
    pub fn is_reserved_name(&self, localpart: &str) -> bool {
        self.settings().is_reserved_name(localpart)
    }
}

impl Settings {
    /// Returns whether a normalized localpart matches or is confusable with one of [`Self::reserved_names`] (UTS #39).
    #[must_use]
    pub fn is_reserved_name(&self, localpart: &str) -> bool {
        let candidate = skeleton(localpart);
        let mut reserved = self.reserved_names.iter();
        reserved.any(|name| skeleton(&name.to_lowercase()) == candidate)
    }
}
