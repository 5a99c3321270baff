//! Held messages of strangers: their quota, their release, and the notice for their recipient. `strangers` decides which
//! messages are held.

use std::time::Duration;
use std::{collections::HashMap, sync::Arc};

use base::limits::{Bound, Budget, Limit, Unit};
use protocol::{Condition, Element, Jid, MessageType, Stanza, StanzaError, ns};
use router::{
    Account, Accounts, Core, Flow, Hosts, Router, Services, SessionTable, Tracer, TrustPolicy, Verdict, catch_panic,
    unavailable, within_timeout,
};
use storage::{HELD_DAYS, HeldFrom, HeldMessage, HeldSender, Storage, StorageError, StrangerPolicy};

use crate::{MissingAccounts, Senders};

/// A message counts as this many bytes at least. That limits their number, too.
const COST_MIN: usize = 8 * 1024;
/// Quotas of one recipient in bytes, in the order of [`storage::HeldMessages::usage`].
const QUOTAS: [usize; 4] = [20 * COST_MIN, 50 * COST_MIN, 375 * COST_MIN, 500 * COST_MIN];
/// A young account finds room only while local strangers have less than this, in bytes. The rest is for other accounts.
const YOUNG_QUOTA: usize = 100 * COST_MIN;
/// Messages that are stored at the same time. One origin stores one after another, so its quota is exact.
const WRITES_MAX: usize = 8;
/// Minimum time between two notices, in microseconds: six hours.
const NOTICE_PAUSE: Duration = Duration::from_hours(6);
/// Maximum number of addresses in a notice, and the maximum length of one in bytes.
const NAMED_MAX: usize = 5;
const NAMED_BYTES_MAX: usize = 100;

pub(crate) const QUOTA: Limit = Limit {
    name: "held_messages",
    subject: "Held messages for one account; each counts as 8 KiB at least",
    unit: Unit::Bytes,
    bounds: &[
        ("all strangers", Bound::Fixed(QUOTAS[3])),
        ("all remote strangers, or all local ones", Bound::Fixed(QUOTAS[2])),
        ("all young accounts", Bound::Fixed(YOUNG_QUOTA)),
        ("remote domain", Bound::Fixed(QUOTAS[1])),
        ("sender", Bound::Fixed(QUOTAS[0])),
    ],
    excess: "The message is refused.",
};

pub(crate) const WRITES: Limit = Limit {
    name: "held_writes",
    subject: "Messages of strangers that are being put on hold",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(WRITES_MAX)),
        ("account or remote domain", Bound::Fixed(1)),
    ],
    excess: "The message waits.",
};

/// Cost of the messages for an account that does not exist, by the index of a quota and the party that it holds for.
pub(crate) type Usage = HashMap<(usize, String), u64>;

/// Result of releasing held messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Released {
    /// Number of messages that were delivered, or stored for the next client.
    pub delivered: u64,
    /// Number of messages that could not be delivered now. They are still held.
    pub kept: u64,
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
    senders: Arc<Senders>,
    /// Permits to use the database, by origin, so that a flood cannot monopolise it.
    writes: Budget<String>,
    for_nobody: MissingAccounts<Usage>,
}

