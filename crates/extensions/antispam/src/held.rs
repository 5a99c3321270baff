//! Quarantine for messages from strangers, that is, senders who are not the recipient's contacts.
//!
//! The `strangers` module decides which messages to hold. This module stores them, notifies the recipient that messages
//! are waiting, and delivers them once the recipient releases them or their sender becomes a contact.
//!
//! Quotas limit how much can be held for each recipient. Some limits apply per origin, which is the sender's account if
//! it is local and its registrable domain if it is remote.

use std::time::Duration;
use std::{collections::HashMap, sync::Arc};

use base::limits::{Bound, Budget, Limit, Unit};
use protocol::{Condition, Element, Jid, MessageType, Stanza, StanzaError, ns};
use router::{
    Account, Accounts, Core, Hosts, Router, RoutingState, Services, SessionTable, Tracer, TrustPolicy, Verdict,
    catch_panic, database_stanza_error, is_delivery_unknown, with_database_timeout,
};
use storage::{HELD_RETENTION_DAYS, HeldMessage, HeldMessageSource, HeldSender, Storage, StorageError, StrangerPolicy};

use crate::{NonexistentAccounts, SenderStats};

/// Minimum bytes charged per message, so that the quotas also bound the message count.
const MIN_COST: usize = 8 * 1024;
/// Per-recipient quotas in bytes, in the same order as [`storage::HeldMessages::usage`]: for one sender, for one
/// origin, for one class of strangers (all local or all remote), and for all strangers.
const QUOTAS: [usize; 4] = [20 * MIN_COST, 50 * MIN_COST, 375 * MIN_COST, 500 * MIN_COST];
/// The part of the local-stranger quota available to new accounts, in bytes. The rest is reserved for established
/// accounts.
const NEW_ACCOUNT_QUOTA: usize = 100 * MIN_COST;
/// Maximum number of concurrent writes. Writes from the same origin are serialized, which keeps its quota exact.
const MAX_WRITES: usize = 8;
/// Minimum interval between notices that remind a user of held messages.
const NOTICE_INTERVAL: Duration = Duration::from_hours(6);
/// Maximum number of JIDs listed in a notice.
const MAX_NOTICE_JIDS: usize = 5;
/// JIDs longer than this are omitted from a notice.
const MAX_NOTICE_JID_BYTES: usize = 100;

pub(crate) const QUOTA: Limit = Limit {
    name: "held_messages",
    subject: "Held messages per account; each counts as at least 8 KiB",
    unit: Unit::Bytes,
    bounds: &[
        ("all strangers", Bound::Fixed(QUOTAS[3])),
        ("all remote or all local strangers", Bound::Fixed(QUOTAS[2])),
        ("all new accounts", Bound::Fixed(NEW_ACCOUNT_QUOTA)),
        ("remote domain", Bound::Fixed(QUOTAS[1])),
        ("sender", Bound::Fixed(QUOTAS[0])),
    ],
    when_exceeded: "The message is rejected.",
};

pub(crate) const WRITE_LIMIT: Limit = Limit {
    name: "held_writes",
    subject: "Concurrent writes of held messages from strangers",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(MAX_WRITES)),
        ("account or remote domain", Bound::Fixed(1)),
    ],
    when_exceeded: "The message is delayed.",
};

/// Bytes charged for messages to a nonexistent account. The key is an index into `QUOTAS` and the sender, origin or
/// class being charged.
pub(crate) type Usage = HashMap<(usize, String), u64>;

/// Result of releasing held messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReleaseCounts {
    /// Number of messages delivered or queued for offline delivery.
    pub delivered: u64,
    /// Number of messages that could not be delivered and remain held.
    pub still_held: u64,
}

/// Holds messages from strangers until their recipient releases them.
pub struct Quarantine {
    storage: Storage,
    hosts: Arc<Hosts>,
    services: Arc<Services>,
    accounts: Arc<Accounts>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    tracer: Arc<Tracer>,
    senders: Arc<SenderStats>,
    /// Per-origin permits that keep a flood from monopolizing the database.
    writes: Budget<String>,
    missing_accounts: NonexistentAccounts<Usage>,
}

