//! Properties for client streams.

use std::{net::IpAddr, time::Duration};

use base::{
    limits::Rate,
    settings::{DAY, Properties},
};
use protocol::stream::Limits;
use router::ConflictPolicy;
use stream::Timeouts;
use transport::Network;

use crate::Protection;

/// Maximum number of bytes that the parser discards to get past an oversized stanza. Within this limit, the sender
/// receives a stanza error and the stream stays open.
const MAX_SKIPPED_BYTES: usize = 16 << 20;

/// Policies and limits for client streams. Changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Lets anyone create an account without an invitation, using in-band registration (XEP-0077).
    #[property("registration.enabled", "Allow open registration")]
    #[effects(none)]
    pub is_registration_open: bool,
    /// Lets invited users register directly in their client (XEP-0445). Registration on the invitation's web page is
    /// always available.
    #[property("registration.by_invitation", "Allow in-band registration by invitation")]
    #[effects(none)]
    #[default(true)]
    pub accepts_invitations: bool,
    /// The registration form must be submitted within this time.
    #[property("registration.form_timeout_secs", "Registration form timeout", range = 30..=3600)]
    #[default(300)]
    pub registration_secs: u64,
    /// The connection is closed after this many failed logins.
    #[property("c2s.max_auth_attempts", "Login attempts per connection", range = 1..=10)]
    // The default leaves room for clients that only support `tls-unique` channel binding. They fail every SCRAM
    // mechanism before falling back to PLAIN.
    #[default(5)]
    pub max_auth_attempts: u32,
    /// If a resource is already in use, the new session is rejected this many times before the old session is closed.
    /// Set this to 0 to close the old session immediately, or to -1 to never close it.
    #[property("c2s.conflict_policy", "Rejections on resource conflict", range = -1..=100)]
    #[default(ConflictPolicy::Kick)]
    pub conflict_policy: ConflictPolicy,
    /// Clients must encrypt the connection before they can do anything else.
    #[property("c2s.tls_required", "Require encryption")]
    #[effects(RevealsContent, PersistentAccess)]
    #[default(true)]
    pub is_tls_required: bool,
    /// Clients in these networks may log in and register without TLS, and may send their password in the clear (PLAIN).
    /// Anyone who can capture their traffic can read their passwords and messages.
    #[property("c2s.plaintext_networks", "Networks that may connect without TLS", list = Network::CHECK)]
    #[effects(RevealsContent, PersistentAccess)]
    pub plaintext_networks: Vec<Network>,
    /// Restricts logins to these networks, such as your company network. Leave empty to allow all networks. Open
    /// sessions are not affected.
    #[property("c2s.allowed", "Allowed client networks", list = Network::CHECK)]
    #[effects(PersistentAccess)]
    pub allowed_networks: Vec<Network>,
    /// This limit applies to all IP addresses combined. Each unauthenticated client uses up to 40 KB of memory. At the
    /// limit, each new connection closes one from the IP address with the most unauthenticated clients.
    #[property("c2s.max_pending_logins", "Maximum unauthenticated clients", range = 100..=1_000_000)]
    #[default(5_000)]
    pub max_pending_logins: usize,
    /// Inbound rate limit per client. Excess data is left unread, and reconnecting does not reset the burst allowance.
    #[property(
        "c2s.bytes_per_second", "Maximum data rate per client", part = amount, range = 0..=1_000_000_000,
        description = "Average bytes per second that a client may send. Faster clients are throttled. 0 means no limit."
    )]
    #[property(
        "c2s.burst_bytes", "Maximum burst per client", part = burst, range = 10_000..=1_000_000_000,
        description = "Bytes that a client may send in a single burst after an idle period."
    )]
    #[default(Rate::per_second(64 * 1024, 512 * 1024))]
    pub rate: Rate,
    /// Budget for a client's in-band file transfers to local users. The server copies it from `proxy65.bytes_per_second`.
    #[default(Rate::UNLIMITED)]
    pub transfer_rate: Rate,
    /// Parser limits for authenticated clients, advertised via XEP-0478.
    #[property(
        "c2s.stanza_bytes", "Maximum stanza size", part = stanza_bytes, range = 10_000..=10_485_760,
        description = "Size limit in bytes for stanzas from authenticated clients. The limit is advertised to clients \
             (XEP-0478)."
    )]
    #[default(Limits { skipped_bytes: MAX_SKIPPED_BYTES, ..Limits::client() })]
    pub limits: Limits,
    /// How long a session waits for its client to reconnect and resume it. Set this to 0 to disable resumption.
    #[property("sm.resume_secs", "Resumption timeout", range = 0..=DAY)]
    #[default(300)]
    pub resume_secs: u32,
    /// How long a disconnected device with push notifications keeps its session. The device stays in its rooms and is
    /// woken by room messages. Set this to 0 to disable hibernation.
    #[property("sm.hibernation_secs", "Hibernation timeout", range = 0..=30 * DAY)]
    #[default(72 * 60 * 60)]
    pub hibernation_secs: u32,
    /// How long a node that is shutting down keeps its sessions so that clients can resume them on another node. The
    /// timer restarts each time a client does so. Set this to 0 to close sessions immediately.
    #[property("sm.handover_secs", "Session handover timeout", range = 0..=15)]
    #[default(3)]
    pub handover_secs: u32,
    /// How many sent stanzas the server buffers per client while waiting for an acknowledgment.
    #[property("sm.max_unacked", "Maximum number of unacknowledged stanzas", range = 10..=100_000)]
    #[default(1000)]
    pub max_unacked_stanzas: usize,
    /// How many bytes of sent stanzas the server buffers per client while waiting for an acknowledgment.
    #[property("sm.max_unacked_bytes", "Maximum size of unacknowledged stanzas", range = 65_536..=1_073_741_824)]
    #[default(1 << 20)]
    pub max_unacked_bytes: usize,
    /// A client is disconnected if it reads nothing for this long while its queue is full and further messages are
    /// waiting for it in the database.
    #[property("sm.slow_client_timeout_secs", "Slow client timeout", range = 1..=600)]
    #[default(30)]
    pub slow_client_timeout_secs: u64,
    /// The server holds back up to this many presence updates while a client is inactive.
    #[property("csi.max_held", "Presence updates held for an inactive client", range = 0..=10_000)]
    #[default(500)]
    pub max_held_presences: usize,
    /// If a client sends nothing for this long, the server pings it to check the connection.
    #[property("c2s.idle_timeout_secs", "Ping idle clients after", range = 10..=DAY)]
    #[default(300)]
    pub idle_timeout_secs: u64,
    /// If a client does not respond to a ping within this time, its connection is considered lost.
    #[property("c2s.ping_timeout_secs", "Ping timeout", range = 5..=3600)]
    #[default(60)]
    pub ping_timeout_secs: u64,
    /// A client must authenticate and bind a resource within this time.
    #[property("c2s.negotiation_secs", "Login timeout", range = 5..=300)]
    #[default(30)]
    pub negotiation_secs: u64,
    /// If a client takes longer than this to read the data sent to it, its connection is closed.
    #[property("c2s.write_timeout_secs", "Write timeout", range = 5..=3600)]
    #[default(60)]
    pub write_timeout_secs: u64,
    /// Once a client starts sending a stanza, it must finish within this time.
    #[property("c2s.stanza_timeout_secs", "Incomplete stanza timeout", range = 5..=3600)]
    #[default(60)]
    pub stanza_timeout_secs: u64,
}

