//! Contacts and blocked addresses of an account. Changes follow the same rules as those from the account's own clients,
//! and all its clients are notified.

use i18n::quoted;
use protocol::{Element, Jid, ns};
use storage::RosterItem;

use super::account_change;
use crate::{
    lookup::{FoundAccount, logged_address},
    operation::prelude::*,
};

/// List an account's contacts, including those from shared groups.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListContacts {
    /// Bare JID of the account.
    pub jid: String,
    /// Only entries with this text in their address or name, in upper or lower case.
    #[serde(default)]
    pub text: String,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of contacts, by address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContactPage {
    /// The contacts.
    pub contacts: Vec<Contact>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A contact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Contact {
    /// Bare JID.
    pub jid: String,
    /// The name that the user gave it. Empty: none.
    pub name: String,
    /// The user's own roster groups for this contact.
    pub groups: Vec<String>,
    /// Presence subscription (RFC 6121): `none`, `to`, `from` or `both`.
    #[schema(example = "both")]
    pub subscription: String,
    /// The user has asked for the contact's presence.
    pub is_asking: bool,
    /// The contact has asked for the user's presence; the user has not answered yet.
    pub is_asked: bool,
    /// Whether it is in the roster that the user's clients see.
    pub is_listed: bool,
    /// Shared groups that put the contact into the user's roster, by display name.
    pub shared_by: Vec<String>,
    /// Whether, through shared groups, the contact sees the user too.
    pub is_seen_by_groups: bool,
}

impl Operation for ListContacts {
    const NAME: &str = "account.contact.list";
    const ROUTE: Route = Route::get("/accounts/{jid}/roster");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = ContactPage;

    async fn run(self, cx: Call<'_>) -> Result<ContactPage, OpsError> {
        let (size, found) = (self.page.size()?, cx.account(&self.jid).await?);
        let (items, _) = cx.storage.roster().load(found.account.id).await?;
        let mut contacts: Vec<Contact> = items.into_iter().map(Contact::of).collect();
        for (jid, share) in cx.sessions.shared_contacts(&found.jid) {
            let position = contacts.iter().position(|contact| contact.jid == jid.as_str());
            let position = position.unwrap_or_else(|| {
                contacts.push(Contact::of(RosterItem {
                    jid: jid.to_string(),
                    ..RosterItem::default()
                }));
                contacts.len() - 1
            });
            let contact = &mut contacts[position];
            contact.is_listed = true;
            contact.shared_by = share.groups;
            contact.is_seen_by_groups = share.from;
        }
        contacts.sort_by(|one, other| one.jid.cmp(&other.jid));
        let text = self.text.to_lowercase();
        contacts.retain(|contact| {
            contact.jid > self.page.after
                && (contact.jid.to_lowercase().contains(&text) || contact.name.to_lowercase().contains(&text))
        });
        let next = cut_page(&mut contacts, size).map(|contact| contact.jid.clone());
        Ok(ContactPage { contacts, next })
    }
}

/// Count the contacts that a user has added. Those from shared groups do not count.
#[derive(Debug, Default)]
pub struct CountContacts {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for CountContacts {
    const NAME: &str = "account.contact.count";
    const NEEDS: Needs = Needs::Login;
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

/// Add a contact, or change its name and groups. Subscriptions stay as they are.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetContact {
    /// Bare JID of the account.
    pub jid: String,
    /// Bare JID of the contact.
    pub contact: String,
    /// The name that the user gives it.
    #[serde(default)]
    pub name: String,
    /// The user's own roster groups for this contact.
    #[serde(default)]
    pub groups: Vec<String>,
}

impl Operation for SetContact {
    const NAME: &str = "account.contact.set";
    const ROUTE: Route = Route::put("/accounts/{jid}/roster/{contact}").body("ContactChange");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let (contact, groups) = (logged_address(&self.contact), self.groups.join(", "));
        Some(account_change(&self.jid).after(format!("{contact} as {:?} in {groups}", self.name)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        let groups = self
            .groups
            .iter()
            .map(|group| Element::new("group", ns::ROSTER).text(group));
        let item = Element::new("item", ns::ROSTER)
            .attr("jid", &self.contact)
            .attr("name", &self.name)
            .children_from(groups);
        found.send(cx, Element::new("query", ns::ROSTER).child(item)).await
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
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid).before(logged_address(&self.contact)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        let item = Element::new("item", ns::ROSTER)
            .attr("jid", &self.contact)
            .attr("subscription", "remove");
        found.send(cx, Element::new("query", ns::ROSTER).child(item)).await
    }
}

/// List the addresses that an account blocks.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListBlocked {
    /// Bare JID of the account.
    pub jid: String,
    /// Only addresses with this text, in upper or lower case.
    #[serde(default)]
    pub text: String,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of blocked addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockedPage {
    /// JIDs or domains.
    pub blocked: Vec<String>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

impl Operation for ListBlocked {
    const NAME: &str = "account.blocked";
    const ROUTE: Route = Route::get("/accounts/{jid}/blocked");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = BlockedPage;

    async fn run(self, cx: Call<'_>) -> Result<BlockedPage, OpsError> {
        let (size, found) = (self.page.size()?, cx.account(&self.jid).await?);
        let mut blocked = cx.storage.blocking().list(found.account.id).await?;
        let text = self.text.to_lowercase();
        blocked.sort();
        blocked.retain(|jid| *jid > self.page.after && jid.to_lowercase().contains(&text));
        let next = cut_page(&mut blocked, size).cloned();
        Ok(BlockedPage { blocked, next })
    }
}

/// Block an address for an account.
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
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid).after(logged_address(&self.address)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        found
            .send(cx, block_list("block", parse_blocked(&self.address)?.as_str()))
            .await
    }
}

/// Unblock an address.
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
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid).before(logged_address(&self.address)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        let listed = match parse_blocked(&self.address) {
            Ok(jid) => jid.to_string(),
            // The present rules may refuse an address that has been on the list for long enough.
            Err(error) => {
                let all = cx.storage.blocking().list(found.account.id).await?;
                all.into_iter().find(|listed| *listed == self.address).ok_or(error)?
            }
        };
        found.send(cx, block_list("unblock", &listed)).await
    }
}

impl FoundAccount {
    /// Sends a request to the server in the name of the account, as its own client would.
    pub(crate) async fn send(&self, cx: Call<'_>, payload: Element) -> Result<(), OpsError> {
        cx.sessions.change(&self.jid, self.account.id, payload).await
    }
}

/// Payload of XEP-0191 for one address.
fn block_list(command: &str, blocked: &str) -> Element {
    let item = Element::new("item", ns::BLOCKING).attr("jid", blocked);
    Element::new(command, ns::BLOCKING).child(item)
}

fn parse_blocked(address: &str) -> Result<Jid, OpsError> {
    let jid = address.parse::<Jid>();
    jid.map_err(|error| OpsError::Refused(text!("{blocked} is not an address: {error}", blocked = quoted(address))))
}

impl Contact {
    fn of(item: RosterItem) -> Self {
        Self {
            jid: item.jid,
            name: item.name,
            groups: item.groups,
            subscription: item.subscription.name().to_owned(),
            is_asking: item.ask,
            is_asked: item.pending_in.is_some(),
            is_listed: item.listed,
            shared_by: Vec::new(),
            is_seen_by_groups: false,
        }
    }
}
