//! An account's policy for strangers, and the messages that it holds.

use protocol::{Child, Jid, Stanza, ns};
use router::Released;
use storage::{AccountId, HeldMessage, HeldSender, StrangerPolicy};
use text::text;

use super::{Accounts, Found};
use crate::{Actor, OpsError, audit::AuditAction, lookup::find_account};

/// Policy and held messages of an account, without their contents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeldInfo {
    /// The account's own policy; none: it has that of its host.
    pub policy: Option<StrangerPolicy>,
    /// Policy of its host.
    pub host_policy: StrangerPolicy,
    /// Senders of the held messages, the latest first.
    pub senders: Vec<HeldSender>,
}

/// A held message with its content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldContent {
    /// Time of arrival, in microseconds since 1970.
    pub at: i64,
    /// Body; none if there is none.
    pub body: Option<String>,
    /// The room to which it invites, if it is an invitation.
    pub room: Option<String>,
    /// Complete stanza.
    pub xml: String,
}

/// The held messages of one account, for somebody whose permission has been checked. In its functions, `sender` is an
/// address; none stands for all senders.
pub struct Held<'a> {
    accounts: &'a Accounts,
    jid: Jid,
    id: AccountId,
}

impl Accounts {
    /// The held messages of the actor's own account. What users do with them is not in the audit log.
    ///
    /// # Errors
    /// If the actor is no account, or the database fails.
    pub async fn own_held(&self, user: &Actor) -> Result<Held<'_>, OpsError> {
        let Actor::Account { jid, .. } = user else {
            return Err(user.denied(text!("the server")));
        };
        let account = find_account(&self.storage, jid).await?;
        let (jid, account) = (jid.clone(), account.ok_or_else(|| OpsError::NoAccount(jid.clone()))?);
        Ok(self.held_of(Found { jid, account }))
    }

    /// Returns the policy of an account, and the senders of its held messages.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn held(&self, actor: &Actor, address: &str) -> Result<HeldInfo, OpsError> {
        self.held_of(self.found(actor, address).await?).info().await
    }

    /// Returns the held messages of one sender. Only owners may read them, and the audit log records it.
    ///
    /// # Errors
    /// If the actor is not an owner, or as [`Held::read`].
    #[crate::boxed]
    pub async fn read_held(&self, actor: &Actor, address: &str, sender: &str) -> Result<Vec<HeldContent>, OpsError> {
        let work = async {
            actor.require_owner()?;
            self.held_of(self.found(actor, address).await?).read(sender).await
        };
        let action = action("account.held.read", address, Some(sender));
        self.audit.record(actor, action, work).await
    }

    /// Delivers the held messages of one sender, or of all.
    ///
    /// # Errors
    /// If the actor may not change the account, or as [`Held::release`].
    #[crate::boxed]
    pub async fn release_held(&self, actor: &Actor, address: &str, sender: Option<&str>) -> Result<Released, OpsError> {
        let change = |found: Found| async move { self.held_of(found).release(sender).await };
        let action = action("account.held.release", address, sender);
        self.change(actor, action, change).await
    }

    /// Deletes the held messages of one sender, or of all. Returns their number.
    ///
    /// # Errors
    /// If the actor may not change the account, or as [`Held::discard`].
    #[crate::boxed]
    pub async fn discard_held(&self, actor: &Actor, address: &str, sender: Option<&str>) -> Result<u64, OpsError> {
        let change = |found: Found| async move { self.held_of(found).discard(sender).await };
        let action = action("account.held.discard", address, sender);
        self.change(actor, action, change).await
    }

    /// Sets the policy of an account; none: it has that of its host.
    ///
    /// # Errors
    /// If there is no such account, or the actor may not change it.
    #[crate::boxed]
    pub async fn set_stranger_policy(
        &self,
        actor: &Actor,
        address: &str,
        policy: Option<StrangerPolicy>,
    ) -> Result<(), OpsError> {
        let change = |found: Found| async move { self.held_of(found).set_policy(policy).await };
        let action = AuditAction {
            after: Some(policy.map_or("as the host", StrangerPolicy::as_str).to_owned()),
            ..AuditAction::new("account.strangers", address)
        };
        self.change(actor, action, change).await
    }

    fn held_of(&self, Found { jid, account }: Found) -> Held<'_> {
        Held {
            accounts: self,
            jid,
            id: account.id,
        }
    }
}

