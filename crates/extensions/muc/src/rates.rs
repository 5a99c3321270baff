//! Rate limits for room traffic.
//!
//! Per-sender limits count everything that a sender submits. Shared limits count only what the room actually forwards,
//! so a user who may not speak cannot exhaust them. Members, local users and strangers each have separate shared
//! buckets, and moderators are exempt from shared limits.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    time::Instant,
};

use base::limits::{Bound, KeyedRate, Limit, Rate, RateLimit, Unit};
use protocol::{Condition, Jid, StanzaError};
use router::{Context, Trust};

use crate::{
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    settings::Settings,
    standing::{Standing, counts_by_domain},
    state::RoomState,
};

/// Per-user burst size, in seconds' worth of the sustained rate.
const USER_BURST_SECS: u32 = 10;
/// Stanza burst size for legitimate bulk traffic; see [`Traffic::burst_secs`].
const BULK_BURST_SECS: u32 = 100;
/// Burst size of the buckets shared by members and by local users, thousands of whom may rejoin after a restart.
const ROOM_BURST_SECS: u32 = 15;
/// Burst size for strangers from one domain, hundreds of whom may rejoin after their server restarts.
const STRANGER_BURST_SECS: u32 = 30;
/// Burst size for all strangers combined. Together with what they can send to an inbox directly, it must stay below the
/// threshold at which a slow reader is removed from the room.
const ALL_STRANGERS_BURST_SECS: u32 = 20;
/// All strangers combined get 1/N of the room's rate.
const STRANGERS_PART: u32 = 2;
/// Strangers from one domain get 1/N of the room's rate.
const DOMAIN_PART: u32 = 8;
/// Minimum size charged per response, which also bounds the number of responses.
const ANSWER_BYTES_MIN: usize = 1024;

/// Invitations to users on the inviter's own server. Generous, because an owner may invite an entire company.
const HOME_INVITATIONS: Rate = Rate::per(60, 60, 2000);
/// Invitations from a local user to remote users.
const OUTGOING_INVITATIONS: Rate = Rate::per(6, 60, 100);
/// Invitations from a remote domain to users outside that domain.
const FOREIGN_INVITATIONS: Rate = Rate::per(3, 60, 20);
const REQUEST_RATE: Rate = Rate::per(30, 60, 100);
/// Rate of automatic IQs from one occupant to another that is considered normal. Above it, the requester is blamed for
/// excess responses.
const QUERY_RATE: Rate = Rate::per(6, 60, 20);
const START_RATE: Rate = Rate::per_second(5, 1000);

const ROOM_RATE: &str = "muc.room_rate_per_second";
const ROOM_BYTE_RATE: &str = "muc.room_bytes_per_second";
const REFUSED: &str = "The stanza is rejected.";

