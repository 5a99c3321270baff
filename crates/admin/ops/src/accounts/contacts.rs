//! An account's roster and personal blocklist.
//!
//! Changes are processed as if they came from one of the account's clients: the same rules apply, and all its clients
//! are notified.

use i18n::quoted;
use protocol::{Element, Jid, ns};
use storage::RosterItem;

use super::account_audit_entry;
use crate::{
    lookup::{FoundAccount, audit_jid},
    operation::prelude::*,
};

/// List an account's contacts, including those from shared groups.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListContacts {
    /// Bare JID of the account.
    pub jid: String,
    /// Only contacts whose JID or name contains this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of contacts, sorted by JID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContactPage {
    /// Contacts on this page.
    pub contacts: Vec<Contact>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A roster entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Contact {
    /// Bare JID.
    pub jid: String,
    /// The user's name for the contact. May be empty.
    pub name: String,
    /// The user's own roster groups for this contact.
    pub groups: Vec<String>,
    /// Presence subscription (RFC 6121): `none`, `to`, `from` or `both`.
    #[schema(example = "both")]
    pub subscription: String,
    /// Whether the user has a pending subscription request to the contact.
    #[serde(rename = "is_asking")]
    pub is_pending_out: bool,
    /// Whether the contact has a pending subscription request to the user.
    #[serde(rename = "is_asked")]
    pub is_pending_in: bool,
    /// Whether the contact appears in the roster sent to the user's clients.
    pub is_listed: bool,
    /// Display names of the shared groups that add the contact to the user's roster.
    pub shared_by: Vec<String>,
    /// Whether shared groups also make the user visible to the contact.
    #[serde(rename = "is_seen_by_groups")]
    pub sees_user_via_groups: bool,
}

impl Operation for ListContacts {
    const NAME: &str = "account.contact.list";
    const ROUTE: Route = Route::get("/accounts/{jid}/roster");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = ContactPage;

    async fn run(self, cx: Call<'_>) -> Result<ContactPage, OpsError> {
        let size = self.page.size()?;
        let target = cx.account(&self.jid).await?;
        let (items, _) = cx.storage.roster().load(target.account.id).await?;
        let mut contacts: Vec<Contact> = items.into_iter().map(Contact::from_item).collect();
        for (jid, share) in cx.sessions.shared_contacts(&target.jid) {
            let position = contacts.iter().position(|contact| contact.jid == jid.as_str());
            let position = position.unwrap_or_else(|| {
                contacts.push(Contact::from_item(RosterItem {
                    jid: jid.to_string(),
                    ..RosterItem::default()
                }));
                contacts.len() - 1
            });
            let contact = &mut contacts[position];
            contact.is_listed = true;
            contact.shared_by = share.groups;
            contact.sees_user_via_groups = share.from;
        }

        contacts.sort_by(|one, other| one.jid.cmp(&other.jid));
        let text = self.text.to_lowercase();
        contacts.retain(|contact| {
            contact.jid > self.page.after
                && (contact.jid.to_lowercase().contains(&text) || contact.name.to_lowercase().contains(&text))
        });
        let next = truncate_page(&mut contacts, size).map(|contact| contact.jid.clone());
        Ok(ContactPage { contacts, next })
    }
}

/// Count the contacts that a user has added, excluding those from shared groups.
#[derive(Debug, Default)]
pub struct CountContacts {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for CountContacts {
    const NAME: &str = "account.contact.count";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = usize;

    async fn run(self, cx: Call<'_>) -> Result<usize, OpsError> {
        let (items, _) = cx
            .storage
            .roster()
            .load(cx.account(&self.jid).await?.account.id)
            .await?;
        Ok(items.iter().filter(|item| item.listed).count())
    }
}

/// Add a contact, or change its name and groups. Presence subscriptions are not affected.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetContact {
    /// Bare JID of the account.
    pub jid: String,
    /// Bare JID of the contact.
    pub contact: String,
    /// Display name for the contact.
    #[serde(default)]
    pub name: String,
    /// The user's own roster groups for this contact.
    #[serde(default)]
    pub groups: Vec<String>,
}

