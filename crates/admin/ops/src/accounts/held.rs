//! An account's stranger policy and held messages.
//!
//! A *stranger* is a sender who is not one of the user's contacts. The policy determines whether a stranger's messages
//! are delivered, rejected or *held*, meaning set aside until the user or an administrator releases or discards them.

use protocol::{Child, Jid, Stanza, ns};
use storage::{AccountId, ServerClock, StrangerPolicy};

use super::account_audit_entry;
use crate::{
    Services,
    lookup::{FoundAccount, find_account},
    operation::prelude::*,
};

/// List the senders whose messages are held for an account. The REST API also returns the stranger policy.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowStrangers {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

/// An account's stranger policy and held messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Strangers {
    /// The account's own policy. Null if it inherits the host's.
    #[schema(value_type = Option<String>)]
    pub policy: Option<StrangerPolicy>,
    /// The host's policy.
    #[schema(value_type = String)]
    pub host_policy: StrangerPolicy,
    /// Senders of held messages, most recent first.
    pub senders: Vec<HeldSender>,
}

/// A sender of held messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldSender {
    /// Bare JID.
    pub jid: String,
    /// Number of held messages.
    pub messages: u64,
    /// When the most recent message arrived.
    pub last_at: Timestamp,
}

impl Operation for ShowStrangers {
    const NAME: &str = "stranger.list";
    const ROUTE: Route = Route::get("/accounts/{jid}/strangers");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Strangers;

    async fn run(self, cx: Call<'_>) -> Result<Strangers, OpsError> {
        HeldInbox::new(&cx, cx.account(&self.jid).await?).strangers().await
    }
}

impl Command for ShowStrangers {
    fn print(&self, held: &Strangers) -> Printout {
        Printout::table(&held.senders, ["SENDER", "MESSAGES", "LAST"], |sender| {
            [
                sender.jid.clone(),
                sender.messages.to_string(),
                format_timestamp(sender.last_at),
            ]
        })
    }
}

/// Set an account's policy for messages from strangers. The user can change it later.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetStrangerPolicy {
    /// Bare JID of the account.
    pub jid: String,
    /// New policy.
    pub body: PolicyName,
}

/// A policy for messages from strangers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StrangerPolicy)]
pub struct PolicyName {
    /// One of `deliver`, `hold`, `refuse`, `hold-remote` or `refuse-remote`. The last two still deliver messages from
    /// local senders. If null, an account inherits its host's policy and a host uses `deliver`.
    pub policy: Option<String>,
}

impl Operation for SetStrangerPolicy {
    const NAME: &str = "account.strangers";
    const ROUTE: Route = Route::put("/accounts/{jid}/strangers").body("StrangerPolicy");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid).after(self.body.policy.as_deref().unwrap_or("host default").to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let policy = self.body.parse()?;
        HeldInbox::new(&cx, cx.writable_account(&self.jid).await?)
            .set_policy(policy)
            .await
    }
}

impl PolicyName {
    /// Parses the policy name, if one was given.
    pub(crate) fn parse(&self) -> Result<Option<StrangerPolicy>, OpsError> {
        self.policy.as_deref().map(parse_stranger_policy).transpose()
    }
}

/// Parses a stranger policy name.
///
/// # Errors
/// Fails if the name is unknown.
pub fn parse_stranger_policy(name: &str) -> Result<StrangerPolicy, OpsError> {
    StrangerPolicy::parse(name).ok_or_else(|| {
        let names = StrangerPolicy::ALL.map(StrangerPolicy::as_str).join(", ");
        OpsError::InvalidInput(text!("the stranger policy must be one of: {names}"))
    })
}

/// Show the held messages from one sender. Requires the owner role and is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReadHeldMessages {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// JID of the sender.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub sender: String,
}

/// Held messages from one sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldMessages {
    /// Messages, oldest first.
    pub messages: Vec<HeldMessage>,
}

/// A held message with its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HeldMessage {
    /// When the message arrived.
    pub at: Timestamp,
    /// Message body, if any.
    pub body: Option<String>,
    /// Room JID, if the message is an invitation.
    pub room: Option<String>,
    /// The complete stanza.
    pub xml: String,
}

impl Operation for ReadHeldMessages {
    const NAME: &str = "account.held.read";
    const ROUTE: Route = Route::post("/accounts/{jid}/held/read");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = HeldMessages;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid).after(describe_selection(Some(&self.sender))))
    }

    async fn run(self, cx: Call<'_>) -> Result<HeldMessages, OpsError> {
        let messages = HeldInbox::new(&cx, cx.account(&self.jid).await?)
            .read(&self.sender)
            .await?;
        Ok(HeldMessages { messages })
    }
}