impl Quarantine {
    pub(crate) fn new(core: &Core, senders: &Arc<SenderStats>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            session_table: core.session_table.clone(),
            trust_policy: core.trust_policy.clone(),
            tracer: core.tracer.clone(),
            senders: senders.clone(),
            writes: Budget::new(&WRITE_LIMIT, MAX_WRITES, 1),
            missing_accounts: NonexistentAccounts::default(),
        }
    }

    /// Holds a stranger's message, returning once it has been written to the database.
    pub(crate) async fn hold(
        &self,
        router: &Arc<Router>,
        account: &Account,
        author: &Jid,
        message: &Stanza,
    ) -> Result<(), StanzaError> {
        let stored = self.store_held(account, author, message).await;
        stored.map_err(|error| database_stanza_error("holding a message", &error))??;
        self.tracer.trace(message, router::Step::Held);
        // The message is already stored, so a failed notice must not cause a bounce.
        log_failure(self.send_notice(router, account).await);
        Ok(())
    }

    /// Simulates the quotas for a nonexistent recipient to prevent account enumeration: the sender sees the same errors
    /// as from
    /// [`Self::hold`].
    pub(crate) fn hold_for_nonexistent_account(
        &self,
        to: &Jid,
        author: &Jid,
        message: &Stanza,
    ) -> Result<(), StanzaError> {
        let from = self.message_source(author);
        let (_, cost) = serialize_with_cost(message);
        let parties = [
            from.peer,
            from.origin,
            if from.is_remote { "remote" } else { "local" },
            "",
        ];
        let keys = [0, 1, 2, 3].map(|index| (index, parties[index].to_owned()));

        let mut quota_result = Ok(());
        self.missing_accounts.try_charge(to, author, |usage| {
            let used = keys.each_ref().map(|key| usage.get(key).copied().unwrap_or_default());
            quota_result = self.check_held_quotas(author, used, cost);
            if quota_result.is_ok() {
                for key in keys {
                    *usage.entry(key).or_default() += cost;
                }
            }
            quota_result.is_ok()
        });
        quota_result
    }

    /// Stores a held message. The inner error means that a quota is exhausted.
    async fn store_held(
        &self,
        account: &Account,
        author: &Jid,
        message: &Stanza,
    ) -> Result<Result<(), StanzaError>, StorageError> {
        let held = self.storage.held_messages();
        let id = self.storage.log().next_id();
        let from = self.message_source(author);
        let (stanza, cost) = serialize_with_cost(message);
        let usage = async {
            let permit = self.writes.acquire(from.origin.to_owned(), 1).await;
            Ok((permit, held.usage(account.id, &from).await?))
        };
        let (_permit, usage) = with_database_timeout(usage).await?;
        let quota_result = self.check_held_quotas(author, usage, cost);
        if quota_result.is_ok() {
            held.add(account.id, &from, &HeldMessage { id, stanza }, cost).await?;
        }
        Ok(quota_result)
    }

    fn message_source<'a>(&self, author: &'a Jid) -> HeldMessageSource<'a> {
        HeldMessageSource {
            peer: author.bare_str(),
            origin: self.trust_policy.origin(author),
            is_remote: !self.services.is_local(author.domain()),
        }
    }

    fn check_held_quotas(&self, author: &Jid, usage: [u64; 4], cost: u64) -> Result<(), StanzaError> {
        let [sender_quota, origin_quota, class_quota, total_quota] = QUOTAS;
        let class_quota = if self.accounts.is_new_account_sender(author) {
            NEW_ACCOUNT_QUOTA
        } else {
            class_quota
        };
        let is_full = |index: usize, quota: usize| usage[index] + cost > quota as u64;
        // Only exceeding the sender or origin quota counts as a violation by this sender. Other senders may have filled
        // the shared ones.
        if is_full(0, sender_quota) || is_full(1, origin_quota) {
            self.senders.record_violation(author, &QUOTA);
        } else if !is_full(2, class_quota) && !is_full(3, total_quota) {
            return Ok(());
        }
        QUOTA.count_rejection();
        let text = "the recipient holds messages from strangers for review and cannot accept any more";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    /// Delivers the held messages from the bare JID `peer`, or from all senders if `None`, stamped with their original
    /// arrival time.
    ///
    /// # Errors
    /// Fails if the database is unavailable. The messages then remain held, although some may already have been
    /// delivered.
    pub async fn release_held(
        &self,
        router: &Arc<Router>,
        account: &Account,
        peer: Option<&str>,
    ) -> Result<ReleaseCounts, StorageError> {
        let held = self.storage.held_messages();
        let log = self.storage.log();
        let release_id = log.next_id();
        let mut delivered = 0;
        let mut still_held = Vec::new();
        let messages = held.lock(account.id, peer, release_id).await?;
        for (index, message) in messages.iter().enumerate() {
            match self.deliver_held(router, message).await {
                Ok(()) => delivered += 1,
                // Each remaining message would time out as well.
                Err(error) if is_delivery_unknown(&error) => {
                    still_held.extend(messages[index..].iter().map(|message| message.id));
                    break;
                }
                Err(_) => still_held.push(message.id),
            }
        }
        log.flush().await?;
        held.finish_release(account.id, release_id, &still_held).await?;
        let still_held = still_held.len() as u64;
        Ok(ReleaseCounts { delivered, still_held })
    }

    async fn deliver_held(&self, router: &Arc<Router>, message: &HeldMessage) -> Result<(), StanzaError> {
        let Ok(stanza) = Stanza::parse(&message.stanza) else {
            tracing::error!(target: "router", id = %message.id, "held message is corrupt");
            return Err(Condition::InternalServerError.into());
        };
        self.tracer.trace(&stanza, router::Step::Released);
        let mut flow = RoutingState::new(stanza, None);
        flow.held_id = Some(message.id);
        // The recipient asked for this message, so mark it as already charged to exempt it from the offline quota for
        // strangers.
        flow.is_quota_charged = true;
        catch_panic(router.dispatch(&mut flow)).await
    }

    /// Routing stage that releases a stranger's held messages once the user makes that stranger a contact, for example
    /// by messaging them.
    pub fn release_for_contacts<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let (Some(sender), true) = (flow.sender_session, flow.may_add_contact) else {
            return Verdict::Continue;
        };
        Verdict::wait(async move {
            self.recheck_held(router, &sender.account).await;
            Ok(true)
        })
    }

    /// Releases messages from senders who have become contacts, and notifies the user of the rest if a notice is due.
    pub(crate) async fn recheck_held(&self, router: &Arc<Router>, account: &Account) {
        let review = async {
            let senders = with_database_timeout(self.storage.held_messages().senders(account.id)).await?;
            for sender in &senders {
                let jid = sender.peer.parse::<Jid>();
                if jid.is_ok_and(|jid| !self.trust_policy.trust(account, &jid).is_stranger()) {
                    self.release_held(router, account, Some(&sender.peer)).await?;
                }
            }
            match senders.is_empty() {
                true => Ok(()),
                false => self.send_notice(router, account).await,
            }
        };
        log_failure(review.await);
    }

    /// Notifies an online user of newly held messages, unless a notice was sent recently. The notice is a headline, so
    /// it is not archived and triggers no push notification.
    async fn send_notice(&self, router: &Arc<Router>, account: &Account) -> Result<(), StorageError> {
        let resources = self.session_table.resources(&account.jid);
        let is_online = resources.iter().any(|resource| resource.priority >= Some(0));
        let held = self.storage.held_messages();
        if is_online && held.claim_notification(account.id, NOTICE_INTERVAL).await? {
            let body = Element::new("body", ns::CLIENT).text(notice_text(&held.senders(account.id).await?));
            let message = Stanza::message(MessageType::Headline).from(account.jid.to_domain());
            Box::pin(router.route(message.to(account.jid.clone()).child(&body))).await;
        }
        Ok(())
    }

    /// Returns whether the account might have held messages. This saves a query for most accounts, which have no
    /// stranger policy of their own and whose host delivers all messages.
    pub(crate) fn may_have_held(&self, account: &Account) -> bool {
        let has_own_policy = account
            .loaded_profile()
            .is_some_and(|profile| profile.stranger_policy().is_some());
        !account.is_anonymous
            && (has_own_policy || self.hosts.stranger_policy(account.jid.domain()) != StrangerPolicy::Deliver)
    }
}

