//! Token-bucket rate limits for room traffic.
//!
//! Per-sender limits count everything that a sender submits. Shared limits count only what the room actually forwards,
//! so a user who may not speak cannot exhaust them. Members, other local users and *strangers* (remote users and guests
//! who are not members) each have separate shared buckets, and moderators are exempt from shared limits.
//!
//! Local accounts and components are delayed on their own node instead of being rejected (see `throttle`). Any other
//! sender who exhausts a bucket of their own is *blamed*: the violation is recorded as a sign of abuse.

use std::{
    hash::{BuildHasher, Hash, RandomState},
    time::{Duration, Instant},
};

use base::limits::{Bound, KeyedRate, Limit, Rate, RateLimit, Unit};
use protocol::{Condition, Jid, StanzaError};
use router::{Context, Trust};

use crate::{
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    settings::Settings,
    state::RoomState,
    trust_level::{TrustLevel, is_limited_by_domain},
};

/// Per-user burst size, in seconds' worth of the sustained rate.
const USER_BURST_SECS: u32 = 10;
/// Stanza burst size for legitimate bulk traffic; see [`Traffic::burst_secs`].
const BULK_BURST_SECS: u32 = 100;
/// Burst size of the buckets shared by members and by local users, thousands of whom may rejoin after a restart.
const ROOM_BURST_SECS: u32 = 15;
/// Burst size for strangers from one domain, hundreds of whom may rejoin after their server restarts.
const STRANGER_BURST_SECS: u32 = 30;
/// Burst size for all strangers combined.
///
/// A client whose inbox fills up is removed from the room (see `slow_readers`). So that strangers cannot force this,
/// their burst plus whatever they may send to the client directly must stay below that threshold.
const ALL_STRANGERS_BURST_SECS: u32 = 20;
/// All strangers combined get half of the room's rate.
const STRANGERS_DIVISOR: u32 = 2;
/// The strangers from one domain get an eighth of the room's rate.
const DOMAIN_DIVISOR: u32 = 8;
/// Minimum size charged per response, which also bounds the number of responses.
const MIN_RESPONSE_BYTES: usize = 1024;

/// Invitations to users on the inviter's own server. Generous, because an owner may invite an entire company.
const SAME_SERVER_INVITATIONS: Rate = Rate::per(60, 60, 2000);
/// Invitations from a local user to remote users.
const OUTGOING_INVITATIONS: Rate = Rate::per(6, 60, 100);
/// Invitations from a remote domain to users outside that domain.
const CROSS_DOMAIN_INVITATIONS: Rate = Rate::per(3, 60, 20);
/// Voice requests, membership requests and declined invitations from one account or remote domain.
const REQUEST_RATE: Rate = Rate::per(30, 60, 100);
/// Normal rate of the IQs that a client automatically sends to one other occupant. It is not enforced, but a requester
/// who exceeds it is blamed if the responses hit their limit.
const QUERY_RATE: Rate = Rate::per(6, 60, 20);
/// Rooms that one remote domain causes to be loaded or created.
const START_RATE: Rate = Rate::per_second(5, 1000);

const ROOM_RATE_PROPERTY: &str = "muc.room_rate_per_second";
const ROOM_BYTE_RATE_PROPERTY: &str = "muc.room_bytes_per_second";
const STANZA_REJECTED: &str = "The stanza is rejected.";

