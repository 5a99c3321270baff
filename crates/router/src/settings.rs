//! Settings of the router.

use protocol::Jid;

/// Limits of sessions and accounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Maximum number of sessions of one account (1 to 100).
    pub sessions_per_account: usize,
    /// Maximum number of stanzas in the inbox of one session (100 to 100,000). Further messages wait in the message
    /// log. If a stanza cannot be stored there, the session is closed as a slow reader.
    pub inbox_stanzas: usize,
    /// Accounts kept in memory besides those with a session (0 to 1,000,000).
    pub cached_accounts: usize,
    /// Trust at the start. [`Router::set_trust`](crate::Router::set_trust) changes it.
    pub trust: TrustSettings,
    /// Traces of messages at the start. [`Router::set_trace`](crate::Router::set_trace) changes them.
    pub trace: crate::TraceSettings,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sessions_per_account: 10,
            inbox_stanzas: 4096,
            cached_accounts: 10_000,
            trust: TrustSettings::default(),
            trace: crate::TraceSettings::default(),
        }
    }
}

/// Settings of [trust](crate::Trust).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustSettings {
    /// Bare JIDs and domains that all accounts trust. A domain does not include its subdomains.
    pub senders: Vec<Jid>,
    /// Senders whose requests reach a client.
    pub iq_senders: IqSenders,
    /// Bare JIDs and hosts whose clients get requests from everybody, such as bots.
    pub iq_recipients: Vec<Jid>,
    /// Messages and contact requests that a remote domain may send to strangers in an hour; 0: any number.
    pub domain_messages: u32,
}

impl Default for TrustSettings {
    fn default() -> Self {
        Self {
            senders: Vec::new(),
            iq_senders: IqSenders::default(),
            iq_recipients: Vec::new(),
            domain_messages: 5_000,
        }
    }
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
