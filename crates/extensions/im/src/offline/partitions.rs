//! Divides an account's offline quota among senders, so that one sender or one class of senders cannot fill the queue
//! for everyone else.
//!
//! The quota is split into nested partitions, and a message must fit in each one that it belongs to. For example, a
//! message from a stranger (a non-contact) on a remote server counts against that server's domain (5% of the quota),
//! against all remote strangers (25%), and against the quota as a whole.

use std::hash::{DefaultHasher, Hash, Hasher};

use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, Kind, MessageType, Stanza, sasl::anonymous::is_guest_name};
use router::{Account, Context, Trust};
use storage::{LogUsage, StorageError};

use crate::OfflineSettings;

/// The full quota. This and the following constants are percentages of the quota.
const FULL_QUOTA: u16 = 100;
/// Limit for one contact or one established local account.
const SENDER_QUOTA: u16 = 50;
/// Limit for the strangers from one remote domain, or for one newly registered account.
const LOW_TRUST_SENDER_QUOTA: u16 = 5;
const REMOTE_STRANGERS_QUOTA: u16 = 25;
const LOCAL_STRANGERS_QUOTA: u16 = 55;
/// Limit for all newly registered accounts. This and `RELAYS_QUOTA` add up to less than `LOCAL_STRANGERS_QUOTA`,
/// leaving space for other local strangers.
const NEW_ACCOUNTS_QUOTA: u16 = 15;
/// Limit for strangers' messages that local rooms and services relay, such as invitations.
const RELAYS_QUOTA: u16 = 25;
/// Limit for the strangers' messages that one room or service relays.
const PER_RELAY_QUOTA: u16 = RELAYS_QUOTA - LOW_TRUST_SENDER_QUOTA;
/// Groupchat messages are accepted only while total usage from all senders is below this level, so that busy rooms
/// cannot crowd out direct messages.
const GROUPCHAT_THRESHOLD: u16 = 25;
/// Trusted senders get a separate allowance of ten times the quota, because a gateway may send a long history in one
/// burst.
const TRUSTED_QUOTA: u16 = 10 * FULL_QUOTA;

const PROPERTY: &str = "offline.quota_messages";

pub(crate) const OFFLINE_MESSAGES: Limit = Limit {
    name: "offline_messages",
    subject: "Messages in a user's offline queue",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Property(PROPERTY)),
        (
            "contact or local sender",
            Bound::FractionOf(PROPERTY, (FULL_QUOTA / SENDER_QUOTA) as usize),
        ),
        (
            "all remote strangers",
            Bound::FractionOf(PROPERTY, (FULL_QUOTA / REMOTE_STRANGERS_QUOTA) as usize),
        ),
        (
            "remote domain or new account",
            Bound::FractionOf(PROPERTY, (FULL_QUOTA / LOW_TRUST_SENDER_QUOTA) as usize),
        ),
    ],
    when_exceeded: "The message is bounced, unless offline.policy specifies otherwise. Local strangers may use 55% in total, \
         and new accounts 15%. Room messages are accepted only while the queue is less than a quarter full. The \
         last fifth is reserved for contacts. Trusted senders have a separate allowance of ten times the quota. \
         The same proportions apply to offline.quota_bytes.",
};

/// A class of messages whose usage is counted together. One message usually belongs to several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Partition {
    /// Messages from trusted senders.
    Trusted,
    /// All other messages, which count against the regular quota.
    Regular,
    RemoteStrangers,
    LocalStrangers,
    /// Messages from local strangers with new accounts.
    NewAccounts,
    /// Messages relayed by local rooms and services. They share one partition, because a spammer could otherwise gain
    /// quota by creating more rooms.
    Relays,
    /// Messages from one sender, identified by the hash of a bare JID or remote domain.
    Sender(u64),
}

