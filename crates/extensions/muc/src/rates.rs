//! Rates of the traffic in rooms.
//!
//! A sender's own rates count everything that it sends. Rates that senders share count only what a room passes on, so
//! nobody can use them up without the right to speak. Members, local users and strangers share nothing with each other,
//! and moderators share nothing at all.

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

/// After a pause, a user may send the amount of so many seconds at once.
const USER_BURST_SECS: u32 = 10;
/// The same for the number of stanzas of ordinary work that comes in bulk: see [`Traffic::burst_secs`].
const BULK_BURST_SECS: u32 = 100;
/// The same for all members, and for all local users: thousands enter at once after a restart.
const ROOM_BURST_SECS: u32 = 15;
/// The same for strangers: hundreds of one domain enter at once after a restart of their server.
const STRANGER_BURST_SECS: u32 = 30;
/// The same for all strangers together. With what they can put into an inbox themselves, it must stay below the point at
/// which a slow reader leaves the room.
const ALL_STRANGERS_BURST_SECS: u32 = 20;
/// All strangers together have a room's rate divided by this.
const STRANGERS_PART: u32 = 2;
/// The strangers of one domain have a room's rate divided by this.
const DOMAIN_PART: u32 = 8;
/// An answer counts as this many bytes at least. That limits their number, too.
const ANSWER_BYTES_MIN: usize = 1024;

/// Invitations to users at the inviter's own server. An owner may invite a whole company.
const HOME_INVITATIONS: Rate = Rate::per(60, 60, 2000);
/// Invitations of a local user to users at other servers.
const OUTGOING_INVITATIONS: Rate = Rate::per(6, 60, 100);
/// Invitations of a remote domain to users elsewhere.
const FOREIGN_INVITATIONS: Rate = Rate::per(3, 60, 20);
const REQUEST_RATE: Rate = Rate::per(30, 60, 100);
/// Requests of one occupant to another that a client may send by itself. Beyond it, the asker is to blame for the answers.
const QUERY_RATE: Rate = Rate::per(6, 60, 20);
const START_RATE: Rate = Rate::per_second(5, 1000);

const ROOM_RATE: &str = "muc.room_rate_per_second";
const ROOM_BYTE_RATE: &str = "muc.room_bytes_per_second";
const REFUSED: &str = "The stanza is refused.";

pub(crate) const USER_STANZAS: Limit = Limit {
    name: "muc_user_stanzas",
    subject: "Stanzas of one user per second: to everybody in a room, to single occupants, and to the room, each",
    unit: Unit::Count,
    bounds: &[("user in a room", Bound::Property("muc.user_rate_per_second"))],
    excess: "The stanza is refused. Trusted senders and local moderators are exempt when they write to single occupants.",
};
pub(crate) const USER_BYTES: Limit = Limit {
    name: "muc_user_bytes",
    subject: "Size of the stanzas of one user in a room, per second",
    unit: Unit::Bytes,
    bounds: &[("user in a room", Bound::Property("muc.user_bytes_per_second"))],
    excess: USER_STANZAS.excess,
};
pub(crate) const DOMAIN_STANZAS: Limit = Limit {
    name: "muc_domain_stanzas",
    subject: "Stanzas of strangers to a room per second, even if the room refuses or ignores them",
    unit: Unit::Count,
    bounds: &[("remote domain in a room", Bound::Property(ROOM_RATE))],
    excess: REFUSED,
};
pub(crate) const PASSED_STANZAS: Limit = Limit {
    name: "muc_passed_stanzas",
    subject: "Stanzas that a room passes on per second: to everybody, and to single occupants, each",
    unit: Unit::Count,
    bounds: &[
        ("members", Bound::Property(ROOM_RATE)),
        ("local users", Bound::Property(ROOM_RATE)),
        ("strangers", Bound::PartOf(ROOM_RATE, STRANGERS_PART as usize)),
        ("remote domain", Bound::PartOf(ROOM_RATE, DOMAIN_PART as usize)),
    ],
    excess: "The stanza is refused. Owners, administrators and moderators are exempt.",
};
pub(crate) const PASSED_BYTES: Limit = Limit {
    name: "muc_passed_bytes",
    subject: "Size of the stanzas that a room passes on, per second",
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
    subject: "Size of the IQ answers that a room passes on to one occupant, per second",
    unit: Unit::Bytes,
    bounds: &[("account or remote domain", Bound::Property(ROOM_BYTE_RATE))],
    excess: "The answer is dropped, because an answer cannot be refused.",
};
pub(crate) const INVITATIONS: Limit = Limit {
    name: "muc_invitations",
    subject: "Invitations that the rooms of one node pass on",
    unit: Unit::Count,
    bounds: &[
        (
            "account or remote domain, to its own server",
            Bound::Rate(HOME_INVITATIONS),
        ),
        ("account, to other servers", Bound::Rate(OUTGOING_INVITATIONS)),
        ("remote domain, to other servers", Bound::Rate(FOREIGN_INVITATIONS)),
    ],
    excess: "The message with the invitations is refused.",
};
pub(crate) const REQUESTS: Limit = Limit {
    name: "muc_requests",
    subject: "Requests for voice and for membership, and declined invitations, in the rooms of one node",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(REQUEST_RATE))],
    excess: REFUSED,
};
pub(crate) const STARTS: Limit = Limit {
    name: "muc_starts",
    subject: "Rooms that are loaded or created for users of other servers",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(START_RATE))],
    excess: REFUSED,
};

