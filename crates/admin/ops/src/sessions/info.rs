//! A serializable snapshot of a live session.

use crate::operation::micros;
use crate::time;
use jiff::Timestamp;
use protocol::{Stanza, ns};
use router::Session;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A live session.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SessionInfo {
    /// Full JID.
    pub jid: String,
    /// IP address and port of the client.
    pub address: String,
    /// Whether the stream is encrypted.
    pub encrypted: bool,
    /// SASL mechanism used to authenticate.
    pub mechanism: String,
    /// Presence priority. Null while unavailable.
    pub priority: Option<i8>,
    /// When the resource was bound.
    #[serde(with = "micros")]
    pub bound_at: Timestamp,
    /// TLS version, such as `TLSv1.3`.
    pub tls: Option<String>,
    /// IANA name of the cipher suite.
    pub cipher: Option<String>,
    /// Whether the login used channel binding.
    pub is_channel_bound: bool,
    /// Stream management (XEP-0198): `off`, `on` or `resumable`.
    #[schema(value_type = String)]
    pub acks: AckMode,
    /// Whether the client is connected. If not, the session is awaiting resumption.
    pub is_connected: bool,
    /// Client state indication (XEP-0352): whether the client is inactive.
    pub is_inactive: bool,
    /// When data was last received from the client.
    #[serde(with = "micros", rename = "heard_at")]
    pub last_activity_at: Timestamp,
    /// Stanzas received from the client while the session has been on this node.
    pub stanzas_in: u64,
    /// Stanzas sent to the client.
    pub stanzas_out: u64,
    /// Bytes received from the client, excluding TLS overhead.
    pub bytes_in: u64,
    /// Bytes sent to the client, excluding TLS overhead.
    pub bytes_out: u64,
    /// Stanzas queued for the client.
    #[serde(rename = "waiting")]
    pub queued: u64,
    /// Stanzas that were sent but not acknowledged.
    pub unacked: u64,
    /// Name of the client software.
    pub software: Option<String>,
    /// Presence `show` value (RFC 6121 §4.7.2.1): `away`, `chat`, `dnd` or `xa`. Null if it is not set or the session
    /// is unavailable.
    pub show: Option<String>,
    /// Presence status text.
    pub status: Option<String>,
}

/// A session's stream management mode (XEP-0198). This type is sent between nodes, so new variants must be appended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AckMode {
    /// Not in use.
    #[default]
    Off,
    /// Stanzas are acknowledged.
    On,
    /// Stanzas are acknowledged, and the client can resume the session.
    Resumable,
}

/// Client-supplied strings are truncated to this many characters.
const MAX_TEXT_CHARS: usize = 200;

impl SessionInfo {
    /// Takes a snapshot of a session, without its presence details.
    pub(crate) fn from_session(session: &Session, now: Timestamp) -> Self {
        let client = &session.client;
        let latest = session.latest_client();
        let stats = &session.stats;
        let traffic = stats.traffic();
        let idle = stats.idle_time();
        Self {
            jid: session.jid.to_string(),
            address: session.address().to_string(),
            encrypted: latest.is_encrypted,
            mechanism: client.mechanism.to_owned(),
            priority: session.priority(),
            bound_at: client.bound_at,
            tls: latest.tls.map(|tls| tls.version.to_owned()),
            // rustls does not use the IANA names for TLS 1.3 cipher suites.
            cipher: latest.tls.map(|tls| tls.cipher.replacen("TLS13_", "TLS_", 1)),
            is_channel_bound: client.mechanism.ends_with("-PLUS"),
            acks: match stats.acks() {
                router::AckMode::Off => AckMode::Off,
                router::AckMode::On => AckMode::On,
                router::AckMode::Resumable => AckMode::Resumable,
            },
            is_connected: stats.is_connected(),
            is_inactive: stats.is_inactive(),
            last_activity_at: time(storage::earlier(now, idle).as_microsecond()),
            stanzas_in: traffic.stanzas_in,
            stanzas_out: traffic.stanzas_out,
            bytes_in: traffic.bytes_in,
            bytes_out: traffic.bytes_out,
            queued: session.inbox.queued_count() as u64,
            unacked: u64::from(stats.unacked()),
            software: client.software.as_deref().map(str::to_owned),
            show: None,
            status: None,
        }
    }

    /// Fills in the details from the session's current presence.
    pub(crate) fn read_presence(&mut self, session: &Session) {
        let Some(presence) = session.presence() else { return };
        self.show = child_text(&presence, "show");
        self.status = child_text(&presence, "status");
        if self.software.is_none() {
            // XEP-0115 §4: the caps `node` is a URL that identifies the software.
            let caps = presence.find("c", ns::CAPS).map(protocol::Child::to_element);
            self.software = caps.and_then(|caps| caps.get("node").map(truncated));
        }
    }
}

fn child_text(presence: &Stanza, name: &str) -> Option<String> {
    let text = presence.find(name, ns::CLIENT)?.to_element().own_text();
    let text = text.trim();
    (!text.is_empty()).then(|| truncated(text))
}

fn truncated(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}
