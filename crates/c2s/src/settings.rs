//! Settings of client streams.

use std::time::Duration;

use limits::Rate;
use protocol::stream::Limits;
use router::ConflictPolicy;
use setting::{DAY, Properties};
use stream::Timeouts;
use transport::Network;

/// Bytes to read past when a stanza is too large. Its sender gets an error, and the stream continues.
const SKIPPED_BYTES: usize = 16 << 20;

/// Rules and limits of client streams. Changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Whether anybody may register an account (XEP-0077).
    #[property("registration.enabled", "Anybody can register an account")]
    pub is_registration_open: bool,
    /// Whether apps can register an account with the link of an invitation (XEP-0445). The web page of an invitation
    /// can always do that.
    #[property("registration.by_invitation", "Apps can register an account with an invitation")]
    #[default(true)]
    pub accepts_invitations: bool,
    /// Time that a person has to fill in the registration form.
    #[property("registration.form_timeout_secs", "Time to fill in the registration form", range = 30..=3600)]
    #[default(300)]
    pub registration_secs: u64,
    /// Number of failed logins after which a stream is closed.
    #[property("c2s.sasl_tries", "Login attempts on one connection", range = 1..=10)]
    // Some clients fail with all SCRAM mechanisms, because they know only `tls-unique`, and then try PLAIN.
    #[default(5)]
    pub sasl_tries: u32,
    /// When a resource is already in use: how often the new session is refused before the old one is closed. 0 closes
    /// the old one at once, -1 never.
    #[property("c2s.conflict_policy", "Refusals of a second session with the same resource", range = -1..=100)]
    #[default(ConflictPolicy::Kick)]
    pub conflict_policy: ConflictPolicy,
    /// Whether a client's stream must be encrypted before anything else.
    #[property("c2s.tls_required", "Require encryption")]
    #[default(true)]
    pub is_tls_required: bool,
    /// Networks from which users can log in, such as that of a company. Empty: all networks. Sessions that are open
    /// stay.
    #[property("c2s.allowed", "Networks from which users can log in", list = Network::CHECK)]
    pub allowed: Vec<Network>,
    /// Clients that may be connected without having logged in, over all addresses. Each takes up to 40 KB. A further
    /// one takes the place of a client from the address with the most.
    #[property("c2s.max_pending_logins", "Maximum number of clients that have not logged in", range = 100..=1_000_000)]
    #[default(5_000)]
    pub pending_logins: usize,
    /// Bytes per second accepted from a client. The rest waits in the network. A client that connects again gets no new
    /// burst.
    #[property(
        "c2s.bytes_per_second", "Maximum data of a client", part = amount, range = 0..=1_000_000_000,
        description = "Bytes per second that a client may send on average; further data waits. 0 means no limit."
    )]
    #[property(
        "c2s.burst_bytes", "Maximum data of a client at once", part = burst, range = 10_000..=1_000_000_000,
        description = "Bytes that a client may send at once after an idle period."
    )]
    #[default(Rate::per_second(64 * 1024, 512 * 1024))]
    pub rate: Rate,
    /// Parser limits for authenticated clients; announced by XEP-0478.
    #[property(
        "c2s.stanza_bytes", "Maximum size of a stanza", part = stanza_bytes, range = 10_000..=10_485_760,
        description = "Maximum size of a stanza from an authenticated client, in bytes (announced by XEP-0478)."
    )]
    #[default(Limits { skipped_bytes: SKIPPED_BYTES, ..Limits::client() })]
    pub limits: Limits,
    /// Time that a session waits for its client to resume it; 0 means not at all.
    #[property("sm.resume_secs", "Time to resume a lost connection", range = 0..=DAY)]
    #[default(300)]
    pub resume_secs: u32,
    /// Time that the session of a device with push notifications lasts without a connection. It stays in its rooms, and
    /// their messages wake the device. With 0 it ends like any other session.
    #[property("sm.sleep_secs", "Time that a phone may sleep", range = 0..=30 * DAY)]
    #[default(72 * 60 * 60)]
    pub sleep_secs: u32,
    /// Time that a draining server keeps sessions, so that their clients can resume them on another server of the
    /// cluster. It counts from the last client that has done so; 0 closes them at once.
    #[property("sm.hand_over_secs", "Time to change to another server", range = 0..=15)]
    #[default(3)]
    pub hand_over_secs: u32,
    /// Stanzas that a client may leave unacknowledged.
    #[property("sm.max_unacked", "Maximum number of unacknowledged stanzas", range = 10..=100_000)]
    #[default(1000)]
    pub unacked_stanzas: usize,
    /// Bytes that a client may leave unacknowledged.
    #[property("sm.max_unacked_bytes", "Maximum size of unacknowledged stanzas", range = 65_536..=1_073_741_824)]
    #[default(1 << 20)]
    pub unacked_bytes: usize,
    /// Time that a client may read nothing while its queue is full and further stanzas wait in the message log.
    #[property("sm.behind_timeout_secs", "Time to catch up with waiting messages", range = 1..=600)]
    #[default(30)]
    pub behind_timeout_secs: u64,
    /// Presences held back for an inactive client.
    #[property("csi.max_held", "Presences held back for an inactive client", range = 0..=10_000)]
    #[default(500)]
    pub held_presences: usize,
    /// Time without data after which the server pings a client.
    #[property("c2s.idle_timeout_secs", "Silent clients get a ping after", range = 10..=DAY)]
    #[default(300)]
    pub idle_timeout_secs: u64,
    /// Time that a client has to answer a ping of the server.
    #[property("c2s.ping_timeout_secs", "Time to answer a ping", range = 5..=3600)]
    #[default(60)]
    pub ping_timeout_secs: u64,
    /// Time that a client has to authenticate and bind.
    #[property("c2s.negotiation_secs", "Time to log in", range = 5..=300)]
    #[default(30)]
    pub negotiation_secs: u64,
    /// Time that a client may take to read sent data before its connection is closed.
    #[property("c2s.write_timeout_secs", "Time to read what was sent", range = 5..=3600)]
    #[default(60)]
    pub write_timeout_secs: u64,
    /// Time that a client may take to send one complete stanza.
    #[property("c2s.stanza_timeout_secs", "Time to send one stanza", range = 5..=3600)]
    #[default(60)]
    pub stanza_timeout_secs: u64,
}

impl Settings {
    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts {
            idle: Duration::from_secs(self.idle_timeout_secs),
            ping: Duration::from_secs(self.ping_timeout_secs),
            write: Duration::from_secs(self.write_timeout_secs),
            element: Duration::from_secs(self.stanza_timeout_secs),
            overflow: Duration::from_secs(self.behind_timeout_secs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{client_state::HELD_BYTES_MAX, session::postponed::POSTPONED_BYTES_MAX};

    /// `session` lists what waits for one client.
    #[test]
    fn all_sessions_of_one_account_stay_below_60_mb() {
        let unacked = Settings::default().unacked_bytes;
        let session = router::INBOX_BYTES_OWN + 2 * unacked + HELD_BYTES_MAX + POSTPONED_BYTES_MAX;
        let sessions = router::Settings::default().sessions_per_account;
        assert!(
            router::INBOX_BYTES_SHARED + sessions * session <= 60_000_000,
            "{sessions} sessions of {session} bytes, and what they share"
        );
    }
}
