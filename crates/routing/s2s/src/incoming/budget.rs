//! Limits of incoming streams. All streams of a remote domain and its subdomains have one budget, unless the domain is
//! trusted. Until a stream has proved a domain, it counts for its address.

use std::{net::IpAddr, time::Duration};

use base::limits::{Bound, Budget, Full, KeyedRate, Limit, Permit, UNLIMITED, Unit};
use protocol::Jid;
use router::Trust;
use tokio::time::Instant;
use transport::client_network;

use crate::{
    Server,
    sources::{SourceBudget, SourcePermit},
};

/// Maximum number of streams of all remote domains, and of one.
const STREAMS_MAX: usize = 20_000;
const DOMAIN_STREAMS_MAX: usize = 200;
/// Maximum number of streams without a proof from one network, and from one address. A total would let a few networks
/// keep everybody else out.
const NETWORK_UNPROVED_MAX: usize = 400;
const ADDRESS_UNPROVED_MAX: usize = 100;

pub(crate) const STREAMS: Limit = Limit {
    name: "s2s_streams",
    subject: "Connections from other servers",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(STREAMS_MAX)),
        ("remote domain", Bound::Fixed(DOMAIN_STREAMS_MAX)),
    ],
    excess: "The proof of the domain is refused.",
};
pub(crate) const NETWORK_UNPROVED: Limit = Limit {
    name: "s2s_network_unproved_streams",
    subject: "Connections from one network that have proved no domain",
    unit: Unit::Count,
    bounds: &[("network", Bound::Fixed(NETWORK_UNPROVED_MAX))],
    excess: "The new connection is closed.",
};
pub(crate) const ADDRESS_UNPROVED: Limit = Limit {
    name: "s2s_address_unproved_streams",
    subject: "Connections from one IP address that have proved no domain",
    unit: Unit::Count,
    bounds: &[("address", Bound::Fixed(ADDRESS_UNPROVED_MAX))],
    excess: "The new connection is closed.",
};
pub(crate) const BYTES: Limit = Limit {
    name: "s2s_bytes",
    subject: "Data from other servers in each second",
    unit: Unit::Bytes,
    bounds: &[("remote domain", Bound::Property("s2s.bytes_per_second"))],
    excess: "The connections of the domain are read more slowly.",
};

/// Budgets of the incoming streams of this node.
pub(crate) struct IncomingLimits {
    unproved: SourceBudget,
    streams: Budget<String>,
    /// By registrable domain or by address.
    bytes: KeyedRate<String>,
}

impl Default for IncomingLimits {
    fn default() -> Self {
        let limits = [&ADDRESS_UNPROVED, &NETWORK_UNPROVED];
        Self {
            unproved: SourceBudget::new(limits, ADDRESS_UNPROVED_MAX, NETWORK_UNPROVED_MAX, UNLIMITED),
            streams: Budget::new(&STREAMS, STREAMS_MAX, DOMAIN_STREAMS_MAX),
            bytes: KeyedRate::new(&BYTES),
        }
    }
}

/// The part of the budgets that one stream has.
pub(crate) struct StreamBudget {
    source: IpAddr,
    unproved: Option<SourcePermit>,
    /// One for each registrable domain that the peer has proved.
    streams: Vec<Permit<String>>,
    /// The domain that was proved last, or has sent last. The bytes of the stream count for it.
    domain: Option<Jid>,
    /// Pauses since the last one that was noted as an excess; `None` before the first one.
    paused: Option<Duration>,
}

impl StreamBudget {
    /// Pauses of a stream are noted as one excess in this time. Honest servers are slowed down now and then, too.
    const PAUSES_OF_EXCESS: Duration = Duration::from_secs(10);

    /// Admits a new connection. `None` if its address has too many without a proof.
    pub(crate) fn admit(server: &Server, source: IpAddr) -> Option<Self> {
        let unproved = match server.settings.load().is_trusted(source) {
            true => None,
            false => Some(server.incoming.unproved.try_take(source)?),
        };
        Some(Self {
            source,
            unproved,
            streams: Vec::new(),
            domain: None,
            paused: None,
        })
    }

    /// Counts the stream for a domain that it has proved. Returns false if that has too many streams.
    pub(super) fn add_domain(&mut self, server: &Server, domain: Jid) -> bool {
        let key = domain.registrable_domain();
        if !is_trusted(server, &domain) && !self.streams.iter().any(|permit| permit.key() == key) {
            let permit = server.incoming.streams.try_take(key.to_owned(), 1);
            if matches!(permit, Err(Full::Share)) {
                server.router.note_excess(&domain, &STREAMS);
            }
            let Ok(permit) = permit else { return false };
            self.streams.push(permit);
        }
        drop(self.unproved.take());
        self.domain = Some(domain);
        true
    }

    /// Records the sender of a stanza, whose domain the peer has proved.
    pub(super) fn set_sender(&mut self, sender: &Jid) {
        if self.domain.as_ref().is_none_or(|it| it.domain() != sender.domain()) {
            self.domain = Some(sender.to_domain());
        }
    }

    /// Counts bytes that were read. Returns the pause before the next read.
    pub(super) fn spend(&mut self, server: &Server, bytes: usize) -> Duration {
        let (rate, now) = (server.settings.load().rate, Instant::now().into_std());
        let rates = &server.incoming.bytes;
        let Some(domain) = &self.domain else {
            return rates.spend(client_network(self.source).to_string().as_str(), rate, now, bytes);
        };
        if is_trusted(server, domain) {
            return Duration::ZERO;
        }
        let pause = rates.spend(domain.registrable_domain(), rate, now, bytes);
        if !pause.is_zero() {
            let paused = self.paused.map(|paused| paused + pause);
            let paused = paused.filter(|paused| *paused < Self::PAUSES_OF_EXCESS);
            if paused.is_none() {
                server.router.note_excess(domain, &BYTES);
            }
            self.paused = Some(paused.unwrap_or_default());
        }
        pause
    }
}

fn is_trusted(server: &Server, domain: &Jid) -> bool {
    server.router.trust_policy().trust_of_server(domain) == Trust::Trusted
}
