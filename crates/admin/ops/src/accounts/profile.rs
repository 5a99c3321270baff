//! The profile data in an account's vCard: full name, email address and avatar.

use std::collections::{BTreeMap, HashMap};

use protocol::{Element, ns, stream::tree, xep::avatar::Avatar};
use storage::{AccountFilter, InitialVcard};

use super::{Account, list::VcardSummaries};
use crate::{MAX_PAGE_SIZE, operation::prelude::*};

/// Maximum length of a full name or email address, in bytes.
const MAX_NAME_BYTES: usize = 254;
/// Image media types that cannot contain scripts.
const SAFE_IMAGE_TYPES: [&str; 4] = ["image/png", "image/jpeg", "image/gif", "image/webp"];

/// Look up a batch of accounts for display, skipping unknown JIDs and hosts that the actor cannot access.
#[derive(Debug, Default)]
pub struct LookUpAccounts {
    /// Normalized bare or full JIDs. Any beyond the maximum page size (`MAX_PAGE_SIZE`) are ignored.
    pub jids: Vec<String>,
}

impl Operation for LookUpAccounts {
    const NAME: &str = "account.people";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    /// Accounts, keyed by bare JID.
    type Output = HashMap<String, Account>;

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        let mut by_host: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for jid in self.jids.iter().take(MAX_PAGE_SIZE as usize) {
            if let Some((name, domain)) = jid.split('/').next().and_then(|bare| bare.split_once('@')) {
                by_host.entry(domain).or_default().push(name.to_owned());
            }
        }

        let mut users = HashMap::new();
        for (domain, names) in by_host {
            let Some(host) = cx.storage.hosts().find(domain).await? else {
                continue;
            };
            if !cx.actor.can_access(domain) {
                continue;
            }
            let filter = AccountFilter {
                only_localparts: Some(names),
                ..AccountFilter::default()
            };
            let stored = cx.storage.accounts().list(host, &filter, MAX_PAGE_SIZE).await?;
            let vcard_summaries = VcardSummaries::read(cx, &stored).await?;
            let accounts = stored
                .iter()
                .map(|account| Account::from_stored(cx, domain, account, &vcard_summaries));
            users.extend(accounts.map(|account| (account.jid.clone(), account)));
        }
        Ok(users)
    }
}

/// Read the avatar from an account's vCard.
#[derive(Debug, Default)]
pub struct ShowAvatar {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ShowAvatar {
    const NAME: &str = "account.picture";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    /// Media type and image data. `None` if there is no avatar or its format could contain scripts.
    type Output = Option<(&'static str, Vec<u8>)>;

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        let xml = cx.storage.vcards().get(cx.account(&self.jid).await?.account.id).await?;
        let card = xml.and_then(|xml| tree::parse(&xml, "").ok());
        Ok(card.as_ref().and_then(Avatar::from_vcard).and_then(|avatar| {
            let media_type = SAFE_IMAGE_TYPES
                .into_iter()
                .find(|media_type| *media_type == avatar.media_type)?;
            Some((media_type, avatar.image))
        }))
    }
}

/// Validates the fields and builds an account's initial vCard. Returns `None` if both are empty.
pub(crate) fn initial_vcard(full_name: &str, email: &str) -> Result<Option<InitialVcard>, OpsError> {
    let full_name = full_name.trim();
    let email = email.trim();
    for (field, text) in [("full_name", full_name), ("email", email)] {
        if text.len() > MAX_NAME_BYTES
            || text.contains(|ch: char| ch.is_control() || matches!(ch, '\u{fffe}' | '\u{ffff}'))
        {
            let reason = text!(
                "names and email addresses must be a single line of at most {max} bytes",
                max = MAX_NAME_BYTES
            );
            return Err(OpsError::invalid(field, reason));
        }
    }
    let has_parts = email
        .split_once('@')
        .is_some_and(|(name, domain)| !name.is_empty() && !domain.is_empty());
    if !email.is_empty() && (!has_parts || email.contains(' ')) {
        return Err(OpsError::invalid(
            "email",
            text!("enter an email address such as alice@example.org"),
        ));
    }

    let element = |name: &str| Element::new(name, ns::VCARD);
    let parts = [
        (!full_name.is_empty()).then(|| element("FN").text(full_name)),
        (!email.is_empty()).then(|| element("EMAIL").child(element("USERID").text(email))),
    ];
    let parts: Vec<Element> = parts.into_iter().flatten().collect();
    Ok((!parts.is_empty()).then(|| InitialVcard {
        xml: element("vCard").children_from(parts).to_xml().into_bytes(),
        full_name: full_name.to_owned(),
        email: email.to_owned(),
    }))
}