impl Command for ReadHeldMessages {
    const COMMAND: &str = "stranger.read";

    fn print(&self, held: &HeldMessages) -> Printout {
        Printout::table(&held.messages, ["TIME", "TEXT"], |message| {
            let invitation = message.room.as_ref().map(|room| format!("invitation to {room}"));
            [
                format_timestamp(message.at),
                or_dash(invitation.or(message.body.clone())),
            ]
        })
    }
}

/// Selects an account's held messages from one sender or from all senders.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct HeldSelection {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// JID of the sender. In the REST API, omit it to select all senders.
    #[arg(required_unless_present = "all", value_name = "ACCOUNT|DOMAIN")]
    pub sender: Option<String>,
    /// Select messages from all senders.
    #[serde(skip)]
    #[arg(long, conflicts_with = "sender")]
    all: bool,
}

impl HeldSelection {
    /// Selects the messages held for `jid` from `sender`, or from all senders if it is `None`.
    #[must_use]
    pub fn new(jid: &str, sender: Option<&str>) -> Self {
        Self {
            jid: jid.to_owned(),
            sender: sender.map(str::to_owned),
            all: sender.is_none(),
        }
    }

    fn audit_entry(&self) -> Entry {
        account_audit_entry(&self.jid).after(describe_selection(self.sender.as_deref()))
    }
}

/// Deliver held messages with their original timestamps.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseHeldMessages {
    /// Messages to deliver.
    #[serde(flatten)]
    #[command(flatten)]
    pub messages: HeldSelection,
}

/// Result of releasing messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleasedMessages {
    /// Number of messages delivered or added to the offline queue.
    pub delivered: u64,
    /// Number of messages that could not be delivered and remain held.
    #[serde(rename = "kept")]
    pub still_held: u64,
}

impl Operation for ReleaseHeldMessages {
    const NAME: &str = "account.held.release";
    const ROUTE: Route = Route::post("/accounts/{jid}/held/release");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ReleasedMessages;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(self.messages.audit_entry())
    }

    async fn run(self, cx: Call<'_>) -> Result<ReleasedMessages, OpsError> {
        let held = HeldInbox::new(&cx, cx.writable_account(&self.messages.jid).await?);
        held.release(self.messages.sender.as_deref()).await
    }
}

impl Command for ReleaseHeldMessages {
    const COMMAND: &str = "stranger.release";

    fn print(&self, released: &ReleasedMessages) -> Printout {
        let delivered = counted(released.delivered, "message", "messages");
        format!("delivered {delivered}; could not deliver {}", released.still_held).into()
    }
}

/// Delete held messages without notifying their senders.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DiscardHeldMessages {
    /// Messages to delete.
    #[serde(flatten)]
    #[command(flatten)]
    pub messages: HeldSelection,
}

/// Result of discarding messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiscardedMessages {
    /// Number of deleted messages.
    pub discarded: u64,
}

impl Operation for DiscardHeldMessages {
    const NAME: &str = "account.held.discard";
    const ROUTE: Route = Route::delete("/accounts/{jid}/held");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = DiscardedMessages;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(self.messages.audit_entry())
    }

    async fn run(self, cx: Call<'_>) -> Result<DiscardedMessages, OpsError> {
        let held = HeldInbox::new(&cx, cx.writable_account(&self.messages.jid).await?);
        let discarded = held.discard(self.messages.sender.as_deref()).await?;
        Ok(DiscardedMessages { discarded })
    }
}

impl Command for DiscardHeldMessages {
    const COMMAND: &str = "stranger.discard";

    fn print(&self, result: &DiscardedMessages) -> Printout {
        format!("deleted {}", counted(result.discarded, "message", "messages")).into()
    }
}

fn describe_selection(sender: Option<&str>) -> String {
    format!("messages from {}", sender.unwrap_or("all senders"))
}

/// A handle to one account's held messages, which can be obtained only after an authorization check.
///
/// Methods that take an optional `sender` JID act on all senders if it is `None`.
pub struct HeldInbox<'a> {
    services: &'a Services,
    jid: Jid,
    id: AccountId,
}

impl<'a> HeldInbox<'a> {
    /// Permission required for [`HeldInbox::for_actor`].
    pub const PERMISSION: Permission = Permission::AnyAccount;

    fn new(services: &'a Services, FoundAccount { jid, account }: FoundAccount) -> Self {
        Self {
            services,
            jid,
            id: account.id,
        }
    }

