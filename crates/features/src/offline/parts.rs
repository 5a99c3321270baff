//! Parts of an account's quota of stored messages, and who may use how much of each.

use std::hash::{DefaultHasher, Hash, Hasher};

use limits::{Bound, Limit, Unit};
use protocol::{Jid, Stanza};
use router::{Account, Context, Trust};
use storage::LogUsage;

use crate::OfflineSettings;

/// Divisors of the quota.
const SENDER_PART: u16 = 2;
const REMOTE_PART: u16 = 4;
const RELAY_PART: u16 = 4;
const DOMAIN_PART: u16 = 20;
/// The last fifth is for contacts.
const CONTACTS_PART: u16 = 5;
/// Trusted senders have this many times the quota, beside it. A gateway may send a long history at once.
const TRUSTED_TIMES: u16 = 10;
/// Length of a guest's localpart.
const GUEST_NAME_BYTES: usize = 32;

const PROPERTY: &str = "offline.quota_messages";

pub(crate) const STORED: Limit = Limit {
    name: "offline_messages",
    subject: "Messages that wait for a user",
    unit: Unit::Count,
    bounds: &[
        ("account", Bound::Property(PROPERTY)),
        ("contact or local sender", Bound::PartOf(PROPERTY, SENDER_PART as usize)),
        ("all remote strangers", Bound::PartOf(PROPERTY, REMOTE_PART as usize)),
        ("remote domain", Bound::PartOf(PROPERTY, DOMAIN_PART as usize)),
    ],
    excess: "The message is returned, or what offline.policy says. The last fifth is for contacts only. Trusted senders \
             have ten times the quota, beside it. The bytes of offline.quota_bytes are divided in the same way.",
};

/// Messages that are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Part {
    /// Those of trusted senders.
    Trusted,
    /// All others.
    Quota,
    RemoteStrangers,
    /// Those of one sender, by a hash: of a bare JID, a remote domain, or a local service that relays for others.
    Sender(u64),
}

/// Room that one message needs.
pub(super) struct Claim {
    /// Address that answers for the message.
    pub(super) sender: Jid,
    pub(super) trust: Trust,
    /// Size in bytes.
    pub(super) size: u64,
    /// Its parts, each with the most that this sender may fill it to.
    pub(super) parts: Vec<(Part, LogUsage)>,
}

impl Claim {
    pub(super) fn of(cx: &Context, account: &Account, message: &Stanza, settings: &OfflineSettings) -> Self {
        let sender = cx.sender_of(account, message);
        let max = |part| {
            let (times, divisor) = match (part, sender.trust) {
                (Part::Trusted, _) => (TRUSTED_TIMES, 1),
                (Part::Quota, trust) if trust.is_stranger() => (CONTACTS_PART - 1, CONTACTS_PART),
                (Part::Quota, _) => (1, 1),
                (Part::RemoteStrangers, _) => (1, REMOTE_PART),
                (Part::Sender(_), Trust::RemoteStranger) => (1, DOMAIN_PART),
                // The relay does not say who it is. Invitations of known people find room above this.
                (Part::Sender(_), Trust::LocalStranger) if cx.is_relay(&sender.jid) => (1, RELAY_PART),
                (Part::Sender(_), _) => (1, SENDER_PART),
            };
            let of = |whole: u64| whole.saturating_mul(times.into()).div_ceil(divisor.into());
            LogUsage {
                rows: of(settings.max_messages),
                bytes: of(settings.max_bytes),
            }
        };
        let parts = parts_of(cx, account, message.from.as_ref().unwrap_or(&account.jid));
        Self {
            parts: parts.into_iter().map(|part| (part, max(part))).collect(),
            size: message.size() as u64,
            trust: sender.trust,
            sender: sender.jid.into_owned(),
        }
    }

    /// Whether the message has room in all its parts.
    pub(super) fn fits(&self, usage: impl Fn(Part) -> LogUsage) -> bool {
        self.parts.iter().all(|(part, max)| {
            let used = usage(*part);
            used.rows < max.rows && used.bytes.saturating_add(self.size) <= max.bytes
        })
    }
}

/// The parts in which the stored messages of a bare JID count.
pub(super) async fn parts_of_stored(cx: &Context, account: &Account, peer: &str) -> Vec<Part> {
    let Ok(peer) = peer.parse::<Jid>() else {
        return vec![Part::Quota];
    };
    // A guest who has left looks like an account, and would get a new share with each login.
    let may_be_guest = peer.local().is_some_and(|name| name.len() == GUEST_NAME_BYTES)
        && cx.trust(account, &peer) == Trust::LocalStranger
        && !cx.is_relay(&peer);
    if may_be_guest && matches!(cx.find_account(&peer).await, Ok(None)) {
        return vec![Part::Quota, Part::RemoteStrangers, sender(peer.domain())];
    }
    parts_of(cx, account, &peer)
}

/// The parts for the `from` of a message. The log knows no more of its sender.
fn parts_of(cx: &Context, account: &Account, from: &Jid) -> Vec<Part> {
    match cx.trust(account, from) {
        Trust::Trusted if from.bare_str() != account.jid.as_str() => vec![Part::Trusted],
        Trust::RemoteStranger => vec![Part::Quota, Part::RemoteStrangers, sender(cx.origin(from))],
        // Rooms cost nothing, so all of a service count together.
        _ if cx.is_relay(from) => vec![Part::Quota, sender(from.domain())],
        _ => vec![Part::Quota, sender(from.bare_str())],
    }
}

fn sender(name: &str) -> Part {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    Part::Sender(hasher.finish())
}
