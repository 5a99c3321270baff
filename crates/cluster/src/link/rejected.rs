//! Tracks nodes that were recently rejected for not being registered in the database.

use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;

/// Time for which a rejection is remembered.
const RETENTION: Duration = Duration::from_secs(3_600);
/// Minimum interval between recorded attempts from the same IP address.
const INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of records. A few examples are enough for troubleshooting.
const MAX_RECORDS: usize = 16;

/// A node that tried to connect but is not registered in this node's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedPeer {
    /// The IP address that the node connected from.
    pub address: IpAddr,
    /// Time of the latest attempt, accurate to within a minute.
    pub at: Timestamp,
}

#[derive(Default)]
pub(super) struct RejectedPeers(Mutex<Vec<RejectedPeer>>);

impl RejectedPeers {
    /// Records an attempt and returns whether to log it. Returns `false` if the same IP address was recorded recently
    /// or the list is full.
    pub(super) fn record(&self, address: IpAddr, now: Timestamp) -> bool {
        let address = address.to_canonical();
        let mut servers = self.0.lock();
        servers.retain(|server| now < server.at + RETENTION);
        let known = servers.iter().position(|server| server.address == address);
        if known.is_some_and(|index| now < servers[index].at + INTERVAL) {
            return false;
        }
        if let Some(index) = known {
            servers.remove(index);
        }
        if servers.len() >= MAX_RECORDS {
            return false;
        }
        servers.push(RejectedPeer { address, at: now });
        true
    }

    /// Returns the unexpired records, oldest first.
    pub(super) fn recent(&self, now: Timestamp) -> Vec<RejectedPeer> {
        let servers = self.0.lock();
        let recent = servers.iter().filter(|server| now < server.at + RETENTION);
        recent.copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp::UNIX_EPOCH;
    const TICK: Duration = Duration::from_micros(1);

    #[test]
    fn records_are_rate_limited_and_expire() {
        let servers = RejectedPeers::default();
        let [one, two] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        assert!(servers.record(one, START));
        assert!(!servers.record(one, START + INTERVAL - TICK));
        assert!(servers.record(two, START + TICK) && servers.record(one, START + INTERVAL));
        let addresses: Vec<_> = servers
            .recent(START + INTERVAL)
            .iter()
            .map(|server| server.address)
            .collect();
        assert_eq!(addresses, [two, one]);
        assert_eq!(servers.recent(START + INTERVAL + RETENTION), []);
    }

    #[test]
    fn record_count_is_capped() {
        let servers = RejectedPeers::default();
        let recorded = (0..=255_u8).filter(|last| servers.record([192, 0, 2, *last].into(), START));
        assert_eq!(recorded.count(), MAX_RECORDS);
    }
}
