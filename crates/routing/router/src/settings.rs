//! The router's properties.

use base::settings::{Check, Choice, Properties, StaticText};
use protocol::Jid;

use crate::{Router, TraceSettings};

/// Session and account limits, along with the trust and tracing settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Sender trust settings.
    #[properties]
    pub trust: TrustSettings,
    /// These domains and their subdomains are blocked in addition to the blocklist entries. This property is intended
    /// for configuration files. To block a domain at runtime, use the Blocklist page or the hearth blocklist command.
    #[property("s2s.blocked", "Blocked domains", list = DOMAIN_LIST_VALIDATOR)]
    #[effects(none)]
    pub blocked_domains: Vec<Jid>,
    /// These hosts tolerate protocol violations that Openfire accepts, for apps and scripts that were written for it.
    /// The first host also serves clients that name an IP address or an unknown domain as their server.
    #[property("compat.openfire_hosts", "Hosts with Openfire compatibility", list = DOMAIN_LIST_VALIDATOR)]
    #[effects(none)]
    pub openfire_hosts: Vec<Jid>,
    /// At this limit, a new login replaces the session that has been disconnected the longest.
    #[property("sessions.max_per_account", "Maximum sessions per account", range = 1..=100, restart)]
    #[default(10)]
    pub sessions_per_account: usize,
    /// Above this limit, further messages wait in the database instead of in memory. If a stanza cannot be stored
    /// there, the session is closed because its client is reading too slowly.
    #[property("sessions.inbox_stanzas", "Maximum stanzas queued per session", range = 100..=100_000, restart)]
    #[default(4096)]
    pub inbox_stanzas: usize,
    /// Only accounts without a session count toward this limit.
    #[property("accounts.cache_size", "Account cache size", range = 0..=1_000_000, restart)]
    #[default(10_000)]
    pub cached_accounts: usize,
    /// Delivery trace settings.
    #[properties]
    pub trace: TraceSettings,
}

impl Router {
    /// Applies the settings that can change without a restart.
    pub fn configure(&self, settings: Settings) {
        self.trust_policy.set_settings(settings.trust);
        self.tracer.set_settings(settings.trace);
        self.hosts.set_openfire_compatible(settings.openfire_hosts);
        self.blocklist()
            .set_configured_domains(settings.blocked_domains.iter().map(ToString::to_string).collect());
    }
}

/// Settings that determine a sender's [trust level](crate::Trust) and what it permits.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct TrustSettings {
    /// JIDs and domains that are never treated as strangers, such as bots or a partner's server. Subdomains are not
    /// included.
    #[property("trust.senders", "Trusted senders", list = SENDERS)]
    #[effects(none)]
    pub senders: Vec<Jid>,
    /// Applies to requests (IQs) such as calls and file transfers. By default, they are accepted from contacts, from
    /// users on the same host, and from other senders who have learned the client's full JID rather than guessed it.
    #[property("trust.iq_senders", "Allow calls and other requests from")]
    #[effects(none)]
    pub iq_senders: IqSenders,
    /// Intended for bots and similar accounts. Their clients receive requests (IQs) from any sender, so anyone can find
    /// out whether they are online.
    #[property("trust.iq_recipients", "Accounts and hosts that accept requests from anyone", list = SENDERS)]
    #[effects(none)]
    pub iq_recipients: Vec<Jid>,
    /// The number of messages and contact requests that a remote domain and its subdomains may send per hour to users
    /// who do not know the sender. Up to half may arrive in a single burst. A value of 0 disables the limit.
    #[property("s2s.stranger_messages", "Hourly limit on stranger messages per domain", range = 0..=10_000_000)]
    #[effects(none)]
    #[default(5_000)]
    pub stranger_messages_per_hour: u32,
}

/// Senders whose IQ requests to a full JID are delivered (RFC 6121 §8.5.3.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IqSenders {
    /// Contacts and trusted senders.
    Contacts,
    /// Contacts, trusted senders, users on the same host, and other senders who cannot have guessed the full JID.
    #[default]
    Known,
    /// Any sender. This lets strangers find out who is online.
    Everyone,
}

impl Choice for IqSenders {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Contacts, "contacts", StaticText("Contacts only")),
        (
            Self::Known,
            "usual",
            StaticText("Contacts, users on the same host, and others who know the full JID"),
        ),
        (Self::Everyone, "everybody", StaticText("Everyone")),
    ];
}

const SENDERS: Check = Check {
    allowed: StaticText("bare JIDs and domains"),
    is_allowed: |text| text.parse::<Jid>().is_ok_and(|jid| jid.is_bare()),
};

/// Validator for properties that list domains.
pub const DOMAIN_LIST_VALIDATOR: Check = Check {
    allowed: StaticText("domain names, such as \"example.org\""),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