pub(crate) const USER_STANZAS: Limit = Limit {
    name: "muc_user_stanzas",
    subject: "Stanzas per user per second, counted separately for broadcasts, individual occupants and the room itself",
    unit: Unit::Count,
    bounds: &[("user in a room", Bound::Property("muc.user_rate_per_second"))],
    excess: "The stanza is rejected. Trusted senders and local moderators are exempt when sending to individual \
         occupants.",
};
pub(crate) const USER_BYTES: Limit = Limit {
    name: "muc_user_bytes",
    subject: "Data sent by one user to a room per second",
    unit: Unit::Bytes,
    bounds: &[("user in a room", Bound::Property("muc.user_bytes_per_second"))],
    excess: USER_STANZAS.excess,
};
pub(crate) const DOMAIN_STANZAS: Limit = Limit {
    name: "muc_domain_stanzas",
    subject: "Stanzas from strangers to a room per second, including rejected and ignored ones",
    unit: Unit::Count,
    bounds: &[("remote domain in a room", Bound::Property(ROOM_RATE))],
    excess: REFUSED,
};
pub(crate) const PASSED_STANZAS: Limit = Limit {
    name: "muc_passed_stanzas",
    subject: "Stanzas forwarded by a room per second, counted separately for broadcasts and individual occupants",
    unit: Unit::Count,
    bounds: &[
        ("members", Bound::Property(ROOM_RATE)),
        ("local users", Bound::Property(ROOM_RATE)),
        ("strangers", Bound::PartOf(ROOM_RATE, STRANGERS_PART as usize)),
        ("remote domain", Bound::PartOf(ROOM_RATE, DOMAIN_PART as usize)),
    ],
    excess: "The stanza is rejected. Owners, administrators and moderators are exempt.",
};
pub(crate) const PASSED_BYTES: Limit = Limit {
    name: "muc_passed_bytes",
    subject: "Data forwarded by a room per second",
    unit: Unit::Bytes,
    bounds: &[
        ("members", Bound::Property(ROOM_BYTE_RATE)),
        ("local users", Bound::Property(ROOM_BYTE_RATE)),
        ("strangers", Bound::PartOf(ROOM_BYTE_RATE, STRANGERS_PART as usize)),
        ("remote domain", Bound::PartOf(ROOM_BYTE_RATE, DOMAIN_PART as usize)),
    ],
    excess: PASSED_STANZAS.excess,
};
pub(crate) const ANSWER_BYTES: Limit = Limit {
    name: "muc_answer_bytes",
    subject: "IQ response data forwarded to one occupant per second",
    unit: Unit::Bytes,
    bounds: &[("account or remote domain", Bound::Property(ROOM_BYTE_RATE))],
    excess: "The response is dropped, because responses cannot be bounced.",
};
pub(crate) const INVITATIONS: Limit = Limit {
    name: "muc_invitations",
    subject: "Invitations forwarded by all rooms on a node",
    unit: Unit::Count,
    bounds: &[
        (
            "account or remote domain, to its own server",
            Bound::Rate(HOME_INVITATIONS),
        ),
        ("account, to remote servers", Bound::Rate(OUTGOING_INVITATIONS)),
        ("remote domain, to any other domain", Bound::Rate(FOREIGN_INVITATIONS)),
    ],
    excess: "The message containing the invitations is rejected.",
};
pub(crate) const REQUESTS: Limit = Limit {
    name: "muc_requests",
    subject: "Voice requests, membership requests and declined invitations across all rooms on a node",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(REQUEST_RATE))],
    excess: REFUSED,
};
pub(crate) const STARTS: Limit = Limit {
    name: "muc_starts",
    subject: "Rooms loaded or created for remote users",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(START_RATE))],
    excess: REFUSED,
};

/// Token buckets for all rooms on this node.
pub(crate) struct Rates {
    user_stanzas: Table,
    user_bytes: Table,
    domain_stanzas: Table,
    passed_stanzas: Table,
    passed_bytes: Table,
    answer_bytes: Table,
    invitations: Table,
    requests: Table,
    starts: Table,
}

/// The token buckets for one limit. Keys are hashed because an attacker-chosen JID can be kilobytes long.
struct Table {
    limit: &'static Limit,
    buckets: KeyedRate<u64>,
    hasher: RandomState,
}

/// The attributes of a stanza that determine how it is rate limited.
pub(crate) struct Traffic<'a> {
    pub(crate) cx: &'a Context,
    pub(crate) settings: &'a Settings,
    pub(crate) room: &'a Jid,
    pub(crate) sender: &'a Jid,
    pub(crate) standing: Standing,
    pub(crate) way: Way,
    pub(crate) is_iq: bool,
    pub(crate) bytes: usize,
}

/// Classifies a stanza by its recipients.
///
/// Each class has its own buckets. Clients query new occupants and respond to queries automatically, and that traffic
/// must not prevent their users from speaking or banning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Way {
    Everybody,
    /// Sent to individual occupants or invitees.
    Individuals,
    /// A response or error, triggered by another entity.
    Answer,
    /// Handled or ignored by the room itself.
    Room,
    /// An occupant leaving, which is never rate limited.
    Exit,
}

/// The tokens that a stanza needs from each bucket. Either all are charged or none.
#[derive(Default)]
pub(crate) struct Costs<'a>(Vec<Cost<'a>>);

