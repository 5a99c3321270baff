//! Registry of open incoming streams and the domains authenticated on them.

use std::{net::SocketAddr, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{DomainName, Proof};

/// All negotiated incoming streams on this node.
#[derive(Default)]
pub(crate) struct Peers(Mutex<Vec<Arc<Peer>>>);

/// The remote server at the other end of an incoming stream.
pub(crate) struct Peer {
    address: SocketAddr,
    is_encrypted: bool,
    /// When the stream was opened.
    since: Timestamp,
    proved: Mutex<Vec<ProvedDomain>>,
    /// Canceled when an administrator closes the stream.
    pub(super) closing: CancellationToken,
}

/// A domain that is allowed to send stanzas on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProvedDomain {
    pub(crate) remote: String,
    /// The local domain it may send to, or `None` for any. Dialback authenticates only a specific pair.
    pub(crate) local: Option<String>,
    pub(crate) proof: Proof,
}

/// A diagnostic snapshot of an incoming stream.
pub(crate) struct PeerReport {
    pub(crate) address: SocketAddr,
    pub(crate) is_encrypted: bool,
    pub(crate) since: Timestamp,
    pub(crate) proved: Vec<ProvedDomain>,
}

impl Peers {
    pub(super) fn add(&self, address: SocketAddr, is_encrypted: bool, since: Timestamp) -> Arc<Peer> {
        let peer = Arc::new(Peer {
            address,
            is_encrypted,
            since,
            proved: Mutex::default(),
            closing: CancellationToken::new(),
        });
        self.0.lock().push(peer.clone());
        peer
    }

    pub(super) fn remove(&self, peer: &Arc<Peer>) {
        self.0.lock().retain(|other| !Arc::ptr_eq(other, peer));
    }

    /// Closes all streams from `domain` and its subdomains, and returns how many there were.
    pub(crate) fn close(&self, domain: &DomainName) -> usize {
        let peers = self.0.lock();
        let is_covered = |peer: &&Arc<Peer>| peer.proved.lock().iter().any(|entry| domain.covers(&entry.remote));
        let of_domain: Vec<&Arc<Peer>> = peers.iter().filter(is_covered).collect();
        for peer in &of_domain {
            peer.closing.cancel();
        }
        of_domain.len()
    }

    /// Returns a snapshot of all streams, oldest first.
    pub(crate) fn report(&self) -> Vec<PeerReport> {
        let peers = self.0.lock();
        let report = |peer: &Arc<Peer>| PeerReport {
            address: peer.address,
            is_encrypted: peer.is_encrypted,
            since: peer.since,
            proved: peer.proved.lock().clone(),
        };
        peers.iter().map(report).collect()
    }
}

impl Peer {
    /// Records an authenticated domain, ignoring duplicates.
    pub(super) fn add_domain(&self, domain: ProvedDomain) {
        let mut proved = self.proved.lock();
        if !proved.contains(&domain) {
            proved.push(domain);
        }
    }

    /// Returns the number of authenticated domains.
    pub(super) fn domains(&self) -> usize {
        self.proved.lock().len()
    }

    /// Returns whether this stream may carry stanzas from `remote` to `local`.
    pub(super) fn may_send(&self, remote: &str, local: &str) -> bool {
        let allows = |domain: &ProvedDomain| {
            domain.remote == remote && domain.local.as_deref().is_none_or(|allowed| allowed == local)
        };
        self.proved.lock().iter().any(allows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(remote: &str, local: Option<&str>) -> ProvedDomain {
        ProvedDomain {
            remote: remote.to_owned(),
            local: local.map(str::to_owned),
            proof: Proof::Dialback,
        }
    }

    #[test]
    fn dialback_proves_a_pair_and_a_certificate_one_domain() {
        let peers = Peers::default();
        let peer = peers.add(([127, 0, 0, 1], 5269).into(), true, Timestamp::UNIX_EPOCH);
        assert!(!peer.may_send("a.example", "localhost"));
        peer.add_domain(domain("a.example", Some("localhost")));
        peer.add_domain(domain("b.example", None));
        for (remote, local, expected) in [
            ("a.example", "localhost", true),
            ("a.example", "conference.localhost", false),
            ("b.example", "localhost", true),
            ("b.example", "conference.localhost", true),
            ("c.b.example", "localhost", false),
            ("localhost", "a.example", false),
        ] {
            assert_eq!(peer.may_send(remote, local), expected, "{remote} to {local}");
        }
        peers.remove(&peer);
        assert!(peers.report().is_empty());
    }
}
