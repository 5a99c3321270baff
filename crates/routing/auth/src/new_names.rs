//! Names that new accounts cannot have.

use storage::skeleton;

use crate::{Authenticator, Settings};

/// Default of [`Settings::reserved_names`](crate::Settings::reserved_names): the mailboxes of RFC 2142, and others that
/// seem to belong to the server.
pub(crate) const RESERVED: [&str; 34] = [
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
    /// Returns `true` if people cannot choose this name for their new account, because it is reserved or looks like a
    /// reserved one. Administrators can.
    #[must_use]
    pub fn is_reserved_name(&self, localpart: &str) -> bool {
        self.settings().is_reserved_name(localpart)
    }
}

impl Settings {
    /// Whether a prepared localpart is one of [`Self::reserved_names`], or looks like one (UTS #39).
    #[must_use]
    pub fn is_reserved_name(&self, localpart: &str) -> bool {
        let wanted = skeleton(localpart);
        let mut reserved = self.reserved_names.iter();
        reserved.any(|name| skeleton(&name.to_lowercase()) == wanted)
    }
}