struct Cost<'a> {
    table: &'a Table,
    key: u64,
    rate: Rate,
    amount: usize,
    /// Whether the sender is blamed if the bucket runs out. False for shared buckets.
    is_own: bool,
}

impl Way {
    /// Classifies a request, assuming that the room accepts it. The result must not depend on who else is in the room,
    /// or a rejection would leak that information.
    pub(crate) fn of(request: &Request, room: &RoomState, sender: &Jid) -> Self {
        let occupant = room.occupants.of(sender);
        match request {
            Request::Presence(PresenceRequest::Leave) | Request::Undelivered if occupant.is_some() => Self::Exit,
            Request::Presence(PresenceRequest::Update(_)) if occupant.is_some() => Self::Everybody,
            Request::Presence(PresenceRequest::Join(_))
            | Request::Message(
                MessageRequest::Speak
                | MessageRequest::Post(_)
                | MessageRequest::Retract(_)
                | MessageRequest::ChangeSubject,
            ) => Self::Everybody,
            Request::Iq(IqRequest::ToOccupant(nick)) if occupant.is_some_and(|own| own.nick.as_str() == nick) => {
                Self::Room
            }
            Request::Message(_) | Request::Iq(IqRequest::ToOccupant(_)) => Self::Individuals,
            Request::Iq(IqRequest::AnswerToOccupant(_)) | Request::Undelivered | Request::Refusal(_) => Self::Answer,
            Request::Presence(_) | Request::Iq(_) | Request::Ignore => Self::Room,
        }
    }
}

impl Default for Rates {
    fn default() -> Self {
        let table = |limit: &'static Limit| Table {
            limit,
            buckets: KeyedRate::new(limit),
            hasher: RandomState::new(),
        };
        Self {
            user_stanzas: table(&USER_STANZAS),
            user_bytes: table(&USER_BYTES),
            domain_stanzas: table(&DOMAIN_STANZAS),
            passed_stanzas: table(&PASSED_STANZAS),
            passed_bytes: table(&PASSED_BYTES),
            answer_bytes: table(&ANSWER_BYTES),
            invitations: table(&INVITATIONS),
            requests: table(&REQUESTS),
            starts: table(&STARTS),
        }
    }
}

