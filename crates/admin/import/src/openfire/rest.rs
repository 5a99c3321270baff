//! XML handling for the Openfire-compatible REST API. It lives in this crate so that request bodies can be parsed with
//! the import's lenient XML parser.

use ops::prelude::*;
use protocol::{Element, ns};

use crate::xep0227::parse_leniently;

/// Replace an account's vCard, as its own client would.
#[derive(Debug)]
pub struct ReplaceVcard {
    /// Bare JID of the account.
    pub jid: String,
    /// The new vCard, or `None` to clear it.
    pub xml: Option<String>,
}

impl Operation for ReplaceVcard {
    const NAME: &str = "account.vcard.replace";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        let vcard = parse_leniently(self.xml.as_deref().unwrap_or("<vCard/>"), ns::VCARD).ok();
        let vcard = vcard.filter(|(vcard, _)| vcard.is("vCard", ns::VCARD));
        let (vcard, _) = vcard.ok_or_else(|| OpsError::InvalidInput(text!("this is not an XEP-0054 vCard")))?;
        cx.sessions
            .request_as_account(&target.jid, target.account.id, vcard)
            .await
    }
}

/// Parses a request body. Returns `None` if it is not well-formed XML.
#[must_use]
pub fn parse_xml(xml: &str) -> Option<Element> {
    parse_leniently(xml, "").ok().map(|(root, _)| root)
}
