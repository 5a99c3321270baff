//! Registry of open incoming streams and the domains authenticated on them.

use std::{net::SocketAddr, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{AuthMethod, DomainName};

/// All negotiated incoming streams on this node.
#[derive(Default)]
pub(crate) struct RemotePeers(Mutex<Vec<Arc<RemotePeer>>>);

/// The remote server at the other end of an incoming stream.
pub(crate) struct RemotePeer {
    address: SocketAddr,
    is_encrypted: bool,
    /// When the stream was opened.
    since: Timestamp,
    authenticated: Mutex<Vec<AuthenticatedDomain>>,
    /// Canceled when an administrator closes the stream.
    pub(super) closing: CancellationToken,
}

/// A domain that is allowed to send stanzas on a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AuthenticatedDomain {
    pub(crate) remote: String,
    /// The local domain it may send to, or `None` for any. Dialback authenticates only a specific pair.
    pub(crate) local: Option<String>,
    pub(crate) auth_method: AuthMethod,
}

/// A diagnostic snapshot of an incoming stream.
pub(crate) struct PeerReport {
    pub(crate) address: SocketAddr,
    pub(crate) is_encrypted: bool,
    pub(crate) since: Timestamp,
    pub(crate) authenticated: Vec<AuthenticatedDomain>,
}

impl RemotePeers {
    pub(super) fn add(&self, address: SocketAddr, is_encrypted: bool, since: Timestamp) -> Arc<RemotePeer> {
        let peer = Arc::new(RemotePeer {
            address,
            is_encrypted,
            since,
            authenticated: Mutex::default(),
            closing: CancellationToken::new(),
        });
        self.0.lock().push(peer.clone());
        peer
    }

    pub(super) fn remove(&self, peer: &Arc<RemotePeer>) {
        self.0.lock().retain(|other| !Arc::ptr_eq(other, peer));
    }

    /// Closes all streams from `domain` and its subdomains, and returns how many there were.
    pub(crate) fn close(&self, domain: &DomainName) -> usize {
        let peers = self.0.lock();
        let is_covered = |peer: &&Arc<RemotePeer>| {
            peer.authenticated
                .lock()
                .iter()
                .any(|entry| domain.covers(&entry.remote))
        };
        let matching: Vec<&Arc<RemotePeer>> = peers.iter().filter(is_covered).collect();
        for peer in &matching {
            peer.closing.cancel();
        }
        matching.len()
    }

    /// Returns a snapshot of all streams, oldest first.
    pub(crate) fn report(&self) -> Vec<PeerReport> {
        let peers = self.0.lock();
        let report = |peer: &Arc<RemotePeer>| PeerReport {
            address: peer.address,
            is_encrypted: peer.is_encrypted,
            since: peer.since,
            authenticated: peer.authenticated.lock().clone(),
        };
        peers.iter().map(report).collect()
    }
}

impl RemotePeer {
    /// Records an authenticated domain, ignoring duplicates.
    pub(super) fn add_domain(&self, domain: AuthenticatedDomain) {
        let mut authenticated = self.authenticated.lock();
        if !authenticated.contains(&domain) {
            authenticated.push(domain);
        }
    }

    /// Returns the number of authenticated domains.
    pub(super) fn domain_count(&self) -> usize {
        self.authenticated.lock().len()
    }

    /// Returns whether this stream may carry stanzas from `remote` to `local`.
    pub(super) fn may_send(&self, remote: &str, local: &str) -> bool {
        let allows = |domain: &AuthenticatedDomain| {
            domain.remote == remote && domain.local.as_deref().is_none_or(|allowed| allowed == local)
        };
        self.authenticated.lock().iter().any(allows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain(remote: &str, local: Option<&str>) -> AuthenticatedDomain {
        AuthenticatedDomain {
            remote: remote.to_owned(),
            local: local.map(str::to_owned),
            auth_method: AuthMethod::Dialback,
        }
    }

    #[test]
    fn dialback_authorizes_one_pair_and_certificate_all_local_domains() {
        let peers = RemotePeers::default();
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
