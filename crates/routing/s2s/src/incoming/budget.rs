//! Quotas and rate limits for incoming streams.
//!
//! An unauthenticated stream is charged to its IP address. After authentication, all streams from a remote domain and
//! its subdomains share one budget, from which trusted domains are exempt.

use std::{net::IpAddr, time::Duration};

use base::limits::{Bound, Budget, BudgetExceeded, KeyedRate, Limit, Permit, UNLIMITED, Unit};
use protocol::Jid;
use router::Trust;
use tokio::time::Instant;
use transport::client_network;

use crate::{
    Server,
    sources::{SourceBudget, SourcePermit},
};

/// Maximum number of authenticated streams, in total and per remote domain.
const MAX_STREAMS: usize = 20_000;
const MAX_DOMAIN_STREAMS: usize = 200;
/// Maximum number of unauthenticated streams, per network and per IP address. There is no global limit, because a few
/// networks could exhaust it and lock out everyone else.
const MAX_UNAUTHENTICATED_STREAMS_PER_NETWORK: usize = 400;
const MAX_UNAUTHENTICATED_STREAMS_PER_IP: usize = 100;

pub(crate) const STREAM_LIMIT: Limit = Limit {
    name: "s2s_streams",
    subject: "Incoming s2s connections",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_STREAMS)),
        ("remote domain", Bound::Fixed(MAX_DOMAIN_STREAMS)),
    ],
    when_exceeded: "The domain's authentication is rejected.",
};
pub(crate) const UNAUTHENTICATED_STREAMS_PER_NETWORK: Limit = Limit {
    name: "s2s_network_unproved_streams",
    subject: "Unauthenticated s2s connections per network",
    unit: Unit::Count,
    bounds: &[("network", Bound::Fixed(MAX_UNAUTHENTICATED_STREAMS_PER_NETWORK))],
    when_exceeded: "The new connection is closed.",
};
pub(crate) const UNAUTHENTICATED_STREAMS_PER_IP: Limit = Limit {
    name: "s2s_address_unproved_streams",
    subject: "Unauthenticated s2s connections per IP address",
    unit: Unit::Count,
    bounds: &[("address", Bound::Fixed(MAX_UNAUTHENTICATED_STREAMS_PER_IP))],
    when_exceeded: "The new connection is closed.",
};
pub(crate) const BYTE_RATE_LIMIT: Limit = Limit {
    name: "s2s_bytes",
    subject: "Data received from remote servers per second",
    unit: Unit::Bytes,
    bounds: &[("remote domain", Bound::Property("s2s.bytes_per_second"))],
    when_exceeded: "Reads from the domain's connections are throttled.",
};

/// Budgets shared by all incoming streams on this node.
pub(crate) struct IncomingLimits {
    unauthenticated: SourceBudget,
    streams: Budget<String>,
    /// Keyed by registrable domain, or by IP address before authentication.
    bytes: KeyedRate<String>,
}

impl Default for IncomingLimits {
    fn default() -> Self {
        let limits = [&UNAUTHENTICATED_STREAMS_PER_IP, &UNAUTHENTICATED_STREAMS_PER_NETWORK];
        Self {
            unauthenticated: SourceBudget::new(
                limits,
                MAX_UNAUTHENTICATED_STREAMS_PER_IP,
                MAX_UNAUTHENTICATED_STREAMS_PER_NETWORK,
                UNLIMITED,
            ),
            streams: Budget::new(&STREAM_LIMIT, MAX_STREAMS, MAX_DOMAIN_STREAMS),
            bytes: KeyedRate::new(&BYTE_RATE_LIMIT),
        }
    }
}

/// The permits and rate limiting state held by one stream.
pub(crate) struct StreamBudget {
    source: IpAddr,
    unauthenticated_permit: Option<SourcePermit>,
    /// One permit per authenticated registrable domain.
    streams: Vec<Permit<String>>,
    /// The domain charged for incoming bytes: whichever most recently authenticated or sent a stanza.
    domain: Option<Jid>,
    /// Time spent throttled since the last reported violation, or `None` if never throttled.
    throttled_for: Option<Duration>,
}

impl StreamBudget {
    /// How long a stream must be throttled before another rate limit violation is recorded against its domain.
    /// Recording every pause would penalize legitimate servers, which are also throttled occasionally.
    const THROTTLE_PER_VIOLATION: Duration = Duration::from_secs(10);

    /// Admits a new connection, or returns `None` if its source has too many unauthenticated streams.
    pub(crate) fn admit(server: &Server, source: IpAddr) -> Option<Self> {
        let unauthenticated_permit = match server.settings.load().is_trusted(source) {
            true => None,
            false => Some(server.incoming_limits.unauthenticated.try_take(source)?),
        };
        Some(Self {
            source,
            unauthenticated_permit,
            streams: Vec::new(),
            domain: None,
            throttled_for: None,
        })
    }

    /// Charges the stream to a newly authenticated domain. Returns `false` if that would exceed a stream quota.
    pub(super) fn add_domain(&mut self, server: &Server, domain: Jid) -> bool {
        let key = domain.registrable_domain();
        if !is_trusted(server, &domain) && !self.streams.iter().any(|permit| permit.key() == key) {
            let permit = server.incoming_limits.streams.try_acquire(key.to_owned(), 1);
            if matches!(permit, Err(BudgetExceeded::Quota)) {
                server.router.record_limit_hit(&domain, &STREAM_LIMIT);
            }
            let Ok(permit) = permit else { return false };
            self.streams.push(permit);
        }
        drop(self.unauthenticated_permit.take());
        self.domain = Some(domain);
        true
    }

    /// Charges subsequent reads to the domain of `sender`, which must already be authenticated.
    pub(super) fn set_sender(&mut self, sender: &Jid) {
        if self
            .domain
            .as_ref()
            .is_none_or(|current| current.domain() != sender.domain())
        {
            self.domain = Some(sender.to_domain());
        }
    }

    /// Charges `bytes` to the rate limit and returns how long to pause before the next read.
    pub(super) fn spend(&mut self, server: &Server, bytes: usize) -> Duration {
        let rate = server.settings.load().rate;
        let now = Instant::now().into_std();
        let rates = &server.incoming_limits.bytes;
        let Some(domain) = &self.domain else {
            return rates.spend(client_network(self.source).to_string().as_str(), rate, now, bytes);
        };
        if is_trusted(server, domain) {
            return Duration::ZERO;
        }
        let pause = rates.spend(domain.registrable_domain(), rate, now, bytes);
        if !pause.is_zero() {
            let paused = self.throttled_for.map(|paused| paused + pause);
            let paused = paused.filter(|paused| *paused < Self::THROTTLE_PER_VIOLATION);
            if paused.is_none() {
                server.router.record_limit_hit(domain, &BYTE_RATE_LIMIT);
            }
            self.throttled_for = Some(paused.unwrap_or_default());
        }
        pause
    }
}

fn is_trusted(server: &Server, domain: &Jid) -> bool {
    server.router.trust_policy().trust_for_server(domain) == Trust::Trusted
}