/// Buckets of all rooms on this node.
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

/// Buckets of one limit. Their keys are hashes, because an invented address can have kilobytes.
struct Table {
    limit: &'static Limit,
    buckets: KeyedRate<u64>,
    hasher: RandomState,
}

/// A stanza for a room, as the rates see it.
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

/// Recipients of a stanza. Each way has its own buckets: clients query new occupants and answer queries by themselves,
/// and that must not keep their users from speaking or banning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Way {
    Everybody,
    /// Single occupants, or invited users.
    Individuals,
    /// An answer or an error. Others cause it.
    Answer,
    /// The room itself, which may also ignore the stanza.
    Room,
    /// An occupant leaves. That is never refused.
    Exit,
}

/// Amounts that a stanza takes from buckets: from all of them, or from none.
#[derive(Default)]
pub(crate) struct Costs<'a>(Vec<Cost<'a>>);

struct Cost<'a> {
    table: &'a Table,
    key: u64,
    rate: Rate,
    amount: usize,
    /// Whether the sender is to blame if the bucket has too little. It is not if others use the bucket, too.
    is_own: bool,
}

impl Way {
    /// The way that a request takes if the room accepts it. It must not depend on who else is in the room: the sender
    /// could find that out from a refusal.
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
    /// Costs of sending a stanza, whatever the room does with it.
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

    /// Costs of passing a stanza on.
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
            // Moderators decide on requests, and members only reserve their nicknames.
            Request::Message(MessageRequest::SubmitForm(_)) if traffic.standing == Standing::Moderator => {}
            Request::Iq(IqRequest::Register(_))
                if matches!(traffic.standing, Standing::Moderator | Standing::Member) => {}
            Request::Message(MessageRequest::Decline(_) | MessageRequest::SubmitForm(_))
            | Request::Iq(IqRequest::Register(_)) => costs.add(&self.requests, traffic.origin(), REQUEST_RATE, 1),
            _ => {}
        }
        costs
    }

    /// Invitations reach users who have not chosen to be in the room, and this server gets the blame for them. So they
    /// count for all rooms together, and also for owners.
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

    /// Counts a request that the room passes on to an occupant.
    pub(crate) fn count_query(&self, asker: &Jid, asked: &Jid) {
        let (key, mut bucket) = self.queries(asker, asked);
        bucket.spend(now(), 1);
        self.answer_bytes.buckets.merge(&key, bucket, now());
    }

    fn queries(&self, asker: &Jid, asked: &Jid) -> (u64, RateLimit) {
        let key = (self.answer_bytes.hasher).hash_one(("queries", asker.bare_str(), asked.bare_str()));
        (key, self.answer_bytes.buckets.bucket(&key, QUERY_RATE))
    }

    /// Pays for passing an answer on. A room does not remember requests, so a client could answer one again and again.
    ///
    /// # Errors
    /// As [`Costs::check`]. Each side can cause that, and would get the other named. So the excess is noted only for an
    /// asker who has asked too often.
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

    /// Costs of starting a room for a remote domain. Even a room that does not exist needs a vote of the cluster.
    pub(crate) fn of_start(&self, domain: &str) -> Costs<'_> {
        let mut costs = Costs::default();
        costs.add(&self.starts, domain, START_RATE, 1);
        costs
    }
}

impl Traffic<'_> {
    /// Whether no rate of the room limits the stanza. A program that leads a meeting writes to hundreds of occupants at
    /// once. That costs no more than writing to them directly, and the room's queue slows it down.
    fn is_exempt(&self) -> bool {
        let is_local_moderator = || self.standing == Standing::Moderator && !counts_by_domain(self.cx, self.sender);
        self.way == Way::Individuals && (is_local_moderator() || self.is_trusted())
    }

    /// Seconds whose stanzas the sender may send at once. Moderators change long lists with one request for each entry,
    /// and a client that enters asks each occupant for a vCard.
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

    /// Whether the sender is a component, or an administrator has named it. Other rooms send what anybody has written.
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

    /// Checks that all buckets have their amounts, without taking any.
    ///
    /// # Errors
    /// `resource-constraint` if one has too little. The excess is noted for the sender, if the bucket is its own.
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
            "too many messages, invitations or changes in a short time; wait, and try again",
        ))
    }

    /// Takes the amounts.
    ///
    /// # Errors
    /// As [`Costs::check`]. Nothing is taken then.
    pub(crate) fn pay(&self, cx: &Context, sender: &Jid) -> Result<(), StanzaError> {
        self.check(cx, sender)?;
        let now = now();
        for cost in &self.0 {
            // Only another room can have taken it meanwhile, which lets one stanza too many pass.
            let _ = cost.table.buckets.try_spend(&cost.key, cost.rate, now, cost.amount);
        }
        Ok(())
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