impl Quarantine {
    pub(crate) fn new(core: &Core, senders: &Arc<Senders>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            session_table: core.session_table.clone(),
            trust_policy: core.trust_policy.clone(),
            tracer: core.tracer.clone(),
            senders: senders.clone(),
            writes: Budget::new(&WRITES, WRITES_MAX, 1),
            for_nobody: MissingAccounts::default(),
        }
    }

    /// Stores a message of a stranger. It is in the database when this returns.
    pub(crate) async fn hold(
        &self,
        router: &Arc<Router>,
        account: &Account,
        author: &Jid,
        message: &Stanza,
    ) -> Result<(), StanzaError> {
        let stored = self.store_held(account, author, message).await;
        stored.map_err(|error| unavailable("holding a message", &error))??;
        self.tracer.trace(message, router::Step::Held);
        // The message is stored, so its sender must not get an error now.
        log_failure(self.send_notice(router, account).await);
        Ok(())
    }

    /// Counts a message for an account that does not exist. Its sender gets the same errors as from [`Self::hold`].
    pub(crate) fn hold_for_nobody(&self, to: &Jid, author: &Jid, message: &Stanza) -> Result<(), StanzaError> {
        let (from, (_, cost)) = (self.held_from(author), stored_form(message));
        let parties = [
            from.peer,
            from.origin,
            if from.is_remote { "remote" } else { "local" },
            "",
        ];
        let keys = [0, 1, 2, 3].map(|index| (index, parties[index].to_owned()));
        let mut checked = Ok(());
        self.for_nobody.take(to, author, |usage| {
            let used = keys.each_ref().map(|key| usage.get(key).copied().unwrap_or_default());
            checked = self.check_held_quotas(author, used, cost);
            for key in keys.into_iter().filter(|_| checked.is_ok()) {
                *usage.entry(key).or_default() += cost;
            }
            checked.is_ok()
        });
        checked
    }

    /// The inner error says that a quota has no room for the message.
    async fn store_held(
        &self,
        account: &Account,
        author: &Jid,
        message: &Stanza,
    ) -> Result<Result<(), StanzaError>, StorageError> {
        let (held, id) = (self.storage.held(), self.storage.log().next_id());
        let (from, (stanza, cost)) = (self.held_from(author), stored_form(message));
        let usage = async {
            let permit = self.writes.take(from.origin.to_owned(), 1).await;
            Ok((permit, held.usage(account.id, &from).await?))
        };
        let (_permit, usage) = within_timeout(usage).await?;
        let checked = self.check_held_quotas(author, usage, cost);
        if checked.is_ok() {
            held.add(account.id, &from, &HeldMessage { id, stanza }, cost).await?;
        }
        Ok(checked)
    }

    fn held_from<'a>(&self, author: &'a Jid) -> HeldFrom<'a> {
        HeldFrom {
            peer: author.bare_str(),
            origin: self.trust_policy.origin(author),
            is_remote: !self.services.is_local(author.domain()),
        }
    }

    fn check_held_quotas(&self, author: &Jid, usage: [u64; 4], cost: u64) -> Result<(), StanzaError> {
        let [of_sender, of_origin, of_class, of_all] = QUOTAS;
        let of_class = if self.accounts.is_young_sender(author) {
            YOUNG_QUOTA
        } else {
            of_class
        };
        let is_full = |index: usize, quota: usize| usage[index] + cost > quota as u64;
        if is_full(0, of_sender) || is_full(1, of_origin) {
            self.senders.note_excess(author, &QUOTA);
        } else if !is_full(2, of_class) && !is_full(3, of_all) {
            return Ok(());
        }
        QUOTA.count_refusal();
        let text = "the recipient holds messages of strangers, and has no room for this one";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    /// Delivers the held messages of one bare JID, or all. They have the time at which they arrived.
    ///
    /// # Errors
    /// If the database does not answer. The messages then stay held, and some may have been delivered as well.
    pub async fn release_held(
        &self,
        router: &Arc<Router>,
        account: &Account,
        peer: Option<&str>,
    ) -> Result<Released, StorageError> {
        let (held, log) = (self.storage.held(), self.storage.log());
        let release = log.next_id();
        let (mut delivered, mut kept) = (0, Vec::new());
        for message in held.lock(account.id, peer, release).await? {
            match self.deliver_held(router, &message).await {
                true => delivered += 1,
                false => kept.push(message.id),
            }
        }
        log.flush().await?;
        held.end_lock(account.id, release, &kept).await?;
        let kept = kept.len() as u64;
        Ok(Released { delivered, kept })
    }

    async fn deliver_held(&self, router: &Arc<Router>, message: &HeldMessage) -> bool {
        let Ok(stanza) = Stanza::parse(&message.stanza) else {
            tracing::error!(target: "router", id = %message.id, "a held message is damaged");
            return false;
        };
        self.tracer.trace(&stanza, router::Step::Released);
        let mut flow = Flow::new(stanza, None);
        flow.held_id = Some(message.id);
        // The recipient wants it, so the share of strangers does not apply.
        flow.is_counted = true;
        catch_panic(router.dispatch(&mut flow)).await.is_ok()
    }

    /// Stage: releases the held messages of a sender whom the stanza has made a contact.
    pub fn release_for_contacts<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        let (Some(sender), true) = (flow.sender, flow.may_add_contact) else {
            return Verdict::Continue;
        };
        Verdict::wait(async move {
            self.review_held(router, &sender.account).await;
            Ok(true)
        })
    }

    /// Releases the messages of senders that have become contacts, and tells the user of the others if that is due.
    pub(crate) async fn review_held(&self, router: &Arc<Router>, account: &Account) {
        let review = async {
            let senders = within_timeout(self.storage.held().senders(account.id)).await?;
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

    /// Tells a user who is online of new held messages, unless that was done lately. The notice is a headline: it causes
    /// no push, and no archive has it.
    async fn send_notice(&self, router: &Arc<Router>, account: &Account) -> Result<(), StorageError> {
        let resources = self.session_table.resources(&account.jid);
        let is_online = resources.iter().any(|resource| resource.priority >= Some(0));
        let held = self.storage.held();
        if is_online && held.take_notice(account.id, NOTICE_PAUSE).await? {
            let body = Element::new("body", ns::CLIENT).text(notice(&held.senders(account.id).await?));
            let message = Stanza::message(MessageType::Headline).from(account.jid.to_domain());
            Box::pin(router.route(message.to(account.jid.clone()).child(&body))).await;
        }
        Ok(())
    }

    /// Whether messages may be held for the account. Most accounts have no policy, and cause no query.
    pub(crate) fn may_have_held(&self, account: &Account) -> bool {
        let has_own = account.loaded().is_some_and(|profile| profile.strangers().is_some());
        !account.is_anonymous && (has_own || self.hosts.strangers(account.jid.domain()) != StrangerPolicy::Deliver)
    }
}

/// A message as it is stored, and the bytes that it counts as.
fn stored_form(message: &Stanza) -> (Vec<u8>, u64) {
    let mut stanza = Vec::with_capacity(message.size());
    message.write_standalone(&mut stanza);
    let cost = stanza.len().max(COST_MIN) as u64;
    (stanza, cost)
}

/// Text of a notice. It names senders, so that users can answer them with a client that has no commands.
fn notice(senders: &[HeldSender]) -> String {
    let count: u64 = senders.iter().map(|sender| sender.messages).sum();
    let peers = senders.iter().map(|sender| sender.peer.as_str());
    let mut named: Vec<_> = peers.filter(|it| it.len() <= NAMED_BYTES_MAX).take(NAMED_MAX).collect();
    if named.len() < senders.len() {
        named.push("…");
    }
    format!(
        "Messages of strangers that are held for you: {count}, from {}. To get them, write to the sender or add the \
         sender as a contact. The server's command \"Held messages\" shows them first. They are deleted after \
         {HELD_DAYS} days.",
        named.join(", ")
    )
}

fn log_failure(result: Result<(), StorageError>) {
    if let Err(error) = result {
        tracing::warn!(target: "router", %error, "could not check held messages; retrying at the user's next login");
        base::metrics::DATABASE_ERRORS.increment();
    }
}