impl Rates {
    /// Returns the cost of submitting a stanza, which is charged whether or not the room accepts it.
    pub(crate) fn of_sending(&self, traffic: &Traffic<'_>) -> Costs<'_> {
        let (room, way, settings) = (traffic.room, traffic.way, traffic.settings);
        let mut costs = Costs::default();
        if !matches!(way, Way::Answer | Way::Exit) && !traffic.is_exempt() {
            let (user, burst_secs) = ((room, way, traffic.sender.bare_str()), traffic.burst_secs());
            costs.add(
                &self.user_stanzas,
                (user, burst_secs),
                rate(settings.user_rate, burst_secs),
                1,
            );
            let bytes = rate(settings.user_bytes, USER_BURST_SECS);
            costs.add(&self.user_bytes, user, bytes, traffic.bytes);
        }
        if traffic.standing == Standing::Stranger && way != Way::Exit {
            let domain = (room, way, traffic.origin());
            costs.add(
                &self.domain_stanzas,
                domain,
                rate(settings.room_rate, ROOM_BURST_SECS),
                1,
            );
        }
        costs
    }

    /// Returns the cost of forwarding an accepted stanza.
    pub(crate) fn of_passing_on(&self, traffic: &Traffic<'_>, request: &Request) -> Costs<'_> {
        let mut costs = Costs::default();
        let mut share = |domain: Option<&str>, part: u32, burst_secs: u32| {
            let key = (traffic.room, traffic.way, traffic.standing, domain);
            let part_of = |per_second: u32| Rate::per(per_second, part, per_second.saturating_mul(burst_secs) / part);
            let (stanzas, bytes) = (
                part_of(traffic.settings.room_rate),
                part_of(traffic.settings.room_bytes),
            );
            costs.push(&self.passed_stanzas, key, stanzas, 1, domain.is_some());
            costs.push(&self.passed_bytes, key, bytes, traffic.bytes, domain.is_some());
        };
        match (traffic.standing, traffic.way) {
            (Standing::Moderator, _) | (_, Way::Answer | Way::Room | Way::Exit) => {}
            _ if traffic.is_exempt() => {}
            (Standing::Member | Standing::LocalUser, _) => share(None, 1, ROOM_BURST_SECS),
            (Standing::Stranger, _) => {
                share(Some(traffic.origin()), DOMAIN_PART, STRANGER_BURST_SECS);
                share(None, STRANGERS_PART, ALL_STRANGERS_BURST_SECS);
            }
        }

        match request {
            Request::Message(MessageRequest::Invite(invitations)) => {
                let invitees: Vec<&Jid> = invitations.iter().map(|invitation| &invitation.to).collect();
                self.add_invitations(&mut costs, traffic, &invitees);
            }
            // These are not requests for approval: moderators submit decisions, and members only reserve a nickname.
            Request::Message(MessageRequest::SubmitForm(_)) if traffic.standing == Standing::Moderator => {}
            Request::Iq(IqRequest::Register(_))
                if matches!(traffic.standing, Standing::Moderator | Standing::Member) => {}
            Request::Message(MessageRequest::Decline(_) | MessageRequest::SubmitForm(_))
            | Request::Iq(IqRequest::Register(_)) => costs.add(&self.requests, traffic.origin(), REQUEST_RATE, 1),
            _ => {}
        }
        costs
    }

    /// Adds the cost of sending invitations. Invitations are unsolicited and reflect on this server's reputation, so
    /// they are limited across all rooms, even for owners.
    fn add_invitations<'a>(&'a self, costs: &mut Costs<'a>, traffic: &Traffic<'_>, invitees: &[&Jid]) {
        let (cx, origin) = (traffic.cx, traffic.origin());
        if cx.trust_policy().trust_of_server(traffic.sender) == Trust::Trusted {
            return;
        }
        let has_account = !counts_by_domain(cx, traffic.sender);
        let is_at_home = |invitee: &Jid| match has_account {
            true => cx.hosts().contains(invitee.domain()),
            false => cx.trust_policy().origin(invitee) == origin,
        };
        let at_home = invitees.iter().filter(|invitee| is_at_home(invitee)).count();
        let away = if has_account {
            OUTGOING_INVITATIONS
        } else {
            FOREIGN_INVITATIONS
        };
        costs.add(&self.invitations, (origin, true), HOME_INVITATIONS, at_home);
        costs.add(&self.invitations, (origin, false), away, invitees.len() - at_home);
    }

    /// Records an IQ request forwarded from one occupant to another.
    pub(crate) fn count_query(&self, asker: &Jid, asked: &Jid) {
        let (key, mut bucket) = self.queries(asker, asked);
        bucket.spend(now(), 1);
        self.answer_bytes.buckets.merge(&key, bucket, now());
    }

    fn queries(&self, asker: &Jid, asked: &Jid) -> (u64, RateLimit) {
        let key = (self.answer_bytes.hasher).hash_one(("queries", asker.bare_str(), asked.bare_str()));
        (key, self.answer_bytes.buckets.bucket(&key, QUERY_RATE))
    }

    /// Charges for forwarding a response. The room does not track requests, so a client could respond to one
    /// repeatedly.
    ///
    /// # Errors
    /// Fails like [`Costs::check`]. Either party could trigger the limit to frame the other, so a violation is recorded
    /// only against a requester who has sent too many queries.
    pub(crate) fn pay_answer(&self, traffic: &Traffic<'_>, asker: &Jid) -> Result<(), StanzaError> {
        let mut costs = Costs::default();
        let key = (asker.bare_str(), traffic.origin());
        let bytes = rate(traffic.settings.room_bytes, ROOM_BURST_SECS);
        let is_to_blame = !self.queries(asker, traffic.sender).1.wait(now()).is_zero();
        costs.push(
            &self.answer_bytes,
            key,
            bytes,
            traffic.bytes.max(ANSWER_BYTES_MIN),
            is_to_blame,
        );
        costs.pay(traffic.cx, asker)
    }

    /// Returns the cost of starting a room for a remote domain. Even a nonexistent room requires a cluster consensus
    /// round.
    pub(crate) fn of_start(&self, domain: &str) -> Costs<'_> {
        let mut costs = Costs::default();
        costs.add(&self.starts, domain, START_RATE, 1);
        costs
    }
}

