//! Divides an account's offline quota into nested partitions, and determines how much of each a sender may use.

use std::hash::{DefaultHasher, Hash, Hasher};

use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, Kind, MessageType, Stanza, sasl::anonymous::is_guest_name};
use router::{Account, Context, Trust};
use storage::{LogUsage, StorageError};

use crate::OfflineSettings;

/// The full quota. This and the following constants are measured in twentieths of it.
const WHOLE: u16 = 20;
const SENDER: u16 = 10;
const DOMAIN: u16 = 1;
const REMOTE_STRANGERS: u16 = 5;
const LOCAL_STRANGERS: u16 = 11;
/// This and `RELAYS` are subdivisions of the local stranger partition, and together do not fill it.
const YOUNG: u16 = 3;
const RELAYS: u16 = 5;
/// Groupchat messages are accepted only while total usage from all senders is below this level, so that busy rooms
/// cannot crowd out direct messages.
const ROOMS: u16 = 5;
/// Trusted senders get a separate allowance of ten times the quota, because a gateway may send a long history in one
/// burst.
const TRUSTED: u16 = 10 * WHOLE;

const PROPERTY: &str = "offline.quota_messages";

pub(crate) const STORED: Limit = Limit {
    name: "offline_messages",
    subject: "Messages in a user's offline queue",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Property(PROPERTY)),
        (
            "contact or local sender",
            Bound::PartOf(PROPERTY, (WHOLE / SENDER) as usize),
        ),
        (
            "all remote strangers",
            Bound::PartOf(PROPERTY, (WHOLE / REMOTE_STRANGERS) as usize),
        ),
        (
            "remote domain or new account",
            Bound::PartOf(PROPERTY, (WHOLE / DOMAIN) as usize),
        ),
    ],
    excess: "The message is bounced, unless offline.policy specifies otherwise. Local strangers may use 55% in total, \
         and new accounts 15%. Room messages are accepted only while the queue is less than a quarter full. The \
         last fifth is reserved for contacts. Trusted senders have a separate allowance of ten times the quota. \
         The same proportions apply to offline.quota_bytes.",
};

/// A class of messages whose usage is counted together. One message usually belongs to several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Part {
    /// Messages from trusted senders.
    Trusted,
    /// All other messages, which count against the regular quota.
    Quota,
    RemoteStrangers,
    LocalStrangers,
    /// Messages from local strangers with new accounts.
    Young,
    /// Messages relayed by local rooms and services. These are pooled because rooms are free to create.
    Relays,
    /// Messages from one sender, identified by the hash of a bare JID or remote domain.
    Sender(u64),
}

/// The quota that one message needs.
pub(super) struct Demand {
    /// The JID held accountable for the message.
    pub(super) sender: Jid,
    pub(super) trust: Trust,
    /// Whether a local room or service relayed the message, in which case the relay's partition is charged instead of
    /// the sender's.
    is_relayed: bool,
    /// Size in bytes.
    pub(super) size: u64,
    /// The partitions to charge, each with the level up to which this sender may fill it.
    pub(super) parts: Vec<(Part, LogUsage)>,
}

impl Demand {
    pub(super) fn of(cx: &Context, account: &Account, message: &Stanza, settings: &OfflineSettings) -> Self {
        let sender = cx.trust_policy().sender_of(account, message);
        let from = message.from.as_ref().unwrap_or(&account.jid);
        let is_young = sender.trust == Trust::LocalStranger && cx.is_young_sender(&sender.jid);
        let (is_relayed, is_cheap) = (
            cx.trust_policy().is_relay(from),
            is_young || sender.trust == Trust::RemoteStranger,
        );
        let is_of_room = message.kind == Kind::Message(MessageType::Groupchat);

        let twentieths = |part| match (part, sender.trust.is_stranger()) {
            (Part::Trusted, _) => TRUSTED,
            (Part::Quota, _) if is_of_room => ROOMS,
            (Part::Quota, true) => REMOTE_STRANGERS + LOCAL_STRANGERS,
            (Part::Quota | Part::LocalStrangers, false) => WHOLE,
            (Part::RemoteStrangers, _) => REMOTE_STRANGERS,
            (Part::LocalStrangers, true) => LOCAL_STRANGERS,
            (Part::Young, _) => YOUNG,
            // The log does not record who sent a relayed invitation, so give more trusted senders headroom above the
            // level that the others can reach.
            (Part::Relays, true) if is_cheap => YOUNG,
            (Part::Relays, true) => RELAYS,
            (Part::Sender(_), true) if is_cheap => DOMAIN,
            (Part::Sender(_), true) if is_relayed => RELAYS - DOMAIN,
            (Part::Relays | Part::Sender(_), _) => SENDER,
        };

        let parts = parts_of(cx, account, from, is_young).into_iter();
        Self {
            parts: parts.map(|part| (part, of_quota(twentieths(part), settings))).collect(),
            is_relayed,
            size: message.size() as u64,
            trust: sender.trust,
            sender: sender.jid.into_owned(),
        }
    }

