//! Account operations used only by the Openfire-compatible API.

use protocol::{Element, ns};
use storage::{BackendLink, ValueOwner};

use crate::{accounts::VcardFields, lookup::audit_jid, operation::prelude::*, rooms::validate_text};

/// Set an account's full name and email address. A `None` field is left unchanged.
#[derive(Debug)]
pub struct SetNameAndEmail {
    /// Bare JID of the account.
    pub jid: String,
    /// Full name, used in the vCard and in shared roster groups.
    pub name: Option<String>,
    /// Email address, used in the vCard.
    pub email: Option<String>,
}

impl Operation for SetNameAndEmail {
    const NAME: &str = "account.names";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.writable_account(&self.jid).await?;
        let [name, email] = [&self.name, &self.email].map(|text| text.as_deref().map(validate_text).transpose());
        let name = name?;
        let email = email?;
        let change = |old: VcardFields| VcardFields {
            full_name: name.unwrap_or(&old.full_name).to_owned(),
            email: email.unwrap_or(&old.email).to_owned(),
            ..old
        };
        found.change_vcard(&cx, change).await?;

        // Also update the name shown in shared roster groups, unless an authentication backend manages the account.
        let link = &found.account.link;
        if let Some(name) = name
            && link.backend.is_none()
        {
            let renamed_link = BackendLink {
                display_name: name.to_owned(),
                ..link.clone()
            };
            cx.storage
                .accounts()
                .compare_and_swap_link(found.account.id, link, &renamed_link, None)
                .await?;
            cx.sessions.notify_shared_rosters_changed().await;
        }
        Ok(())
    }
}

/// Read an account's vCard as XML.
#[derive(Debug)]
pub struct ReadVcard {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ReadVcard {
    const NAME: &str = "account.vcard.read";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Option<Element>;

    async fn run(self, cx: Call<'_>) -> Result<Option<Element>, OpsError> {
        let xml = cx.storage.vcards().get(cx.account(&self.jid).await?.account.id).await?;
        let card = xml.and_then(|xml| protocol::stream::tree::parse(&xml, "").ok());
        Ok(card.filter(|card| card.elements().next().is_some()))
    }
}

/// Add or update a roster item, including its subscription state. The contact's own roster is not changed.
#[derive(Debug)]
pub struct PutContact {
    /// Bare JID of the account.
    pub jid: String,
    /// JID of the contact.
    pub contact: String,
    /// Display name in the roster.
    pub name: String,
    /// Roster groups.
    pub groups: Vec<String>,
    /// `none`, `to`, `from` or `both`. `None` keeps the current state.
    pub subscription: Option<&'static str>,
}

impl Operation for PutContact {
    const NAME: &str = "account.contact.put";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = format!("{} {}", audit_jid(&self.contact), self.subscription.unwrap_or_default());
        Some(Entry::new(&self.jid).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.writable_account(&self.jid).await?;
        let mut item = Element::new("item", ns::ROSTER)
            .attr("jid", validate_text(&self.contact)?)
            .attr("name", validate_text(&self.name)?)
            .maybe_attr("subscription", self.subscription);
        for group in &self.groups {
            item = item.child(Element::new("group", ns::ROSTER).text(validate_text(group)?));
        }
        let query = Element::new("query", ns::ROSTER).child(item);
        cx.sessions
            .request_as_account(&found.jid, found.account.id, query)
            .await
    }
}

/// List the key-value pairs that API clients have stored on an account or a host.
#[derive(Debug)]
pub struct ListValues {
    /// Bare JID of the account, or the domain of the host.
    pub owner: String,
}

impl Operation for ListValues {
    const NAME: &str = "value.list";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<(String, String)>;

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        let owner = match self.owner.contains('@') {
            true => ValueOwner::Account(cx.account(&self.owner).await?.account.id),
            false => ValueOwner::Host(cx.host(&self.owner).await?),
        };
        Ok(cx.storage.hosts().values(owner).await?)
    }
}

/// List the key-value pairs stored on all of a host's accounts, as `[localpart, key, value]`.
#[derive(Debug)]
pub struct ListAccountValues {
    /// Domain of the host.
    pub host: String,
}

impl Operation for ListAccountValues {
    const NAME: &str = "value.list.accounts";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<[String; 3]>;

    async fn run(self, cx: Call<'_>) -> Result<Self::Output, OpsError> {
        Ok(cx.storage.hosts().account_values(cx.host(&self.host).await?).await?)
    }
}

/// Set or delete key-value pairs on an account or a host.
#[derive(Debug)]
pub struct SetValues {
    /// Bare JID of the account, or the domain of the host.
    pub owner: String,
    /// Keys and their new values. `None` deletes the key.
    pub changes: Vec<(String, Option<String>)>,
}

impl Operation for SetValues {
    const NAME: &str = "value.set";
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let names: Vec<_> = self.changes.iter().map(|(name, _)| name.as_str()).collect();
        Some(Entry::new(&self.owner).after(names.join(", ")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let owner = match self.owner.contains('@') {
            true => ValueOwner::Account(cx.writable_account(&self.owner).await?.account.id),
            false => ValueOwner::Host(cx.host(&self.owner).await?),
        };
        let changes: Vec<_> = self
            .changes
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        Ok(cx.storage.hosts().set_values(owner, &changes).await?)
    }
}