impl Traffic<'_> {
    /// Returns whether the stanza is exempt from the room's rate limits.
    ///
    /// A conference focus sends stanzas to hundreds of occupants in a burst. That costs no more than sending to them
    /// directly, and the room queue provides backpressure.
    fn is_exempt(&self) -> bool {
        let is_local_moderator = || self.standing == Standing::Moderator && !counts_by_domain(self.cx, self.sender);
        self.way == Way::Individuals && (is_local_moderator() || self.is_trusted())
    }

    /// Returns the sender's burst size in seconds. Bulk traffic gets more: moderators edit long lists with one request
    /// per entry, and a joining client fetches every occupant's vCard.
    fn burst_secs(&self) -> u32 {
        let is_bulk = match (self.standing, self.way) {
            (Standing::Stranger, _) => false,
            (Standing::Moderator, Way::Individuals | Way::Room) => true,
            (_, Way::Individuals) => self.is_iq,
            (Standing::LocalUser, _) => false,
            (Standing::Member | Standing::Moderator, _) => self.is_trusted(),
        };
        if is_bulk { BULK_BURST_SECS } else { USER_BURST_SECS }
    }

    /// Returns whether the sender is a component or was allowlisted by an administrator. Other rooms are not trusted,
    /// because they relay arbitrary users' content.
    fn is_trusted(&self) -> bool {
        self.cx.trust_policy().trust_of_server(self.sender) == Trust::Trusted
            && !self.cx.trust_policy().is_relay(self.sender)
    }

    fn origin(&self) -> &str {
        self.cx.trust_policy().origin(self.sender)
    }
}

fn rate(per_second: u32, burst_secs: u32) -> Rate {
    Rate::per_second(per_second, per_second.saturating_mul(burst_secs))
}

impl<'a> Costs<'a> {
    fn add(&mut self, table: &'a Table, key: impl Hash, rate: Rate, amount: usize) {
        self.push(table, key, rate, amount, true);
    }

    fn push(&mut self, table: &'a Table, key: impl Hash, rate: Rate, amount: usize, is_own: bool) {
        if amount > 0 {
            let key = table.hasher.hash_one(key);
            self.0.push(Cost {
                table,
                key,
                rate,
                amount,
                is_own,
            });
        }
    }

    /// Checks that every bucket has enough tokens, without consuming any.
    ///
    /// # Errors
    /// Returns `resource-constraint` if one does not. Unless that bucket is shared, a violation is recorded against
    /// `sender`.
    pub(crate) fn check(&self, cx: &Context, sender: &Jid) -> Result<(), StanzaError> {
        let now = now();
        let is_too_much = |cost: &&Cost<'_>| {
            let mut bucket = cost.table.buckets.bucket(&cost.key, cost.rate);
            bucket.try_spend(now, cost.amount).is_err()
        };
        let Some(cost) = self.0.iter().filter(is_too_much).min_by_key(|cost| !cost.is_own) else {
            return Ok(());
        };
        cost.table.limit.count_refusal();
        if cost.is_own {
            cx.note_excess(sender, cost.table.limit);
        }
        Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "too many messages, invitations or changes in a short time; try again later",
        ))
    }

    /// Consumes the tokens.
    ///
    /// # Errors
    /// Fails like [`Costs::check`], in which case nothing is consumed.
    pub(crate) fn pay(&self, cx: &Context, sender: &Jid) -> Result<(), StanzaError> {
        self.check(cx, sender)?;
        let now = now();
        for cost in &self.0 {
            // This can fail only in a race with another room, which lets one extra stanza through.
            let _ = cost.table.buckets.try_spend(&cost.key, cost.rate, now, cost.amount);
        }
        Ok(())
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
