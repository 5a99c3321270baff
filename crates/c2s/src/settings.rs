//! Settings of client streams.

use std::time::Duration;

use limits::Rate;
use protocol::stream::Limits;
use router::ConflictPolicy;
use stream::Timeouts;
use transport::Network;

/// Bytes to read past when a stanza is too large. Its sender gets an error, and the stream continues.
const SKIPPED_BYTES: usize = 16 << 20;

/// Rules and limits of client streams. Changes apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether encryption is required before authentication (RFC 7590 §3.1). Default yes.
    pub is_tls_required: bool,
    /// Networks from which clients may log in; empty: all.
    pub allowed: Vec<Network>,
    /// Seconds for a client to authenticate and bind a resource (5 to 300).
    pub negotiation_secs: u64,
    /// Most streams whose clients have not logged in, over all addresses (100 to 1,000,000). Each takes up to 40 KB.
    pub pending_logins: usize,
    /// Parser limits for authenticated clients; announced by XEP-0478.
    pub limits: Limits,
    /// Bytes per second accepted from a client. The rest waits in the network. A client that connects again gets no new
    /// burst.
    pub rate: Rate,
    /// Authentication attempts on one stream (1 to 10).
    pub sasl_tries: u32,
    /// Action when a resource is in use.
    pub conflict_policy: ConflictPolicy,
    /// Seconds of silence before a client is pinged (10 to 86,400).
    pub idle_timeout_secs: u64,
    /// Seconds for a client to answer the ping (5 to 3,600).
    pub ping_timeout_secs: u64,
    /// Seconds for a client to read what was written (5 to 3,600).
    pub write_timeout_secs: u64,
    /// Seconds for a client to complete a stanza (5 to 3,600).
    pub stanza_timeout_secs: u64,
    /// Seconds that a session waits for its client to resume the stream (XEP-0198; 0 to 86,400, 0 is never).
    pub resume_secs: u32,
    /// Seconds that a resumable session lasts without a connection if its device has push (0 to 2,592,000; 0 is as long
    /// as any other session).
    pub sleep_secs: u32,
    /// Seconds that a server which stops waits for clients to resume their streams on other nodes of the cluster (0 to
    /// 15, 0 is never).
    pub hand_over_secs: u32,
    /// Most stanzas that a client may leave unacknowledged (10 to 100,000).
    pub unacked_stanzas: usize,
    /// Most bytes that a client may leave unacknowledged.
    pub unacked_bytes: usize,
    /// Seconds that a client may accept nothing while its inbox is overflowing (1 to 600).
    pub behind_timeout_secs: u64,
    /// Most presences held back for an inactive client (XEP-0352; 0 to 10,000).
    pub held_presences: usize,
    /// Whether anybody may register an account (XEP-0077). Default no.
    pub is_registration_open: bool,
    /// Whether invited people may register an account, even if registration is not open (XEP-0445). Default yes.
    pub accepts_invitations: bool,
    /// Seconds for a person to fill in the registration form (30 to 3,600). They replace what is left of
    /// `negotiation_secs`.
    pub registration_secs: u64,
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

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_tls_required: true,
            allowed: Vec::new(),
            negotiation_secs: 30,
            pending_logins: 5_000,
            limits: Limits {
                skipped_bytes: SKIPPED_BYTES,
                ..Limits::client()
            },
            rate: Rate::per_second(64 * 1024, 512 * 1024),
            // Some clients fail with all SCRAM mechanisms, because they know only `tls-unique`, and then try PLAIN.
            sasl_tries: 5,
            conflict_policy: ConflictPolicy::Kick,
            idle_timeout_secs: 300,
            ping_timeout_secs: 60,
            write_timeout_secs: 60,
            stanza_timeout_secs: 60,
            resume_secs: 300,
            sleep_secs: 72 * 60 * 60,
            hand_over_secs: 10,
            unacked_stanzas: 1000,
            unacked_bytes: 1 << 20,
            behind_timeout_secs: 30,
            held_presences: 500,
            is_registration_open: false,
            accepts_invitations: true,
            registration_secs: 300,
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