pub(crate) const USER_STANZAS: Limit = Limit {
    name: "muc_user_stanzas",
    subject: "Stanzas per user per second, counted separately for broadcasts, individual occupants and the room itself",
    unit: Unit::Count,
    bounds: &[("user in a room", Bound::Property("muc.user_rate_per_second"))],
    when_exceeded: "Local accounts and components are throttled. Stanzas from remote users and guests are rejected. Trusted \
         senders and local moderators are exempt when sending to individual occupants.",
};
pub(crate) const USER_BYTES: Limit = Limit {
    name: "muc_user_bytes",
    subject: "Data sent by one user to a room per second",
    unit: Unit::Bytes,
    bounds: &[("user in a room", Bound::Property("muc.user_bytes_per_second"))],
    when_exceeded: USER_STANZAS.when_exceeded,
};
pub(crate) const DOMAIN_STANZAS: Limit = Limit {
    name: "muc_domain_stanzas",
    subject: "Stanzas from strangers to a room per second, including rejected and ignored ones",
    unit: Unit::Count,
    bounds: &[("remote domain in a room", Bound::Property(ROOM_RATE_PROPERTY))],
    when_exceeded: STANZA_REJECTED,
};
pub(crate) const FORWARDED_STANZAS: Limit = Limit {
    name: "muc_passed_stanzas",
    subject: "Stanzas forwarded by a room per second, counted separately for broadcasts and individual occupants",
    unit: Unit::Count,
    bounds: &[
        ("members", Bound::Property(ROOM_RATE_PROPERTY)),
        ("local users", Bound::Property(ROOM_RATE_PROPERTY)),
        (
            "strangers",
            Bound::FractionOf(ROOM_RATE_PROPERTY, STRANGERS_DIVISOR as usize),
        ),
        (
            "remote domain",
            Bound::FractionOf(ROOM_RATE_PROPERTY, DOMAIN_DIVISOR as usize),
        ),
    ],
    when_exceeded: "Local accounts and components are throttled. Stanzas from remote users and guests are rejected. Owners, \
         administrators and moderators are exempt.",
};
pub(crate) const FORWARDED_BYTES: Limit = Limit {
    name: "muc_passed_bytes",
    subject: "Data forwarded by a room per second",
    unit: Unit::Bytes,
    bounds: &[
        ("members", Bound::Property(ROOM_BYTE_RATE_PROPERTY)),
        ("local users", Bound::Property(ROOM_BYTE_RATE_PROPERTY)),
        (
            "strangers",
            Bound::FractionOf(ROOM_BYTE_RATE_PROPERTY, STRANGERS_DIVISOR as usize),
        ),
        (
            "remote domain",
            Bound::FractionOf(ROOM_BYTE_RATE_PROPERTY, DOMAIN_DIVISOR as usize),
        ),
    ],
    when_exceeded: FORWARDED_STANZAS.when_exceeded,
};
pub(crate) const RESPONSE_BYTES: Limit = Limit {
    name: "muc_answer_bytes",
    subject: "IQ response data forwarded to one occupant per second",
    unit: Unit::Bytes,
    bounds: &[("account or remote domain", Bound::Property(ROOM_BYTE_RATE_PROPERTY))],
    when_exceeded: "The response is dropped, because responses cannot be bounced.",
};
pub(crate) const INVITATIONS: Limit = Limit {
    name: "muc_invitations",
    subject: "Invitations forwarded by all rooms on a node",
    unit: Unit::Count,
    bounds: &[
        (
            "account or remote domain, to its own server",
            Bound::Rate(SAME_SERVER_INVITATIONS),
        ),
        ("account, to remote servers", Bound::Rate(OUTGOING_INVITATIONS)),
        (
            "remote domain, to any other domain",
            Bound::Rate(CROSS_DOMAIN_INVITATIONS),
        ),
    ],
    when_exceeded: "A local account that invites local users is throttled. Otherwise, the message containing the \
         invitations is rejected. Trusted senders are exempt.",
};
pub(crate) const REQUESTS: Limit = Limit {
    name: "muc_requests",
    subject: "Voice requests, membership requests and declined invitations across all rooms on a node",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(REQUEST_RATE))],
    when_exceeded: STANZA_REJECTED,
};
pub(crate) const ROOM_STARTS: Limit = Limit {
    name: "muc_starts",
    subject: "Rooms loaded or created for remote users",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(START_RATE))],
    when_exceeded: STANZA_REJECTED,
};

/// Token buckets for all rooms on this node.
pub(crate) struct RateLimiters {
    user_stanzas: BucketTable,
    user_bytes: BucketTable,
    domain_stanzas: BucketTable,
    forwarded_stanzas: BucketTable,
    forwarded_bytes: BucketTable,
    response_bytes: BucketTable,
    invitations: BucketTable,
    requests: BucketTable,
    starts: BucketTable,
}