/// A request for space in the offline queue for one message.
pub(super) struct QuotaRequest {
    /// The JID held accountable for the message.
    pub(super) sender: Jid,
    pub(super) trust: Trust,
    /// Whether a local room or service relayed the message, in which case the relay's partition is charged instead of
    /// the sender's.
    is_relayed: bool,
    /// Size in bytes.
    pub(super) size: u64,
    /// The partitions to charge, each with this sender's limit.
    pub(super) partitions: Vec<(Partition, LogUsage)>,
}

impl QuotaRequest {
    pub(super) fn for_message(cx: &Context, account: &Account, message: &Stanza, settings: &OfflineSettings) -> Self {
        let sender = cx.trust_policy().effective_sender(account, message);
        let from = message.from.as_ref().unwrap_or(&account.jid);
        let is_new_account = sender.trust == Trust::LocalStranger && cx.is_new_account_sender(&sender.jid);
        let is_relayed = cx.trust_policy().is_relay(from);
        let is_low_trust = is_new_account || sender.trust == Trust::RemoteStranger;
        let is_groupchat = message.kind == Kind::Message(MessageType::Groupchat);

        let percent = |partition| match (partition, sender.trust.is_stranger()) {
            (Partition::Trusted, _) => TRUSTED_QUOTA,
            (Partition::Regular, _) if is_groupchat => GROUPCHAT_THRESHOLD,
            (Partition::Regular, true) => REMOTE_STRANGERS_QUOTA + LOCAL_STRANGERS_QUOTA,
            (Partition::Regular | Partition::LocalStrangers, false) => FULL_QUOTA,
            (Partition::RemoteStrangers, _) => REMOTE_STRANGERS_QUOTA,
            (Partition::LocalStrangers, true) => LOCAL_STRANGERS_QUOTA,
            (Partition::NewAccounts, _) => NEW_ACCOUNTS_QUOTA,
            // The message log records only the room that relayed an invitation, not its author, so all authors share
            // this partition. A lower limit for low-trust authors leaves space for the others.
            (Partition::Relays, true) if is_low_trust => NEW_ACCOUNTS_QUOTA,
            (Partition::Relays, true) => RELAYS_QUOTA,
            (Partition::Sender(_), true) if is_low_trust => LOW_TRUST_SENDER_QUOTA,
            (Partition::Sender(_), true) if is_relayed => PER_RELAY_QUOTA,
            (Partition::Relays | Partition::Sender(_), _) => SENDER_QUOTA,
        };

        let partitions = partitions_for(cx, account, from, is_new_account).into_iter();
        Self {
            partitions: partitions
                .map(|partition| (partition, quota_fraction(percent(partition), settings)))
                .collect(),
            is_relayed,
            size: message.size() as u64,
            trust: sender.trust,
            sender: sender.jid.into_owned(),
        }
    }

    /// Returns whether the message fits in all of its partitions.
    pub(super) fn fits(&self, usage: impl Fn(Partition) -> LogUsage) -> bool {
        self.full_partitions(usage).next().is_none()
    }

    /// Returns whether the message would put a local account or a component over its own allowance, whatever its trust
    /// level. Administrators can lift that limit, and are therefore told about it.
    pub(super) fn exceeds_local_allowance(&self, cx: &Context, usage: impl Fn(Partition) -> LogUsage) -> bool {
        let is_local = cx.hosts().contains(self.sender.domain()) || cx.trust_policy().is_component(&self.sender);
        let is_own = |partition| matches!(partition, Partition::Sender(_) | Partition::Trusted);
        is_local && !self.is_relayed && self.full_partitions(usage).any(is_own)
    }

    /// Returns whether the message would put a stranger over their own per-sender quota.
    pub(super) fn exceeds_sender_quota(&self, usage: impl Fn(Partition) -> LogUsage) -> bool {
        let is_own = |partition| matches!(partition, Partition::Sender(_));
        self.trust.is_stranger() && !self.is_relayed && self.full_partitions(usage).any(is_own)
    }

