//! Navigation between the pages of one account.

use ops::{
    OpsError,
    accounts::{Account, ShowAccount},
};

use super::account::path;
use crate::{language::Label, page_request::PageRequest};

/// Data for the navigation.
pub(crate) struct AccountNav {
    /// Bare JID.
    pub(crate) jid: String,
    /// Path of the account's main page.
    pub(crate) path: String,
    /// Suffix of the current page's path.
    pub(crate) here: &'static str,
}

/// Pages of an account: suffix of the path, and label.
const PAGES: [(&str, Label); 8] = [
    ("", Label("Account")),
    ("/contacts", Label("Contacts")),
    ("/blocked", Label("Blocked")),
    ("/offline", Label("Offline messages")),
    ("/held", Label("Held messages")),
    ("/archive", Label("Archive")),
    ("/vcard", Label("vCard")),
    ("/published", Label("Published data")),
];

impl AccountNav {
    /// Navigation for this account.
    pub(crate) fn of(account: &Account, here: &'static str) -> Self {
        Self {
            path: path(&account.jid),
            jid: account.jid.clone(),
            here,
        }
    }

    /// Finds the account in the request's path.
    pub(crate) async fn find(request: &PageRequest, here: &'static str) -> Result<Self, OpsError> {
        let jid = request.param("address").to_owned();
        Ok(Self::of(&request.call(ShowAccount { jid }).await?, here))
    }

    /// The account's host.
    pub(crate) fn host(&self) -> &str {
        self.jid.rsplit('@').next().unwrap_or_default()
    }

    /// Path of the current page.
    pub(crate) fn url(&self) -> String {
        format!("{}{}", self.path, self.here)
    }

    /// Links to all pages: path, label, and whether it is the current page.
    pub(crate) fn links(&self) -> Vec<(String, Label, bool)> {
        let link = |(end, name): (&'static str, Label)| (format!("{}{end}", self.path), name, end == self.here);
        PAGES.into_iter().map(link).collect()
    }
}
