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
        let mut records = self.0.lock();
        records.retain(|record| now < record.at + RETENTION);
        let existing = records.iter().position(|record| record.address == address);
        if existing.is_some_and(|index| now < records[index].at + INTERVAL) {
            return false;
        }
        if let Some(index) = existing {
            records.remove(index);
        }
        if records.len() >= MAX_RECORDS {
            return false;
        }
        records.push(RejectedPeer { address, at: now });
        true
    }

    /// Returns the unexpired records, oldest first.
    pub(super) fn recent(&self, now: Timestamp) -> Vec<RejectedPeer> {
        let records = self.0.lock();
        let recent = records.iter().filter(|record| now < record.at + RETENTION);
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
        let rejected_peers = RejectedPeers::default();
        let [one, two] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        assert!(rejected_peers.record(one, START));
        assert!(!rejected_peers.record(one, START + INTERVAL - TICK));
        assert!(rejected_peers.record(two, START + TICK) && rejected_peers.record(one, START + INTERVAL));
        let addresses: Vec<_> = rejected_peers
            .recent(START + INTERVAL)
            .iter()
            .map(|record| record.address)
            .collect();
        assert_eq!(addresses, [two, one]);
        assert_eq!(rejected_peers.recent(START + INTERVAL + RETENTION), []);
    }

    #[test]
    fn record_count_is_capped() {
        let servers = RejectedPeers::default();
        let recorded = (0..=255_u8).filter(|last| servers.record([192, 0, 2, *last].into(), START));
        assert_eq!(recorded.count(), MAX_RECORDS);
    }
}
