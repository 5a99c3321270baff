//! Servers that were refused because they are not in the database.

use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;

/// Time after which a refused server is forgotten.
const LIFETIME: Duration = Duration::from_secs(3_600);
/// Time in which further attempts of a server are not recorded again.
const INTERVAL: Duration = Duration::from_secs(60);
/// Limit for recorded servers. An operator needs only a few examples.
const MAX_SERVERS: usize = 16;

/// A server that tried to join, but is not in the database of this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedServer {
    /// Address from which it connected.
    pub address: IpAddr,
    /// Time of an attempt. It is the last one, or at most a minute older.
    pub at: Timestamp,
}

#[derive(Default)]
pub(super) struct RefusedServers(Mutex<Vec<RefusedServer>>);

impl RefusedServers {
    /// Records an attempt. Returns `false` if it needs no log line: there was one lately, or there are too many.
    pub(super) fn record(&self, address: IpAddr, now: Timestamp) -> bool {
        let address = address.to_canonical();
        let mut servers = self.0.lock();
        servers.retain(|server| now < server.at + LIFETIME);
        let known = servers.iter().position(|server| server.address == address);
        if known.is_some_and(|index| now < servers[index].at + INTERVAL) {
            return false;
        }
        if let Some(index) = known {
            servers.remove(index);
        }
        if servers.len() >= MAX_SERVERS {
            return false;
        }
        servers.push(RefusedServer { address, at: now });
        true
    }

    /// Returns the recorded servers, the last one last.
    pub(super) fn recent(&self, now: Timestamp) -> Vec<RefusedServer> {
        let servers = self.0.lock();
        let recent = servers.iter().filter(|server| now < server.at + LIFETIME);
        recent.copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Timestamp = Timestamp::UNIX_EPOCH;
    const TICK: Duration = Duration::from_micros(1);

    #[test]
    fn a_server_is_recorded_once_a_minute_and_forgotten_after_an_hour() {
        let servers = RefusedServers::default();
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
        assert_eq!(servers.recent(START + INTERVAL + LIFETIME), []);
    }

    #[test]
    fn many_servers_cannot_fill_memory_or_log() {
        let servers = RefusedServers::default();
        let recorded = (0..=255_u8).filter(|last| servers.record([192, 0, 2, *last].into(), START));
        assert_eq!(recorded.count(), MAX_SERVERS);
    }
}
