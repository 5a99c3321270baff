//! Rates at which a remote domain may write to accounts that do not know the sender.
//!
//! An excess is refused, not delayed: the stanzas of contacts come on the same streams. Accounts that do not exist count
//! like all others, so the rates do not show which ones exist.

use limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::{Condition, IqType, Jid, Kind, MessageType, PresenceType, StanzaError};
use tokio::time::Instant;

use crate::{Account, Flow, Router, Trust, should_store};

/// Stanzas of one domain that are not stored. People who meet in a room fetch each other's avatars and keys.
const OTHER_RATE: Rate = Rate::per_second(200, 50_000);

pub(crate) const MESSAGES: Limit = Limit {
    name: "s2s_stranger_messages",
    subject: "Messages and contact requests in an hour, from other servers to accounts that do not know the sender",
    unit: Unit::Count,
    bounds: &[
        ("remote domain", Bound::Property("s2s.stranger_messages")),
        ("remote address", Bound::PartOf("s2s.stranger_messages", 2)),
    ],
    excess: "The stanza is refused.",
};
pub(crate) const REQUESTS: Limit = Limit {
    name: "s2s_stranger_requests",
    subject: "IQs and other stanzas that are not stored, from other servers to accounts that do not know the sender",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(OTHER_RATE))],
    excess: "The stanza is refused.",
};
pub(crate) const PRESENCE: Limit = Limit {
    name: "s2s_stranger_presence",
    subject: "Presence from other servers to accounts that do not know the sender",
    unit: Unit::Count,
    bounds: &[("remote domain", Bound::Rate(OTHER_RATE))],
    excess: "The presence is dropped. An error would show that the account is online.",
};

/// Rates by registrable domain, or by bare JID.
pub(crate) struct RemoteStrangers {
    domain_messages: KeyedRate<String>,
    address_messages: KeyedRate<String>,
    requests: KeyedRate<String>,
    /// It counts only for accounts that are online. So its sender must not be able to measure it.
    presence: KeyedRate<String>,
}

impl Default for RemoteStrangers {
    fn default() -> Self {
        Self {
            domain_messages: KeyedRate::new(&MESSAGES),
            address_messages: KeyedRate::new(&MESSAGES),
            requests: KeyedRate::new(&REQUESTS),
            presence: KeyedRate::new(&PRESENCE),
        }
    }
}

impl RemoteStrangers {
    /// Counts a message, if the rates of its sender and of the domain both have room.
    fn admit_message(&self, sender: &Jid, per_hour: u32, now: std::time::Instant) -> bool {
        let half = per_hour.div_ceil(2);
        // By default one address can invite 2,000 people at once. A spammer still leaves room for the others of a domain.
        let (domain_rate, address_rate) = (Rate::per(per_hour, 3600, half), Rate::per(half, 3600, half - half / 5));
        let (address, domain) = (sender.bare_str(), sender.registrable_domain());
        let mut of_address = self.address_messages.bucket(address, address_rate);
        if of_address.try_spend(now, 1).is_err() {
            MESSAGES.count_refusal();
            return false;
        }
        let is_admitted = self.domain_messages.try_spend(domain, domain_rate, now, 1).is_ok();
        if is_admitted {
            self.address_messages.merge(address, of_address, now);
        }
        is_admitted
    }
}

impl Router {
    /// Counts a stanza for a local address, if it is from a remote stranger. `account` has its profile loaded; `None`: the
    /// recipient does not exist. Returns false if the stanza must be dropped.
    ///
    /// # Errors
    /// `resource-constraint` if the sender has reached a limit.
    pub(crate) fn admit_remote_stranger(
        &self,
        flow: &Flow<'_>,
        account: Option<&Account>,
    ) -> Result<bool, StanzaError> {
        let is_new = flow.sender.is_none() && flow.hops == 0 && !flow.is_counted;
        let is_remote = |sender: &&Jid| is_new && !self.services().is_local(sender.domain());
        let Some(sender) = flow.stanza.from.as_ref().filter(is_remote) else {
            return Ok(true);
        };
        let trust = account.map_or_else(|| self.trust_of_server(sender), |account| self.trust(account, sender));
        if trust != Trust::RemoteStranger {
            return Ok(true);
        }
        let (rates, now) = (&self.remote_strangers, Instant::now().into_std());
        let admit = |rate: &KeyedRate<String>| rate.try_spend(sender.registrable_domain(), OTHER_RATE, now, 1).is_ok();
        let (limit, is_admitted) = match flow.stanza.kind {
            // Users ask strangers, and must get the answers.
            Kind::Iq(IqType::Result | IqType::Error)
            | Kind::Message(MessageType::Error)
            | Kind::Presence(PresenceType::Error) => return Ok(true),
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => {
                let is_admitted = admit(&rates.presence);
                if !is_admitted {
                    self.note_excess(sender, &PRESENCE);
                }
                return Ok(is_admitted);
            }
            kind if kind == Kind::Presence(PresenceType::Subscribe) || should_store(&flow.stanza) => {
                let per_hour = self.trust_settings.load().domain_messages;
                (&MESSAGES, rates.admit_message(sender, per_hour, now))
            }
            _ => (&REQUESTS, admit(&rates.requests)),
        };
        if is_admitted {
            return Ok(true);
        }
        self.note_excess(sender, limit);
        let text = "your domain sends too much to people who do not know the sender; try again later";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }
}
