//! Rate limits for stanzas from remote strangers: users of other XMPP servers who are not the recipient's contacts.
//!
//! Excess stanzas are rejected rather than delayed, because slowing down an s2s stream would also delay stanzas from
//! contacts. Stanzas to nonexistent accounts are counted as well, so the limits do not reveal which accounts exist.

use std::sync::Arc;

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::{Condition, IqType, Jid, Kind, MessageType, PresenceType, StanzaError};
use router::{
    Account, ContentBarrier, Core, Router, RoutingState, Services, StanzaView, Tracer, Trust, TrustPolicy, Verdict,
    is_solicited, over_quota_error, should_store,
};
use tokio::time::Instant;

use crate::SenderStats;

/// Per-domain rate for stanzas that users never see. It is generous because room occupants fetch each other's avatars
/// and keys.
const BACKGROUND_RATE: Rate = Rate::per_second(200, 50_000);
/// Rate limit for each JID once its domain has only its reserve left, which is the last tenth of the domain's burst
/// allowance. It is low enough that a few JIDs cannot exhaust the reserve.
const RESERVE_RATE: Rate = Rate::per(10, 3600, 10);

const JID_AT_LIMIT: &str = "you are sending too much to users who do not know you; try again later";
const DOMAIN_AT_LIMIT: &str = "your domain is sending too much to users who do not know the sender; try again later";

pub(crate) const MESSAGES: Limit = Limit {
    name: "s2s_stranger_messages",
    subject: "Messages and contact requests per hour from strangers on remote servers",
    unit: Unit::Count,
    bounds: &[
        ("remote domain", Bound::Property("s2s.stranger_messages")),
        ("remote JID", Bound::FractionOf("s2s.stranger_messages", 2)),
        (
            "remote JID, once its domain is down to the reserve",
            Bound::Rate(RESERVE_RATE),
        ),
    ],
    when_exceeded: "The stanza is rejected.",
};
pub(crate) const REQUESTS: Limit = Limit {
    name: "s2s_stranger_requests",
    subject: "IQs, chat states and solicited notifications from strangers on remote servers",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(BACKGROUND_RATE))],
    when_exceeded: "The stanza is rejected.",
};
pub(crate) const PRESENCE: Limit = Limit {
    name: "s2s_stranger_presence",
    subject: "Presence from strangers on remote servers",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(BACKGROUND_RATE))],
    when_exceeded: "The presence is dropped, because an error would reveal that the account is online.",
};

/// Rate limiters keyed by registrable domain or bare JID.
pub(crate) struct RateLimiters {
    domain_messages: KeyedRate<String>,
    jid_messages: KeyedRate<String>,
    /// Messages that each JID has drawn from its domain's reserve.
    reserve_messages: KeyedRate<String>,
    requests: KeyedRate<String>,
    /// Presence has its own limiter because it is charged only when the recipient is online. A sender who could observe
    /// this limiter would learn whether the recipient is online.
    presence: KeyedRate<String>,
}

impl Default for RateLimiters {
    fn default() -> Self {
        Self {
            domain_messages: KeyedRate::new(&MESSAGES),
            jid_messages: KeyedRate::new(&MESSAGES),
            reserve_messages: KeyedRate::new(&MESSAGES),
            requests: KeyedRate::new(&REQUESTS),
            presence: KeyedRate::new(&PRESENCE),
        }
    }
}

impl RateLimiters {
    /// Admits a message if both the sender and its domain are within their rate limits.
    ///
    /// The last tenth of the domain's burst is a reserve that each JID can only draw on slowly, so spammers cannot
    /// starve other users on their domain.
    ///
    /// # Errors
    /// Returns the error text for the sender.
    fn admit_message(&self, sender: &Jid, per_hour: u32, now: std::time::Instant) -> Result<(), &'static str> {
        let half_hourly_limit = per_hour.div_ceil(2);
        let domain_rate = |burst| Rate::per(per_hour, 3600, burst);
        // With the default rate, one JID can invite 2,000 users in a single burst.
        let jid_rate = Rate::per(half_hourly_limit, 3600, half_hourly_limit - half_hourly_limit / 5);
        let jid = sender.bare_str();
        let domain = sender.registrable_domain();
        let reject = |text| {
            MESSAGES.count_rejection();
            text
        };

        // Work on copies of the per-JID buckets, and write them back only if the message is admitted.
        let mut jid_bucket = self.jid_messages.bucket(jid, jid_rate);
        jid_bucket.try_spend(now, 1).map_err(|_| reject(JID_AT_LIMIT))?;
        let mut reserve_bucket = self.reserve_messages.bucket(jid, RESERVE_RATE);
        let mut above_reserve = self
            .domain_messages
            .bucket(domain, domain_rate(half_hourly_limit - half_hourly_limit / 10));
        if above_reserve.try_spend(now, 1).is_err() {
            reserve_bucket.try_spend(now, 1).map_err(|_| reject(DOMAIN_AT_LIMIT))?;
        }
        let spent = self
            .domain_messages
            .try_spend(domain, domain_rate(half_hourly_limit), now, 1);
        spent.map_err(|_| DOMAIN_AT_LIMIT)?;

        self.jid_messages.merge(jid, jid_bucket, now);
        self.reserve_messages.merge(jid, reserve_bucket, now);
        Ok(())
    }
}

/// Rate-limits remote strangers.
pub struct RemoteStrangerLimiter {
    services: Arc<Services>,
    trust_policy: Arc<TrustPolicy>,
    tracer: Arc<Tracer>,
    senders: Arc<SenderStats>,
    rates: RateLimiters,
}