impl Held<'_> {
    /// Returns the policy, and the senders of the messages.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn info(&self) -> Result<HeldInfo, OpsError> {
        let storage = &self.accounts.storage;
        let hosts = storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.domain == self.jid.domain());
        Ok(HeldInfo {
            policy: storage.stranger_policies().of_account(self.id).await?,
            host_policy: host.map(|host| host.strangers).unwrap_or_default(),
            senders: storage.held().senders(self.id).await?,
        })
    }

    /// Sets the policy, on all nodes. Messages that are held stay so.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn set_policy(&self, policy: Option<StrangerPolicy>) -> Result<(), OpsError> {
        let policies = self.accounts.storage.stranger_policies();
        policies.set_for_account(self.id, policy).await?;
        self.accounts.live.profile_changed(&self.jid);
        Ok(())
    }

    /// Returns the messages of one sender, the oldest first.
    ///
    /// # Errors
    /// If no message of the sender is held, or the database fails.
    #[crate::boxed]
    pub async fn read(&self, sender: &str) -> Result<Vec<HeldContent>, OpsError> {
        let peer = self.peer(Some(sender)).await?.unwrap_or_default();
        let messages = self.accounts.storage.held().read(self.id, &peer).await?;
        Ok(messages.iter().map(HeldContent::of).collect())
    }

    /// Delivers messages.
    ///
    /// # Errors
    /// If no message of the sender is held, no server runs, or the database fails.
    #[crate::boxed]
    pub async fn release(&self, sender: Option<&str>) -> Result<Released, OpsError> {
        let peer = self.peer(sender).await?;
        let live = &self.accounts.live;
        live.release_held(&self.jid, self.id, peer.as_deref()).await
    }

    /// Deletes messages, and returns their number. Their senders are not told.
    ///
    /// # Errors
    /// If no message of the sender is held, or the database fails.
    #[crate::boxed]
    pub async fn discard(&self, sender: Option<&str>) -> Result<u64, OpsError> {
        let peer = self.peer(sender).await?;
        Ok(self.accounts.storage.held().discard(self.id, peer.as_deref()).await?)
    }

    /// The address of a sender as it is stored.
    async fn peer(&self, sender: Option<&str>) -> Result<Option<String>, OpsError> {
        let Some(sender) = sender else { return Ok(None) };
        let jid = sender.trim().parse::<Jid>().ok();
        let mut senders = self.accounts.storage.held().senders(self.id).await?.into_iter();
        let found = senders.find(|held| Some(held.peer.as_str()) == jid.as_ref().map(Jid::bare_str));
        let found = found.ok_or_else(|| OpsError::Field(text!("no message of {sender} is held")))?;
        Ok(Some(found.peer))
    }
}

impl HeldContent {
    fn of(message: &HeldMessage) -> Self {
        let stanza = Stanza::parse(&message.stanza).ok();
        let find = |name: &str, ns: &str| stanza.as_ref()?.find(name, ns);
        let direct = find("x", ns::CONFERENCE).and_then(|x| x.attr("jid"));
        let mediated = find("x", ns::MUC_USER).filter(|x| x.to_element().find("invite", ns::MUC_USER).is_some());
        let mediated = mediated.and_then(|_| stanza.as_ref()?.from.as_ref());
        Self {
            at: message.id.timestamp(),
            body: find("body", ns::CLIENT).map(Child::text),
            room: direct.or(mediated.map(Jid::to_string)),
            xml: String::from_utf8_lossy(&message.stanza).into_owned(),
        }
    }
}

/// Parses the name of a policy.
///
/// # Errors
/// If there is no such policy.
pub fn parse_stranger_policy(name: &str) -> Result<StrangerPolicy, OpsError> {
    StrangerPolicy::parse(name).ok_or_else(|| {
        let names = StrangerPolicy::ALL.map(StrangerPolicy::as_str).join(", ");
        OpsError::Field(text!("the policy for strangers must be one of these: {names}"))
    })
}

fn action<'a>(act: &'static str, address: &'a str, sender: Option<&str>) -> AuditAction<'a> {
    AuditAction {
        after: Some(format!("messages of {}", sender.unwrap_or("all senders"))),
        ..AuditAction::new(act, address)
    }
}