impl Operation for SetContact {
    const NAME: &str = "account.contact.set";
    const ROUTE: Route = Route::put("/accounts/{jid}/roster/{contact}").body("ContactChange");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let contact = audit_jid(&self.contact);
        let groups = self.groups.join(", ");
        Some(account_audit_entry(&self.jid).after(format!("{contact} as {:?} in {groups}", self.name)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        let groups = self
            .groups
            .iter()
            .map(|group| Element::new("group", ns::ROSTER).text(group));
        let item = Element::new("item", ns::ROSTER)
            .attr("jid", &self.contact)
            .attr("name", &self.name)
            .children_from(groups);
        target
            .send_request(cx, Element::new("query", ns::ROSTER).child(item))
            .await
    }
}

/// Remove a contact and its presence subscriptions.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct RemoveContact {
    /// Bare JID of the account.
    pub jid: String,
    /// Bare JID of the contact.
    pub contact: String,
}

impl Operation for RemoveContact {
    const NAME: &str = "account.contact.remove";
    const ROUTE: Route = Route::delete("/accounts/{jid}/roster/{contact}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).before(audit_jid(&self.contact)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        let item = Element::new("item", ns::ROSTER)
            .attr("jid", &self.contact)
            .attr("subscription", "remove");
        target
            .send_request(cx, Element::new("query", ns::ROSTER).child(item))
            .await
    }
}

/// List the JIDs that an account has blocked.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListBlocked {
    /// Bare JID of the account.
    pub jid: String,
    /// Only JIDs containing this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of blocked JIDs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockedPage {
    /// JIDs or domains.
    pub blocked: Vec<String>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

impl Operation for ListBlocked {
    const NAME: &str = "account.blocked";
    const ROUTE: Route = Route::get("/accounts/{jid}/blocked");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockedPage;

    async fn run(self, cx: Call<'_>) -> Result<BlockedPage, OpsError> {
        let size = self.page.size()?;
        let target = cx.account(&self.jid).await?;
        let mut blocked = cx.storage.blocking().list(target.account.id).await?;
        let text = self.text.to_lowercase();
        blocked.sort();
        blocked.retain(|jid| *jid > self.page.after && jid.to_lowercase().contains(&text));
        let next = truncate_page(&mut blocked, size).cloned();
        Ok(BlockedPage { blocked, next })
    }
}

/// Add a JID to an account's blocklist.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BlockForAccount {
    /// Bare JID of the account.
    pub jid: String,
    /// A JID or domain.
    pub address: String,
}

impl Operation for BlockForAccount {
    const NAME: &str = "account.block";
    const ROUTE: Route = Route::put("/accounts/{jid}/blocked/{address}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).after(audit_jid(&self.address)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        target
            .send_request(cx, blocking_payload("block", parse_blocked(&self.address)?.as_str()))
            .await
    }
}

/// Remove a JID from an account's blocklist.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct UnblockForAccount {
    /// Bare JID of the account.
    pub jid: String,
    /// A JID or domain.
    pub address: String,
}

impl Operation for UnblockForAccount {
    const NAME: &str = "account.unblock";
    const ROUTE: Route = Route::delete("/accounts/{jid}/blocked/{address}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).before(audit_jid(&self.address)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        let entry = match parse_blocked(&self.address) {
            Ok(jid) => jid.to_string(),
            // An old entry may be invalid under the current JID rules, so fall back to an exact match.
            Err(error) => {
                let all = cx.storage.blocking().list(target.account.id).await?;
                all.into_iter().find(|entry| *entry == self.address).ok_or(error)?
            }
        };
        target.send_request(cx, blocking_payload("unblock", &entry)).await
    }
}

impl FoundAccount {
    /// Sends a request on behalf of the account, as if it came from one of its clients.
    pub(crate) async fn send_request(&self, cx: Call<'_>, payload: Element) -> Result<(), OpsError> {
        cx.sessions
            .request_as_account(&self.jid, self.account.id, payload)
            .await
    }
}

/// Builds an XEP-0191 `block` or `unblock` payload for one JID.
fn blocking_payload(command: &str, blocked: &str) -> Element {
    let item = Element::new("item", ns::BLOCKING).attr("jid", blocked);
    Element::new(command, ns::BLOCKING).child(item)
}

fn parse_blocked(address: &str) -> Result<Jid, OpsError> {
    let jid = address.parse::<Jid>();
    jid.map_err(|error| {
        OpsError::Rejected(text!(
            "{blocked} is not a valid JID: {error}",
            blocked = quoted(address)
        ))
    })
}

impl Contact {
    fn from_item(item: RosterItem) -> Self {
        Self {
            jid: item.jid,
            name: item.name,
            groups: item.groups,
            subscription: item.subscription.name().to_owned(),
            is_pending_out: item.ask,
            is_pending_in: item.pending_in.is_some(),
            is_listed: item.listed,
            shared_by: Vec::new(),
            sees_user_via_groups: false,
        }
    }
}