impl RemoteStrangerLimiter {
    pub(crate) fn new(core: &Core, senders: &Arc<SenderStats>) -> Self {
        Self {
            services: core.services.clone(),
            trust_policy: core.trust_policy.clone(),
            tracer: core.tracer.clone(),
            senders: senders.clone(),
            rates: RateLimiters::default(),
        }
    }

    /// Routing stage that rate-limits stanzas from remote strangers.
    pub fn limit_rate<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        self.admit_remote_stranger(flow, flow.recipient.as_deref()).into()
    }

    /// Charges a stanza from a remote stranger against the rate limits. Returns `false` if it must be silently dropped.
    ///
    /// `account` is the local recipient with its profile loaded, or `None` if the recipient does not exist.
    ///
    /// # Errors
    /// Returns `resource-constraint` if the sender has reached a limit.
    fn admit_remote_stranger(&self, flow: &RoutingState<'_>, account: Option<&Account>) -> Result<bool, StanzaError> {
        let needs_charge = flow.sender_session.is_none() && flow.hops == 0 && !flow.is_quota_charged && !flow.is_bounce;
        let is_remote = |sender: &&Jid| needs_charge && !self.services.is_local(sender.domain());
        let relayed_for = self.relayed_for(flow, account).filter(is_remote);
        let Some(sender) = relayed_for.or(flow.stanza.from.as_ref().filter(is_remote)) else {
            return Ok(true);
        };
        let trust = account.map_or_else(
            || self.trust_policy.trust_for_server(sender),
            |account| self.trust_policy.trust(account, sender),
        );
        if trust != Trust::RemoteStranger {
            return Ok(true);
        }

        let rates = &self.rates;
        let now = Instant::now().into_std();
        let admit = |rate: &KeyedRate<String>| {
            rate.try_spend(sender.registrable_domain(), BACKGROUND_RATE, now, 1)
                .is_ok()
        };
        let view = StanzaView::new(&flow.stanza);
        let (limit, admitted) = match flow.stanza.kind {
            // Responses to a user's own requests must always get through.
            Kind::Iq(IqType::Result | IqType::Error) => return Ok(true),
            Kind::Message(MessageType::Error) | Kind::Presence(PresenceType::Error) if !view.is_visible() => {
                return Ok(true);
            }
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable | PresenceType::Error) => {
                let is_admitted = admit(&rates.presence);
                if !is_admitted {
                    self.senders.record_violation(sender, &PRESENCE);
                }
                return Ok(is_admitted);
            }
            _ if counts_as_message(&view, account) => {
                let per_hour = self.trust_policy.settings().stranger_messages_per_hour;
                (&MESSAGES, rates.admit_message(sender, per_hour, now))
            }
            _ => (&REQUESTS, admit(&rates.requests).then_some(()).ok_or(DOMAIN_AT_LIMIT)),
        };

        let Err(text) = admitted else { return Ok(true) };
        self.senders.record_violation(sender, limit);
        self.tracer.trace_flow(flow, router::Step::RateExceeded);
        // Use the quota error for a relayed message, because rooms do not pass any other error back to the author.
        if relayed_for.is_some() {
            return Err(over_quota_error());
        }
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    /// Returns the user on whose behalf a local service is relaying an unsolicited message, such as an invitation.
    fn relayed_for<'f>(&self, flow: &'f RoutingState<'_>, account: Option<&Account>) -> Option<&'f Jid> {
        let initiator = flow.initiator.as_ref()?;
        let message = &flow.stanza;
        let is_unsolicited = matches!(message.kind, Kind::Message(_))
            && self.trust_policy.is_relay(message.from.as_ref()?)
            && account.is_none_or(|account| self.trust_policy.effective_sender(account, message).trust.is_stranger());
        is_unsolicited.then_some(initiator)
    }
}

/// Returns whether a stanza counts against the stricter rate limit for messages, because it would be stored or would be
/// shown to a recipient who did not ask for it.
fn counts_as_message(view: &StanzaView<'_>, account: Option<&Account>) -> bool {
    match view.stanza().kind {
        Kind::Message(_) if should_store(view.stanza()) => true,
        Kind::Message(_) => {
            view.meets_threshold(ContentBarrier::StrangerRate)
                && !account.is_some_and(|recipient| is_solicited(recipient, view))
        }
        Kind::Presence(kind) => kind == PresenceType::Subscribe || view.is_visible(),
        Kind::Iq(_) => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::{Duration, Instant};

    use super::*;

    /// Sends messages until one is rejected. Returns the number admitted and the error text.
    fn flood(rates: &RateLimiters, user: &str, now: Instant) -> (usize, &'static str) {
        let sender = format!("{user}@big.example").parse().unwrap();
        let rejection = |count| Some((count, rates.admit_message(&sender, 5_000, now).err()?));
        (0..).find_map(rejection).unwrap()
    }

    #[test]
    fn spammers_do_not_starve_other_users_on_their_domain() {
        let rates = RateLimiters::default();
        let start = Instant::now();
        assert_eq!(flood(&rates, "a", start), (2_000, JID_AT_LIMIT));
        assert_eq!(flood(&rates, "b", start), (260, DOMAIN_AT_LIMIT));
        for second in 1..=7_200 {
            let now = start + Duration::from_secs(second);
            for spammer in ["a", "b", "c", "d", "e"] {
                flood(&rates, spammer, now);
            }
            if second % 60 == 0 {
                assert!(flood(&rates, &format!("new{second}"), now).0 >= 10, "{second}");
            }
        }
    }

    #[test]
    fn rotating_jids_cannot_exceed_domain_limit() {
        let rates = RateLimiters::default();
        let now = Instant::now();
        let admitted = (0..100).map(|number| flood(&rates, &format!("n{number}"), now).0);
        assert_eq!(admitted.sum::<usize>(), 2_500);
    }
}