/// The token buckets for one limit. Keys are hashed because an attacker-chosen JID can be kilobytes long.
struct BucketTable {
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
    pub(crate) trust_level: TrustLevel,
    pub(crate) class: TrafficClass,
    pub(crate) is_iq: bool,
    /// Whether the sender is delayed by its own node rather than rejected by the room.
    pub(crate) is_throttled: bool,
    pub(crate) bytes: usize,
}

/// Classifies a stanza by its recipients.
///
/// Each class has its own buckets. Clients query new occupants and respond to queries automatically, and that traffic
/// must not prevent their users from speaking or banning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum TrafficClass {
    Broadcast,
    /// Sent to individual occupants or invitees.
    Directed,
    /// A response or error, triggered by another entity.
    Response,
    /// Handled or ignored by the room itself.
    Room,
    /// An occupant leaving, which is never rate limited.
    Leave,
}

/// The tokens that a stanza needs from each bucket. Either all are charged or none.
#[derive(Default)]
pub(crate) struct Costs<'a>(Vec<Cost<'a>>);

struct Cost<'a> {
    table: &'a BucketTable,
    key: u64,
    rate: Rate,
    amount: usize,
    /// Whether the sender is blamed if the bucket runs out. False for shared buckets.
    blames_sender: bool,
}

impl TrafficClass {
    /// Classifies a request, assuming that the room accepts it. The result must not depend on who else is in the room,
    /// or a rejection would leak that information.
    pub(crate) fn classify(request: &Request, room: &RoomState, sender: &Jid) -> Self {
        let occupant = room.occupants.by_session(sender);
        match request {
            Request::Presence(PresenceRequest::Leave) | Request::Bounce if occupant.is_some() => Self::Leave,
            Request::Presence(PresenceRequest::Update(_)) if occupant.is_some() => Self::Broadcast,
            Request::Presence(PresenceRequest::Join(_))
            | Request::Message(
                MessageRequest::Groupchat
                | MessageRequest::Post(_)
                | MessageRequest::Retract(_)
                | MessageRequest::ChangeSubject,
            ) => Self::Broadcast,
            Request::Iq(IqRequest::ToOccupant(nick)) if occupant.is_some_and(|own| own.nick.as_str() == nick) => {
                Self::Room
            }
            Request::Message(_) | Request::Iq(IqRequest::ToOccupant(_)) => Self::Directed,
            Request::Iq(IqRequest::ResponseToOccupant(_)) | Request::Bounce | Request::Rejection(_) => Self::Response,
            Request::Presence(_) | Request::Iq(_) | Request::Ignore => Self::Room,
        }
    }
}

impl Default for RateLimiters {
    fn default() -> Self {
        let table = |limit: &'static Limit| BucketTable {
            limit,
            buckets: KeyedRate::new(limit),
            hasher: RandomState::new(),
        };
        Self {
            user_stanzas: table(&USER_STANZAS),
            user_bytes: table(&USER_BYTES),
            domain_stanzas: table(&DOMAIN_STANZAS),
            forwarded_stanzas: table(&FORWARDED_STANZAS),
            forwarded_bytes: table(&FORWARDED_BYTES),
            response_bytes: table(&RESPONSE_BYTES),
            invitations: table(&INVITATIONS),
            requests: table(&REQUESTS),
            starts: table(&ROOM_STARTS),
        }
    }
}