    /// Returns the partitions that cannot accommodate the message.
    pub(super) fn full_partitions(&self, usage: impl Fn(Partition) -> LogUsage) -> impl Iterator<Item = Partition> {
        let is_full = move |(partition, max): &&(Partition, LogUsage)| {
            let used = usage(*partition);
            used.rows >= max.rows || used.bytes.saturating_add(self.size) > max.bytes
        };
        self.partitions.iter().filter(is_full).map(|(partition, _)| *partition)
    }
}

fn quota_fraction(percent: u16, settings: &OfflineSettings) -> LogUsage {
    let scale = |whole: u64| whole.saturating_mul(percent.into()).div_ceil(FULL_QUOTA.into());
    LogUsage {
        rows: scale(settings.max_messages),
        bytes: scale(settings.max_bytes),
    }
}

/// Returns whether a stranger is using more than half of their per-sender quota, which legitimate senders rarely do.
pub(super) fn is_heavy_sender(partitions: &[Partition], used: LogUsage, settings: &OfflineSettings) -> bool {
    let quota = match partitions {
        [
            ..,
            Partition::RemoteStrangers | Partition::NewAccounts,
            Partition::Sender(_),
        ] => quota_fraction(LOW_TRUST_SENDER_QUOTA, settings),
        [.., Partition::LocalStrangers, Partition::Sender(_)] => quota_fraction(SENDER_QUOTA, settings),
        _ => return false,
    };
    used.rows > quota.rows / 2 || used.bytes > quota.bytes / 2
}

/// Returns the partitions that stored messages from the bare JID `peer` count against.
pub(super) async fn stored_partitions(
    cx: &Context,
    account: &Account,
    peer: &Jid,
) -> Result<Vec<Partition>, StorageError> {
    if cx.trust_policy().trust(account, peer) != Trust::LocalStranger || cx.trust_policy().is_relay(peer) {
        return Ok(partitions_for(cx, account, peer, false));
    }
    let is_new_account = match cx.find_account(peer).await? {
        Some(other) => cx.is_new_account(&other).await?,
        // Once a guest has logged out, its JID looks like that of a local account. Keep charging it to the partition
        // that all guests of its host share, or each login would get a fresh quota.
        None if peer.local().is_some_and(is_guest_name) => {
            return Ok(vec![
                Partition::Regular,
                Partition::RemoteStrangers,
                sender_partition(peer.domain()),
            ]);
        }
        // Treat deleted accounts as new, or a spammer could delete each account to free up quota for the next.
        None => true,
    };
    Ok(partitions_for(cx, account, peer, is_new_account))
}

/// Returns the partitions for a message, ending with the per-sender one. Uses only `from`, because that is all the log
/// records about the sender.
fn partitions_for(cx: &Context, account: &Account, from: &Jid, is_new_account: bool) -> Vec<Partition> {
    let per_sender = sender_partition(from.bare_str());
    match cx.trust_policy().trust(account, from) {
        Trust::Trusted if from.bare_str() != account.jid.as_str() => vec![Partition::Trusted],
        Trust::RemoteStranger => vec![
            Partition::Regular,
            Partition::RemoteStrangers,
            sender_partition(cx.trust_policy().origin(from)),
        ],
        _ if cx.trust_policy().is_relay(from) => {
            vec![
                Partition::Regular,
                Partition::LocalStrangers,
                Partition::Relays,
                per_sender,
            ]
        }
        Trust::LocalStranger if is_new_account => {
            vec![
                Partition::Regular,
                Partition::LocalStrangers,
                Partition::NewAccounts,
                per_sender,
            ]
        }
        Trust::LocalStranger => vec![Partition::Regular, Partition::LocalStrangers, per_sender],
        Trust::Trusted | Trust::Contact => vec![Partition::Regular, per_sender],
    }
}

fn sender_partition(name: &str) -> Partition {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    Partition::Sender(hasher.finish())
}