impl Settings {
    /// Classifies a connection. `address` is the client's own IP address, even if it connects through a proxy.
    #[must_use]
    pub fn protection(&self, is_encrypted: bool, address: IpAddr) -> Protection {
        if is_encrypted {
            Protection::Encrypted
        } else if self.plaintext_networks.iter().any(|network| network.contains(address)) {
            Protection::PlaintextNetwork
        } else {
            Protection::None
        }
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        Timeouts {
            idle: Duration::from_secs(self.idle_timeout_secs),
            ping: Duration::from_secs(self.ping_timeout_secs),
            write: Duration::from_secs(self.write_timeout_secs),
            element: Duration::from_secs(self.stanza_timeout_secs),
            overflow: Duration::from_secs(self.slow_client_timeout_secs),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{client_state::MAX_HELD_BYTES, session::postponed::MAX_POSTPONED_BYTES};

    /// See the `session` module for the list of per-client buffers.
    #[test]
    fn session_buffers_stay_below_60_mb_per_account() {
        let unacked = Settings::default().max_unacked_bytes;
        let session = router::GUARANTEED_INBOX_BYTES + 2 * unacked + MAX_HELD_BYTES + MAX_POSTPONED_BYTES;
        let sessions = router::Settings::default().sessions_per_account;
        assert!(
            router::SHARED_INBOX_BYTES + sessions * session <= 60_000_000,
            "{sessions} sessions of {session} bytes, plus the shared inbox budget"
        );
    }
}