impl RateLimiters {
    /// Returns the cost of submitting a stanza, which is charged whether or not the room accepts it.
    pub(crate) fn sending_costs(&self, traffic: &Traffic<'_>) -> Costs<'_> {
        let room = traffic.room;
        let class = traffic.class;
        let settings = traffic.settings;
        let mut costs = Costs::default();
        if !matches!(class, TrafficClass::Response | TrafficClass::Leave) && !traffic.is_exempt() {
            let user = (room, class, traffic.sender.bare_str());
            let burst_secs = traffic.burst_secs();
            costs.add(
                &self.user_stanzas,
                (user, burst_secs),
                rate(settings.user_rate, burst_secs),
                1,
            );
            // Requests to the room itself are not forwarded, and a local sender's stream has its own data rate limit.
            if !(traffic.is_throttled && class == TrafficClass::Room) {
                let bytes = rate(settings.user_bytes, USER_BURST_SECS);
                costs.add(&self.user_bytes, user, bytes, traffic.bytes);
            }
        }
        if traffic.trust_level == TrustLevel::Stranger && class != TrafficClass::Leave {
            let domain = (room, class, traffic.origin());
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
    pub(crate) fn forwarding_costs(&self, traffic: &Traffic<'_>, request: &Request) -> Costs<'_> {
        let mut costs = Costs::default();
        let mut add_shared = |domain: Option<&str>, divisor: u32, burst_secs: u32| {
            let key = (traffic.room, traffic.class, traffic.trust_level, domain);
            let scaled =
                |per_second: u32| Rate::per(per_second, divisor, per_second.saturating_mul(burst_secs) / divisor);
            let stanzas = scaled(traffic.settings.room_rate);
            let bytes = scaled(traffic.settings.room_bytes);
            costs.push(&self.forwarded_stanzas, key, stanzas, 1, domain.is_some());
            costs.push(&self.forwarded_bytes, key, bytes, traffic.bytes, domain.is_some());
        };
        match (traffic.trust_level, traffic.class) {
            (TrustLevel::Moderator, _) | (_, TrafficClass::Response | TrafficClass::Room | TrafficClass::Leave) => {}
            _ if traffic.is_throttled || traffic.is_exempt() => {}
            (TrustLevel::Member | TrustLevel::LocalUser, _) => add_shared(None, 1, ROOM_BURST_SECS),
            (TrustLevel::Stranger, _) => {
                add_shared(Some(traffic.origin()), DOMAIN_DIVISOR, STRANGER_BURST_SECS);
                add_shared(None, STRANGERS_DIVISOR, ALL_STRANGERS_BURST_SECS);
            }
        }

        match request {
            Request::Message(MessageRequest::Invite(invitations)) => {
                let invitees: Vec<&Jid> = invitations.iter().map(|invitation| &invitation.to).collect();
                self.add_invitations(&mut costs, traffic, &invitees);
            }
            // These are not requests for approval: moderators submit decisions, and members only reserve a nickname.
            Request::Message(MessageRequest::SubmitForm(_)) if traffic.trust_level == TrustLevel::Moderator => {}
            Request::Iq(IqRequest::Register(_))
                if matches!(traffic.trust_level, TrustLevel::Moderator | TrustLevel::Member) => {}
            Request::Message(MessageRequest::Decline(_) | MessageRequest::SubmitForm(_))
            | Request::Iq(IqRequest::Register(_)) => costs.add(&self.requests, traffic.origin(), REQUEST_RATE, 1),
            _ => {}
        }
        costs
    }

    /// Returns a throttled sender's share of the room's limits.
    ///
    /// The sender's node cannot tell whether the room will accept the stanza. So that nobody can delay the occupants who
    /// may speak, voiceless senders have separate buckets, as does each component with its many addresses.
    pub(crate) fn throttled_shared_costs(&self, traffic: &Traffic<'_>, is_voiceless: bool) -> Costs<'_> {
        let mut costs = Costs::default();
        if traffic.trust_level == TrustLevel::Moderator || traffic.class == TrafficClass::Room || traffic.is_exempt() {
            return costs;
        }

        let domain = traffic.sender.domain();
        let component = (!traffic.cx.hosts().contains(domain)).then_some(domain);
        let key = (
            traffic.room,
            traffic.class,
            traffic.trust_level,
            component,
            is_voiceless,
        );
        let stanzas = rate(traffic.settings.room_rate, ROOM_BURST_SECS);
        let bytes = rate(traffic.settings.room_bytes, ROOM_BURST_SECS);
        costs.push(&self.forwarded_stanzas, key, stanzas, 1, false);
        costs.push(&self.forwarded_bytes, key, bytes, traffic.bytes, false);
        costs
    }

    /// Returns the cost of a throttled sender's invitations to local users.
    pub(crate) fn local_invitation_costs(&self, traffic: &Traffic<'_>, invitees: &[Jid]) -> Costs<'_> {
        let mut costs = Costs::default();
        if !traffic.is_trusted() {
            let hosts = traffic.cx.hosts();
            let local = invitees.iter().filter(|invitee| hosts.contains(invitee.domain()));
            costs.add(
                &self.invitations,
                (traffic.origin(), true),
                SAME_SERVER_INVITATIONS,
                local.count(),
            );
        }
        costs
    }

    /// Adds the cost of sending invitations. Invitations are unsolicited and reflect on this server's reputation, so
    /// they are limited across all rooms, even for owners.
    fn add_invitations<'a>(&'a self, costs: &mut Costs<'a>, traffic: &Traffic<'_>, invitees: &[&Jid]) {
        let cx = traffic.cx;
        let origin = traffic.origin();
        if cx.trust_policy().trust_for_server(traffic.sender) == Trust::Trusted {
            return;
        }
        let has_account = !is_limited_by_domain(cx, traffic.sender);
        let is_on_same_server = |invitee: &Jid| match has_account {
            true => cx.hosts().contains(invitee.domain()),
            false => cx.trust_policy().origin(invitee) == origin,
        };
        let same_server = invitees.iter().filter(|invitee| is_on_same_server(invitee)).count();
        let cross_server_rate = if has_account {
            OUTGOING_INVITATIONS
        } else {
            CROSS_DOMAIN_INVITATIONS
        };
        // The boolean in the key separates the same-server bucket from the cross-server one.
        if !traffic.is_throttled {
            costs.add(&self.invitations, (origin, true), SAME_SERVER_INVITATIONS, same_server);
        }
        costs.add(
            &self.invitations,
            (origin, false),
            cross_server_rate,
            invitees.len() - same_server,
        );
    }

    /// Records an IQ request forwarded from one occupant to another.
    pub(crate) fn count_query(&self, requester: &Jid, target: &Jid) {
        let (key, mut bucket) = self.query_bucket(requester, target);
        bucket.spend(now(), 1);
        self.response_bytes.buckets.merge(&key, bucket, now());
    }

    fn query_bucket(&self, requester: &Jid, target: &Jid) -> (u64, RateLimit) {
        let key = (self.response_bytes.hasher).hash_one(("queries", requester.bare_str(), target.bare_str()));
        (key, self.response_bytes.buckets.bucket(&key, QUERY_RATE))
    }

    /// Charges for forwarding an IQ response to `requester`. Responses need their own limit because the room does not
    /// track requests, so a client could respond to one repeatedly.
    ///
    /// # Errors
    /// Fails like [`Costs::check`]. The responder is never blamed, since the requester could provoke the violation by
    /// sending many queries. The requester is blamed only after exceeding `QUERY_RATE`, since the responder could
    /// provoke it by sending many responses.
    pub(crate) fn charge_response(&self, traffic: &Traffic<'_>, requester: &Jid) -> Result<(), StanzaError> {
        let mut costs = Costs::default();
        let key = (requester.bare_str(), traffic.origin());
        let bytes = rate(traffic.settings.room_bytes, ROOM_BURST_SECS);
        let is_to_blame = !self.query_bucket(requester, traffic.sender).1.wait(now()).is_zero();
        costs.push(
            &self.response_bytes,
            key,
            bytes,
            traffic.bytes.max(MIN_RESPONSE_BYTES),
            is_to_blame,
        );
        costs.charge(traffic.cx, requester)
    }

    /// Returns the cost of starting a room task at a remote domain's request. This is limited because choosing the node
    /// that runs the task takes a cluster consensus round, even if the room does not exist.
    pub(crate) fn start_costs(&self, domain: &str) -> Costs<'_> {
        let mut costs = Costs::default();
        costs.add(&self.starts, domain, START_RATE, 1);
        costs
    }
}

impl Traffic<'_> {
    /// Returns whether the stanza is exempt from the room's rate limits.
    ///
    /// Stanzas to individual occupants are exempt if they come from a local moderator or a trusted sender, such as the
    /// focus component that coordinates a video conference and addresses hundreds of occupants in a burst. That costs
    /// no more than sending to them directly, and the room queue provides backpressure.
    fn is_exempt(&self) -> bool {
        let is_local_moderator =
            || self.trust_level == TrustLevel::Moderator && !is_limited_by_domain(self.cx, self.sender);
        self.class == TrafficClass::Directed && (is_local_moderator() || self.is_trusted())
    }

    /// Returns the sender's burst size in seconds. Bulk traffic gets more: moderators edit long lists with one request
    /// per entry, and a joining client fetches every occupant's vCard.
    fn burst_secs(&self) -> u32 {
        let is_bulk = match (self.trust_level, self.class) {
            (TrustLevel::Stranger, _) => false,
            // The sender's node does not know the affiliation of an owner who has not joined.
            (_, TrafficClass::Room) if self.is_throttled => true,
            (TrustLevel::Moderator, TrafficClass::Directed | TrafficClass::Room) => true,
            (_, TrafficClass::Directed) => self.is_iq,
            (TrustLevel::LocalUser, _) => false,
            (TrustLevel::Member | TrustLevel::Moderator, _) => self.is_trusted(),
        };
        if is_bulk { BULK_BURST_SECS } else { USER_BURST_SECS }
    }

    /// Returns whether the sender is a component or was allowlisted by an administrator. Other rooms are not trusted,
    /// because they relay arbitrary users' content.
    fn is_trusted(&self) -> bool {
        self.cx.trust_policy().trust_for_server(self.sender) == Trust::Trusted
            && !self.cx.trust_policy().is_relay(self.sender)
    }

    /// Returns the local account or remote domain that the sender's traffic is attributed to.
    fn origin(&self) -> &str {
        self.cx.trust_policy().origin(self.sender)
    }
}

fn rate(per_second: u32, burst_secs: u32) -> Rate {
    Rate::per_second(per_second, per_second.saturating_mul(burst_secs))
}

impl<'a> Costs<'a> {
    /// Adds a cost for a bucket that belongs to the sender alone.
    fn add(&mut self, table: &'a BucketTable, key: impl Hash, rate: Rate, amount: usize) {
        self.push(table, key, rate, amount, true);
    }

    fn push(&mut self, table: &'a BucketTable, key: impl Hash, rate: Rate, amount: usize, blames_sender: bool) {
        if amount > 0 {
            let key = table.hasher.hash_one(key);
            self.0.push(Cost {
                table,
                key,
                rate,
                amount,
                blames_sender,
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
        let exceeds_limit = |cost: &&Cost<'_>| {
            let mut bucket = cost.table.buckets.bucket(&cost.key, cost.rate);
            bucket.try_spend(now, cost.amount).is_err()
        };
        let Some(cost) = self
            .0
            .iter()
            .filter(exceeds_limit)
            .min_by_key(|cost| !cost.blames_sender)
        else {
            return Ok(());
        };
        cost.table.limit.count_rejection();
        if cost.blames_sender {
            cx.record_limit_hit(sender, cost.table.limit);
        }
        Err(rate_limit_error())
    }

    /// Returns the time until every bucket has enough tokens, without consuming any.
    pub(crate) fn delay(&self) -> Duration {
        let now = now();
        let delays = self.0.iter().filter_map(|cost| {
            let mut bucket = cost.table.buckets.bucket(&cost.key, cost.rate);
            bucket.try_spend(now, cost.amount).err()
        });
        delays.max().unwrap_or_default()
    }

    /// Consumes the tokens, overdrawing the buckets if necessary, and returns how long the stanza must wait for them.
    /// Senders who share a bucket therefore take turns.
    pub(crate) fn reserve(&self) -> Duration {
        let now = now();
        let spend = |cost: &Cost<'_>| cost.table.buckets.spend(&cost.key, cost.rate, now, cost.amount);
        self.0.iter().map(spend).max().unwrap_or_default()
    }

    /// Consumes the tokens.
    ///
    /// # Errors
    /// Fails like [`Costs::check`], in which case nothing is consumed.
    pub(crate) fn charge(&self, cx: &Context, sender: &Jid) -> Result<(), StanzaError> {
        self.check(cx, sender)?;
        let now = now();
        for cost in &self.0 {
            // This can fail only in a race with another room, which lets one extra stanza through.
            let _ = cost.table.buckets.try_spend(&cost.key, cost.rate, now, cost.amount);
        }
        Ok(())
    }
}

pub(crate) fn rate_limit_error() -> StanzaError {
    StanzaError::with_text(
        Condition::ResourceConstraint,
        "too many messages, invitations or changes in a short time; try again later",
    )
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