    /// Returns whether the message fits in all of its partitions.
    pub(super) fn fits(&self, usage: impl Fn(Part) -> LogUsage) -> bool {
        self.full_parts(usage).next().is_none()
    }

    /// Returns whether the message would put a stranger over their own per-sender quota.
    pub(super) fn exceeds_share(&self, usage: impl Fn(Part) -> LogUsage) -> bool {
        let is_own = |part| matches!(part, Part::Sender(_));
        self.trust.is_stranger() && !self.is_relayed && self.full_parts(usage).any(is_own)
    }

    /// Returns the partitions that cannot accommodate the message.
    pub(super) fn full_parts(&self, usage: impl Fn(Part) -> LogUsage) -> impl Iterator<Item = Part> {
        let is_full = move |(part, max): &&(Part, LogUsage)| {
            let used = usage(*part);
            used.rows >= max.rows || used.bytes.saturating_add(self.size) > max.bytes
        };
        self.parts.iter().filter(is_full).map(|(part, _)| *part)
    }
}

fn of_quota(twentieths: u16, settings: &OfflineSettings) -> LogUsage {
    let of = |whole: u64| whole.saturating_mul(twentieths.into()).div_ceil(WHOLE.into());
    LogUsage {
        rows: of(settings.max_messages),
        bytes: of(settings.max_bytes),
    }
}

/// Returns whether a stranger is using more than half of their per-sender quota, which legitimate senders rarely do.
pub(super) fn holds_much(parts: &[Part], used: LogUsage, settings: &OfflineSettings) -> bool {
    let share = match parts {
        [.., Part::RemoteStrangers | Part::Young, Part::Sender(_)] => of_quota(DOMAIN, settings),
        [.., Part::LocalStrangers, Part::Sender(_)] => of_quota(SENDER, settings),
        _ => return false,
    };
    used.rows > share.rows / 2 || used.bytes > share.bytes / 2
}

/// Returns the partitions that stored messages from the bare JID `peer` count against.
pub(super) async fn parts_of_stored(cx: &Context, account: &Account, peer: &Jid) -> Result<Vec<Part>, StorageError> {
    if cx.trust_policy().trust(account, peer) != Trust::LocalStranger || cx.trust_policy().is_relay(peer) {
        return Ok(parts_of(cx, account, peer, false));
    }
    let is_young = match cx.find_account(peer).await? {
        Some(other) => cx.is_young(&other).await?,
        // A guest who has logged out looks like an account, and would otherwise get a fresh quota with every login.
        None if peer.local().is_some_and(is_guest_name) => {
            return Ok(vec![Part::Quota, Part::RemoteStrangers, sender(peer.domain())]);
        }
        // Treat deleted accounts as new, or a spammer could delete each account to free up quota for the next.
        None => true,
    };
    Ok(parts_of(cx, account, peer, is_young))
}

/// Returns the partitions for a message, ending with the per-sender one. Uses only `from`, because that is all the log
/// records about the sender.
fn parts_of(cx: &Context, account: &Account, from: &Jid, is_young: bool) -> Vec<Part> {
    let own = sender(from.bare_str());
    match cx.trust_policy().trust(account, from) {
        Trust::Trusted if from.bare_str() != account.jid.as_str() => vec![Part::Trusted],
        Trust::RemoteStranger => vec![
            Part::Quota,
            Part::RemoteStrangers,
            sender(cx.trust_policy().origin(from)),
        ],
        _ if cx.trust_policy().is_relay(from) => vec![Part::Quota, Part::LocalStrangers, Part::Relays, own],
        Trust::LocalStranger if is_young => vec![Part::Quota, Part::LocalStrangers, Part::Young, own],
        Trust::LocalStranger => vec![Part::Quota, Part::LocalStrangers, own],
        Trust::Trusted | Trust::Contact => vec![Part::Quota, own],
    }
}

fn sender(name: &str) -> Part {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    Part::Sender(hasher.finish())
}
