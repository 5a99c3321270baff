//! Tab navigation for an account's subpages.

use ops::{
    OpsError,
    accounts::{Account, ShowAccount},
};

use super::account::path;
use crate::{language::Label, page_request::PageRequest};

/// Template data for `account_nav.html`.
pub(crate) struct AccountNav {
    /// Bare JID.
    pub(crate) jid: String,
    /// Path of the account's main page.
    pub(crate) path: String,
    /// Path suffix of the current subpage, such as `/contacts`. Empty on the main page.
    pub(crate) subpage: &'static str,
}

/// Each subpage's path suffix and label.
const PAGES: [(&str, Label); 8] = [
    ("", Label("Account")),
    ("/contacts", Label("Contacts")),
    ("/blocked", Label("Blocked")),
    ("/offline", Label("Offline messages")),
    ("/held", Label("Held messages")),
    ("/archive", Label("Archive")),
    ("/vcard", Label("vCard")),
    ("/published", Label("PubSub")),
];

impl AccountNav {
    pub(crate) fn new(account: &Account, subpage: &'static str) -> Self {
        Self {
            path: path(&account.jid),
            jid: account.jid.clone(),
            subpage,
        }
    }

    /// Looks up the account named in the request path.
    pub(crate) async fn find(request: &PageRequest, subpage: &'static str) -> Result<Self, OpsError> {
        let jid = request.param("address").to_owned();
        Ok(Self::new(&request.call(ShowAccount { jid }).await?, subpage))
    }

    pub(crate) fn host(&self) -> &str {
        self.jid.rsplit('@').next().unwrap_or_default()
    }

    /// Returns the path of the current subpage.
    pub(crate) fn url(&self) -> String {
        format!("{}{}", self.path, self.subpage)
    }

    /// Returns `(path, label, is_current)` for each subpage.
    pub(crate) fn links(&self) -> Vec<(String, Label, bool)> {
        let link =
            |(suffix, name): (&'static str, Label)| (format!("{}{suffix}", self.path), name, suffix == self.subpage);
        PAGES.into_iter().map(link).collect()
    }
}