/// Serializes a message for storage and returns it with its quota cost in bytes.
fn serialize_with_cost(message: &Stanza) -> (Vec<u8>, u64) {
    let mut stanza = Vec::with_capacity(message.size());
    message.write_standalone(&mut stanza);
    let cost = stanza.len().max(MIN_COST) as u64;
    (stanza, cost)
}

/// Builds the notice text. It lists the senders so that users can reply even if their client lacks ad-hoc commands.
fn notice_text(senders: &[HeldSender]) -> String {
    let count: u64 = senders.iter().map(|sender| sender.messages).sum();
    let peers = senders.iter().map(|sender| sender.peer.as_str());
    let mut listed_jids: Vec<_> = peers
        .filter(|jid| jid.len() <= MAX_NOTICE_JID_BYTES)
        .take(MAX_NOTICE_JIDS)
        .collect();
    if listed_jids.len() < senders.len() {
        listed_jids.push("…");
    }
    format!(
        "Messages from strangers on hold for you: {count}, from {}. To receive them, write to the sender or add \
         them as a contact. To preview them, use the server's \"Held messages\" command. Held messages are deleted \
         after {HELD_RETENTION_DAYS} days.",
        listed_jids.join(", ")
    )
}

fn log_failure(result: Result<(), StorageError>) {
    if let Err(error) = result {
        tracing::warn!(target: "router", %error, "failed to check held messages; retrying at the user's next login");
        base::metrics::DATABASE_ERRORS.increment();
    }
}