    /// Returns a handle to the actor's own held messages. Actions taken through it are not audited.
    ///
    /// # Errors
    /// Fails if the actor is not an account, or on a database error.
    pub async fn for_actor(services: &'a Services, user: &Actor) -> Result<Self, OpsError> {
        let Actor::Account { jid, .. } = user else {
            return Err(user.permission_denied(text!("the server")));
        };
        let account = find_account(&services.storage, jid).await?;
        let account = account.ok_or_else(|| OpsError::AccountNotFound(jid.clone()))?;
        let jid = jid.clone();
        Ok(Self::new(services, FoundAccount { jid, account }))
    }

    /// Returns the stranger policy and the senders of held messages.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn strangers(&self) -> Result<Strangers, OpsError> {
        let storage = &self.services.storage;
        let hosts = storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.domain == self.jid.domain());
        let senders = storage.held_messages().senders(self.id).await?.into_iter();
        let senders = senders.map(|sender| HeldSender {
            jid: sender.peer,
            messages: sender.messages,
            last_at: sender.last_at,
        });
        Ok(Strangers {
            policy: storage.stranger_policies().for_account(self.id).await?,
            host_policy: host.map_or_default(|host| host.strangers),
            senders: senders.collect(),
        })
    }

    /// Sets the stranger policy on all nodes. Messages that are already held remain held.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn set_policy(&self, policy: Option<StrangerPolicy>) -> Result<(), OpsError> {
        let policies = self.services.storage.stranger_policies();
        policies.set_for_account(self.id, policy).await?;
        self.services.sessions.profile_changed(&self.jid);
        Ok(())
    }

    /// Returns the messages from one sender, oldest first.
    ///
    /// # Errors
    /// Fails if there are no held messages from `sender`, or on a database error.
    #[crate::boxed]
    pub async fn read(&self, sender: &str) -> Result<Vec<HeldMessage>, OpsError> {
        let peer = self.resolve_sender(Some(sender)).await?.unwrap_or_default();
        let messages = self.services.storage.held_messages().read(self.id, &peer).await?;
        Ok(messages
            .iter()
            .map(|message| HeldMessage::from_stored(message, self.services.storage.clock()))
            .collect())
    }

    /// Delivers held messages.
    ///
    /// # Errors
    /// Fails if there are no held messages from `sender`, if the server is not running, or on a database error.
    #[crate::boxed]
    pub async fn release(&self, sender: Option<&str>) -> Result<ReleasedMessages, OpsError> {
        let peer = self.resolve_sender(sender).await?;
        let released = self.services.sessions.release_held(&self.jid, self.id, peer.as_deref());
        let antispam::ReleaseCounts { delivered, still_held } = released.await?;
        Ok(ReleasedMessages { delivered, still_held })
    }

    /// Deletes held messages without notifying their senders. Returns the number deleted.
    ///
    /// # Errors
    /// Fails if there are no held messages from `sender`, or on a database error.
    #[crate::boxed]
    pub async fn discard(&self, sender: Option<&str>) -> Result<u64, OpsError> {
        let peer = self.resolve_sender(sender).await?;
        Ok(self
            .services
            .storage
            .held_messages()
            .discard(self.id, peer.as_deref())
            .await?)
    }

    /// Resolves `sender` to the bare JID under which its messages are stored.
    async fn resolve_sender(&self, sender: Option<&str>) -> Result<Option<String>, OpsError> {
        let Some(sender) = sender else { return Ok(None) };
        let jid = sender.trim().parse::<Jid>().ok();
        let mut senders = self
            .services
            .storage
            .held_messages()
            .senders(self.id)
            .await?
            .into_iter();
        let entry = senders.find(|held| Some(held.peer.as_str()) == jid.as_ref().map(Jid::bare_str));
        let entry = entry.ok_or_else(|| OpsError::InvalidInput(text!("there are no held messages from {sender}")))?;
        Ok(Some(entry.peer))
    }
}

impl HeldMessage {
    fn from_stored(message: &storage::HeldMessage, clock: &ServerClock) -> Self {
        let stanza = Stanza::parse(&message.stanza).ok();
        let find = |name: &str, ns: &str| stanza.as_ref()?.find(name, ns);
        let direct = find("x", ns::CONFERENCE).and_then(|x| x.attr("jid"));
        let mediated = find("x", ns::MUC_USER).filter(|x| x.to_element().find("invite", ns::MUC_USER).is_some());
        let mediated = mediated.and_then(|_| stanza.as_ref()?.from.as_ref());
        Self {
            at: clock.id_to_time(message.id),
            body: find("body", ns::CLIENT).map(Child::text),
            room: direct.or(mediated.map(Jid::to_string)),
            xml: String::from_utf8_lossy(&message.stanza).into_owned(),
        }
    }
}
