//! Parts of an account's quota of stored messages, and who may use how much of each.

use std::hash::{DefaultHasher, Hash, Hasher};

use base::limits::{Bound, Limit, Unit};
use protocol::{Jid, Kind, MessageType, Stanza, sasl::anonymous::is_guest_name};
use router::{Account, Context, Trust};
use storage::{LogUsage, StorageError};

use crate::OfflineSettings;

/// The quota is divided into twentieths.
const WHOLE: u16 = 20;
const SENDER: u16 = 10;
const DOMAIN: u16 = 1;
const REMOTE_STRANGERS: u16 = 5;
const LOCAL_STRANGERS: u16 = 11;
/// These two are within the part of the local strangers, and leave some of it free.
const YOUNG: u16 = 3;
const RELAYS: u16 = 5;
/// Messages for everybody in a room find room only in this part, whoever has filled it. Busy rooms leave the rest to
/// people.
const ROOMS: u16 = 5;
/// Trusted senders have ten times the quota, beside it. A gateway may send a long history at once.
const TRUSTED: u16 = 10 * WHOLE;

const PROPERTY: &str = "offline.quota_messages";

pub(crate) const STORED: Limit = Limit {
    name: "offline_messages",
    subject: "Messages that wait for a user",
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
            "remote domain or young account",
            Bound::PartOf(PROPERTY, (WHOLE / DOMAIN) as usize),
        ),
    ],
    excess: "The message is returned, or what offline.policy says. Local strangers together have 55 %, young accounts 15 %. \
             Messages of rooms find room in the first quarter only. \
             The last fifth is for contacts only. Trusted senders have ten times the quota, beside it. The bytes of \
             offline.quota_bytes are divided in the same way.",
};

/// Messages that are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Part {
    /// Those of trusted senders.
    Trusted,
    /// All others.
    Quota,
    RemoteStrangers,
    LocalStrangers,
    /// Those of local strangers whose accounts are young.
    Young,
    /// Those that local rooms and services pass on. Rooms cost nothing, so all count together.
    Relays,
    /// Those of one sender, by a hash: of a bare JID, or a remote domain.
    Sender(u64),
}

/// Room that one message needs.
pub(super) struct Demand {
    /// Address that answers for the message.
    pub(super) sender: Jid,
    pub(super) trust: Trust,
    /// Whether a local room or service passes it on. Its part is then that of the room, and not of the sender.
    is_relayed: bool,
    /// Size in bytes.
    pub(super) size: u64,
    /// Its parts, each with the most that this sender may fill it to.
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
            // The log does not know who has invited. So better known people find room above what the others can fill.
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

    /// Whether the message has room in all its parts.
    pub(super) fn fits(&self, usage: impl Fn(Part) -> LogUsage) -> bool {
        self.full_parts(usage).next().is_none()
    }

    /// Whether the sender is a stranger, and its own share has no room for the message.
    pub(super) fn exceeds_share(&self, usage: impl Fn(Part) -> LogUsage) -> bool {
        let is_own = |part| matches!(part, Part::Sender(_));
        self.trust.is_stranger() && !self.is_relayed && self.full_parts(usage).any(is_own)
    }

    /// The parts that have no room for the message.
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

/// Whether a stranger with these parts and this usage has more than half of its share. An honest one rarely has.
pub(super) fn holds_much(parts: &[Part], used: LogUsage, settings: &OfflineSettings) -> bool {
    let share = match parts {
        [.., Part::RemoteStrangers | Part::Young, Part::Sender(_)] => of_quota(DOMAIN, settings),
        [.., Part::LocalStrangers, Part::Sender(_)] => of_quota(SENDER, settings),
        _ => return false,
    };
    used.rows > share.rows / 2 || used.bytes > share.bytes / 2
}

/// The parts in which the stored messages of a bare JID count.
pub(super) async fn parts_of_stored(cx: &Context, account: &Account, peer: &Jid) -> Result<Vec<Part>, StorageError> {
    if cx.trust_policy().trust(account, peer) != Trust::LocalStranger || cx.trust_policy().is_relay(peer) {
        return Ok(parts_of(cx, account, peer, false));
    }
    let is_young = match cx.find_account(peer).await? {
        Some(other) => cx.is_young(&other).await?,
        // A guest who has left looks like an account, and would get a new share with each login.
        None if peer.local().is_some_and(is_guest_name) => {
            return Ok(vec![Part::Quota, Part::RemoteStrangers, sender(peer.domain())]);
        }
        // A spammer could delete each account to make room for the next.
        None => true,
    };
    Ok(parts_of(cx, account, peer, is_young))
}

/// The parts for the `from` of a message, the sender's own one last. The log knows no more of its sender.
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
