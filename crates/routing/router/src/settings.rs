//! Settings of the router.

use base::settings::{Check, Choice, Properties, StaticText};
use protocol::Jid;

use crate::{Router, TraceSettings};

/// Limits of sessions and accounts.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Trust.
    #[properties]
    pub trust: TrustSettings,
    /// These domains and their subdomains are blocked in addition to the entries on the block list. Intended for
    /// configuration files. Otherwise, use the Block list page or hearth blocklist.
    #[property("s2s.blocked", "Blocked domains", list = DOMAINS)]
    #[effects(none)]
    pub blocked_domains: Vec<Jid>,
    /// At this limit, a new login replaces the session that has been disconnected the longest.
    #[property("sessions.max_per_account", "Maximum sessions per account", range = 1..=100, restart)]
    #[default(10)]
    pub sessions_per_account: usize,
    /// Above this limit, messages wait in the message log. If a stanza cannot wait there, the session is closed because
    /// its client reads too slowly.
    #[property("sessions.inbox_stanzas", "Stanzas waiting in memory for a session", range = 100..=100_000, restart)]
    #[default(4096)]
    pub inbox_stanzas: usize,
    /// This limit counts only accounts without a session.
    #[property("accounts.cache_size", "Accounts kept in memory", range = 0..=1_000_000, restart)]
    #[default(10_000)]
    pub cached_accounts: usize,
    /// Traces of messages.
    #[properties]
    pub trace: TraceSettings,
}

impl Router {
    /// Applies the settings that can change while the router runs.
    pub fn configure(&self, settings: Settings) {
        self.trust_policy.set_trust(settings.trust);
        self.tracer.set_trace(settings.trace);
        self.blocklist()
            .set_configured(settings.blocked_domains.iter().map(ToString::to_string).collect());
    }
}

/// Settings of [trust](crate::Trust).
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct TrustSettings {
    /// Addresses and domains that are never treated as strangers, such as bots or a partner's server. Subdomains are
    /// not included.
    #[property("trust.senders", "Trusted senders", list = SENDERS)]
    #[effects(none)]
    pub senders: Vec<Jid>,
    /// Applies to requests (IQs) such as calls and file transfers. The default (usual) allows contacts, users of the
    /// same host, and others who cannot have guessed the client's address.
    #[property("trust.iq_senders", "Calls and other requests reach a client from")]
    #[effects(none)]
    pub iq_senders: IqSenders,
    /// For example, bots. Their clients receive requests (IQs) from anyone, so anyone can find out whether they are
    /// online.
    #[property("trust.iq_recipients", "Accounts and hosts that get requests from everybody", list = SENDERS)]
    #[effects(none)]
    pub iq_recipients: Vec<Jid>,
    /// Messages and contact requests that another domain and its subdomains may send in one hour to users who do not
    /// know the sender. Half of them may come at once. 0 means no limit.
    #[property("s2s.stranger_messages", "Messages to strangers per domain and hour", range = 0..=10_000_000)]
    #[effects(none)]
    #[default(5_000)]
    pub domain_messages: u32,
}

/// Senders whose IQ requests to a full JID are delivered (RFC 6121 §8.5.3.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IqSenders {
    /// Contacts and trusted senders.
    Contacts,
    /// Also users of the same host, and others who cannot have guessed the full JID.
    #[default]
    Usual,
    /// Everybody. Strangers can then find out who is online.
    Everybody,
}

impl Choice for IqSenders {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Contacts, "contacts", StaticText("Contacts only")),
        (
            Self::Usual,
            "usual",
            StaticText("Contacts, colleagues, and others who know its address"),
        ),
        (Self::Everybody, "everybody", StaticText("Everybody")),
    ];
}

const SENDERS: Check = Check {
    allowed: StaticText("addresses without a resource, and domains"),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};

/// Check for properties with domains.
pub const DOMAINS: Check = Check {
    allowed: StaticText("domain names, such as \"example.org\""),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
