//! Settings of client streams.

use std::time::Duration;

use base::{
    limits::Rate,
    settings::{DAY, Properties},
};
use protocol::stream::Limits;
use router::ConflictPolicy;
use stream::Timeouts;
use transport::Network;

/// Bytes to read past when a stanza is too large. Its sender gets an error, and the stream continues.
const SKIPPED_BYTES: usize = 16 << 20;

/// Rules and limits of client streams. Changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Lets people create their own account without an invitation (XEP-0077).
    #[property("registration.enabled", "Anybody can register an account")]
    #[effects(none)]
    pub is_registration_open: bool,
    /// Lets people use an invitation link to register directly in their app (XEP-0445). Registering on the invitation's
    /// web page always works.
    #[property("registration.by_invitation", "Apps can register an account with an invitation")]
    #[effects(none)]
    #[default(true)]
    pub accepts_invitations: bool,
    /// The registration form must be submitted within this time.
    #[property("registration.form_timeout_secs", "Time to fill in the registration form", range = 30..=3600)]
    #[default(300)]
    pub registration_secs: u64,
    /// The connection is closed after this many failed logins.
    #[property("c2s.max_auth_attempts", "Login attempts per connection", range = 1..=10)]
    // Some clients fail with all SCRAM mechanisms, because they know only `tls-unique`, and then try PLAIN.
    #[default(5)]
    pub sasl_tries: u32,
    /// If a resource is already in use, the new session is refused this many times before the old session is closed. 0
    /// closes the old session immediately; -1 never closes it.
    #[property("c2s.conflict_policy", "Refusals on a resource conflict", range = -1..=100)]
    #[default(ConflictPolicy::Kick)]
    pub conflict_policy: ConflictPolicy,
    /// Clients must encrypt the connection before they can do anything else.
    #[property("c2s.tls_required", "Require encryption")]
    #[effects(RevealsContent, LastingAccess)]
    #[default(true)]
    pub is_tls_required: bool,
    /// Restricts logins to these networks, such as your company network. Leave empty to allow all networks. Open
    /// sessions are not affected.
    #[property("c2s.allowed", "Networks from which users can log in", list = Network::CHECK)]
    #[effects(LastingAccess)]
    pub allowed: Vec<Network>,
    /// Counted across all addresses. Each client that has not logged in uses up to 40 KB. At the limit, a new client
    /// replaces one from the address with the most such clients.
    #[property("c2s.max_pending_logins", "Maximum number of clients that have not logged in", range = 100..=1_000_000)]
    #[default(5_000)]
    pub pending_logins: usize,
    /// Bytes per second accepted from a client. The rest waits in the network. A client that connects again gets no new
    /// burst.
    #[property(
        "c2s.bytes_per_second", "Maximum data rate per client", part = amount, range = 0..=1_000_000_000,
        description = "Average bytes per second that a client may send. Anything more is delayed. 0 means no limit."
    )]
    #[property(
        "c2s.burst_bytes", "Maximum burst per client", part = burst, range = 10_000..=1_000_000_000,
        description = "Bytes that a client may send at once after an idle period."
    )]
    #[default(Rate::per_second(64 * 1024, 512 * 1024))]
    pub rate: Rate,
    /// Parser limits for authenticated clients; announced by XEP-0478.
    #[property(
        "c2s.stanza_bytes", "Maximum size of a stanza", part = stanza_bytes, range = 10_000..=10_485_760,
        description = "Applies to stanzas from logged-in clients, in bytes. The limit is announced to clients \
             (XEP-0478)."
    )]
    #[default(Limits { skipped_bytes: SKIPPED_BYTES, ..Limits::client() })]
    pub limits: Limits,
    /// How long a session waits for its client to reconnect and resume it. 0 turns resumption off.
    #[property("sm.resume_secs", "Time to resume a lost connection", range = 0..=DAY)]
    #[default(300)]
    pub resume_secs: u32,
    /// How long a device with push notifications keeps its session without a connection. It stays in its rooms, and
    /// room messages wake it. With 0, the session ends like any other.
    #[property("sm.hibernation_secs", "Keep sleeping sessions for", range = 0..=30 * DAY)]
    #[default(72 * 60 * 60)]
    pub sleep_secs: u32,
    /// How long a draining server keeps sessions so that clients can resume them on another server in the cluster. The
    /// timer restarts each time a client does so. 0 closes sessions immediately.
    #[property("sm.handover_secs", "Time to move to another server", range = 0..=15)]
    #[default(3)]
    pub hand_over_secs: u32,
    /// How many stanzas the server keeps for a client that has not yet confirmed receiving them.
    #[property("sm.max_unacked", "Maximum number of unacknowledged stanzas", range = 10..=100_000)]
    #[default(1000)]
    pub unacked_stanzas: usize,
    /// How many bytes the server keeps for a client that has not yet confirmed receiving them.
    #[property("sm.max_unacked_bytes", "Maximum size of unacknowledged stanzas", range = 65_536..=1_073_741_824)]
    #[default(1 << 20)]
    pub unacked_bytes: usize,
    /// How long a client may go without reading while its queue is full and more stanzas are waiting in the message
    /// log.
    #[property("sm.slow_client_timeout_secs", "Time to catch up with waiting messages", range = 1..=600)]
    #[default(30)]
    pub behind_timeout_secs: u64,
    /// The server holds back up to this many presence updates while a client is inactive.
    #[property("csi.max_held", "Presences held back for an inactive client", range = 0..=10_000)]
    #[default(500)]
    pub held_presences: usize,
    /// If a client sends nothing for this long, the server pings it to check the connection.
    #[property("c2s.idle_timeout_secs", "Ping idle clients after", range = 10..=DAY)]
    #[default(300)]
    pub idle_timeout_secs: u64,
    /// If a client does not answer a ping within this time, its connection is considered lost.
    #[property("c2s.ping_timeout_secs", "Time to answer a ping", range = 5..=3600)]
    #[default(60)]
    pub ping_timeout_secs: u64,
    /// A client must authenticate and bind a resource within this time.
    #[property("c2s.negotiation_secs", "Time to log in", range = 5..=300)]
    #[default(30)]
    pub negotiation_secs: u64,
    /// If a client takes longer than this to read the data sent to it, its connection is closed.
    #[property("c2s.write_timeout_secs", "Time to read sent data", range = 5..=3600)]
    #[default(60)]
    pub write_timeout_secs: u64,
    /// Once a client starts sending a stanza, it must finish within this time.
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
