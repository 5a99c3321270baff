//! A bounded, in-memory aggregate of failed connections.
//!
//! Anyone can add to this table, so it is divided into fixed-size pools that cannot displace each other: one for each
//! reason, with and without an account, from internal and from public networks. Health checks therefore compete only with
//! other health checks, and a flood from the internet never displaces a client in the office.
//!
//! Within a full pool, one-off failures make room first, because a broken client keeps retrying. The totals per reason
//! still count the connections of evicted entries.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use base::limits::{Bound, Limit, Rate, RateLimit, Unit};
use jiff::Timestamp;
use protocol::Jid;
use storage::{LoginFailure, later};
use transport::{client_network, is_global};

use super::{ClientTransport, ConnectionStage};

const POOL_SIZE: usize = 128;
/// Entries that one account may hold in a pool, so that an attack on it from many IP addresses displaces no other account.
const ENTRIES_PER_ACCOUNT: usize = 8;
/// Time after its last failure at which an entry is removed. Long enough to catch a weekly script.
const RETENTION: Duration = Duration::from_hours(7 * 24);
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);
/// Minimum interval between log lines for one entry.
const LOG_INTERVAL: Duration = Duration::from_mins(1);
/// Rate of log lines, applied separately to failures with and without an account.
const LOG_RATE: Rate = Rate::per(60, 60, 60);

pub(crate) const ENTRIES: Limit = Limit {
    name: "auth_failed_connections",
    subject: "Clients listed as unable to connect",
    unit: Unit::Count,
    bounds: &[
        ("reason and kind of client", Bound::Fixed(POOL_SIZE)),
        ("reason and account", Bound::Fixed(ENTRIES_PER_ACCOUNT)),
    ],
    when_exceeded: "An older entry is removed, preferably one that failed only once. It still counts toward the total. \
         Clients with and without an account, and from internal and public networks, are limited separately.",
};

pub(crate) const LOG_LINES: Limit = Limit {
    name: "auth_failed_connection_log_lines",
    subject: "Log lines about failed connections, other than rejected credentials",
    unit: Unit::Count,
    bounds: &[("node, with and without an account", Bound::Rate(LOG_RATE))],
    when_exceeded: "The line is not logged.",
};

pub(crate) struct FailureTable {
    pools: BTreeMap<PoolKey, Vec<FailureEntry>>,
    /// Keyed by reason and host. Only served hosts are recorded, which bounds this map.
    totals: BTreeMap<(LoginFailure, Option<String>), Occurrences>,
    swept_at: Timestamp,
    account_log: RateLimit,
    anonymous_log: RateLimit,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PoolKey {
    reason: LoginFailure,
    has_account: bool,
    is_public: bool,
}

/// One failed connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedConnection {
    /// Why it failed.
    pub reason: LoginFailure,
    /// How far the client got.
    pub stage: ConnectionStage,
    /// How the client connected.
    pub transport: ClientTransport,
    /// The client's IP address.
    pub address: IpAddr,
    /// The virtual host, if the client named one that is served.
    pub host: Option<Jid>,
    /// The account, if the client named one that exists. The client may not have proved that it owns it.
    pub account: Option<Jid>,
    /// The software name that the client reported.
    pub software: Option<Box<str>>,
    /// A technical detail, such as a TLS error or the requested domain.
    pub detail: Option<Box<str>>,
}

/// The failures of one client: connections that differ only in their software, detail or IPv6 interface ID.
#[derive(Debug, Clone)]
pub struct FailureEntry {
    /// The most recent failure.
    pub latest: FailedConnection,
    /// How often and when it occurred.
    pub occurrences: Occurrences,
    next_log_at: Timestamp,
}

/// All failures with one reason on one host, including those whose entries were evicted.
#[derive(Debug, Clone)]
pub struct FailureTotal {
    /// Why they failed.
    pub reason: LoginFailure,
    /// The virtual host, or `None` for clients that named none.
    pub host: Option<String>,
    /// How often and when they occurred.
    pub occurrences: Occurrences,
}

/// How often and when something occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Occurrences {
    /// The number of times.
    pub count: u64,
    /// The first time.
    pub first: Timestamp,
    /// The most recent time.
    pub last: Timestamp,
}

/// A copy of a node's failed connections.
#[derive(Debug, Clone, Default)]
pub struct FailureSnapshot {
    /// The failures per client.
    pub entries: Vec<FailureEntry>,
    /// The failures per reason and host.
    pub totals: Vec<FailureTotal>,
}

impl FailureTable {
    pub(crate) fn new() -> Self {
        // Export every series from the start, so that Prometheus can detect the first failure.
        for reason in LoginFailure::ALL {
            let _ = base::metrics::CLIENT_CONNECTIONS_FAILED.series(reason.as_str());
        }
        Self {
            pools: BTreeMap::new(),
            totals: BTreeMap::new(),
            swept_at: Timestamp::MIN,
            account_log: RateLimit::new(LOG_RATE),
            anonymous_log: RateLimit::new(LOG_RATE),
        }
    }

    /// Counts a failure. Returns whether its entry is due for a log line.
    pub(super) fn add(&mut self, failure: &FailedConnection, now: Timestamp) -> bool {
        if now >= later(self.swept_at, SWEEP_INTERVAL) {
            self.sweep(now);
        }
        let host = failure.host.as_ref().map(|host| host.domain().to_owned());
        let total = self.totals.entry((failure.reason, host));
        total.or_insert(Occurrences::none(now)).add(now);

        let key = PoolKey {
            reason: failure.reason,
            has_account: failure.account.is_some(),
            is_public: is_global(failure.address),
        };
        let pool = self.pools.entry(key).or_default();
        // Entries move to the back when they are updated, so the pool is ordered from least to most recent.
        let previous = pool.iter().position(|entry| entry.latest.is_same_client(failure));
        let previous = previous.map(|index| pool.remove(index));
        if previous.is_none()
            && let Some(victim) = choose_victim(pool, failure.account.as_ref())
        {
            ENTRIES.count_rejection();
            pool.remove(victim);
        }

        let mut entry = FailureEntry {
            latest: failure.clone(),
            occurrences: previous
                .as_ref()
                .map_or(Occurrences::none(now), |entry| entry.occurrences),
            next_log_at: previous.map_or(now, |entry| entry.next_log_at),
        };
        entry.occurrences.add(now);
        let is_log_due = now >= entry.next_log_at;
        if is_log_due {
            entry.next_log_at = later(now, LOG_INTERVAL);
        }
        pool.push(entry);
        is_log_due
    }

    /// Charges a log line to the node's rate limit.
    pub(super) fn may_log(&mut self, failure: &FailedConnection) -> bool {
        let limit = match failure.account {
            Some(_) => &mut self.account_log,
            None => &mut self.anonymous_log,
        };
        let spent = limit.try_spend(tokio::time::Instant::now().into_std(), 1);
        spent.inspect_err(|_| LOG_LINES.count_rejection()).is_ok()
    }

    pub(super) fn snapshot(&mut self, now: Timestamp) -> FailureSnapshot {
        self.sweep(now);
        let totals = self.totals.iter().map(|((reason, host), occurrences)| FailureTotal {
            reason: *reason,
            host: host.clone(),
            occurrences: *occurrences,
        });
        FailureSnapshot {
            entries: self.pools.values().flatten().cloned().collect(),
            totals: totals.collect(),
        }
    }

    /// Forgets the failures on deleted hosts, which a later host with the same domain must not inherit.
    pub(crate) fn retain_hosts(&mut self, exists: impl Fn(&str) -> bool) {
        for pool in self.pools.values_mut() {
            pool.retain(|entry| entry.latest.host.as_ref().is_none_or(|host| exists(host.domain())));
        }
        self.totals.retain(|(_, host), _| host.as_deref().is_none_or(&exists));
    }

    fn sweep(&mut self, now: Timestamp) {
        self.swept_at = now;
        let is_recent = |occurrences: &Occurrences| now < later(occurrences.last, RETENTION);
        for pool in self.pools.values_mut() {
            pool.retain(|entry| is_recent(&entry.occurrences));
        }
        self.totals.retain(|_, occurrences| is_recent(occurrences));
    }
}

/// Returns the index of the entry that must make room for a new client of `account`, or `None` if there is room.
fn choose_victim(pool: &[FailureEntry], account: Option<&Jid>) -> Option<usize> {
    let is_own = |entry: &FailureEntry| account.is_some() && entry.latest.account.as_ref() == account;
    let is_one_off = |entry: &FailureEntry| entry.occurrences.count == 1;
    if pool.iter().filter(|entry| is_own(entry)).count() >= ENTRIES_PER_ACCOUNT {
        let own_one_off = pool.iter().position(|entry| is_own(entry) && is_one_off(entry));
        return own_one_off.or_else(|| pool.iter().position(is_own));
    }
    if pool.len() < POOL_SIZE {
        return None;
    }

    // A quarter of the pool is left to one-off failures, or a new client would be evicted before it could retry.
    if pool.iter().filter(|entry| is_one_off(entry)).count() >= POOL_SIZE / 4 {
        return pool.iter().position(is_one_off);
    }
    pool.iter().position(|entry| !is_one_off(entry))
}

impl FailedConnection {
    fn is_same_client(&self, other: &Self) -> bool {
        client_network(self.address) == client_network(other.address)
            && self.stage == other.stage
            && self.transport == other.transport
            && self.account == other.account
            && self.host == other.host
    }
}

impl Occurrences {
    fn none(now: Timestamp) -> Self {
        Self {
            count: 0,
            first: now,
            last: now,
        }
    }

    fn add(&mut self, now: Timestamp) {
        self.count += 1;
        self.last = now;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::Ipv4Addr;

    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn failure(reason: LoginFailure, address: &str, account: Option<&str>) -> FailedConnection {
        FailedConnection {
            reason,
            stage: ConnectionStage::Features,
            transport: ClientTransport::Tcp,
            address: address.parse().unwrap(),
            host: Some("example.org".parse().unwrap()),
            account: account.map(|account| account.parse().unwrap()),
            software: None,
            detail: None,
        }
    }

    /// Adds `repeats` failures like `template` from each of 2,000 public IP addresses.
    fn flood(table: &mut FailureTable, template: &FailedConnection, repeats: usize) {
        for number in 0..2000 {
            let failure = FailedConnection {
                address: Ipv4Addr::from_bits(0x0b00_0000 + number).into(),
                ..template.clone()
            };
            for _ in 0..repeats {
                table.add(&failure, NOW);
            }
        }
    }

    fn contains(table: &mut FailureTable, failure: &FailedConnection) -> bool {
        table.snapshot(NOW).entries.iter().any(|entry| entry.latest == *failure)
    }

    #[test]
    fn repeated_failures_from_one_network_are_one_entry_and_one_log_line() {
        let mut table = FailureTable::new();
        let second = later(NOW, Duration::from_secs(1));
        assert!(table.add(&failure(LoginFailure::TlsRequired, "2001:db8::1", None), NOW));
        assert!(!table.add(&failure(LoginFailure::TlsRequired, "2001:db8::2", None), second));

        let entries = table.snapshot(second).entries;
        let expected = Occurrences {
            count: 2,
            first: NOW,
            last: second,
        };
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0].occurrences, expected);
    }

    #[test]
    fn flood_is_bounded_and_counted_and_spares_other_clients() {
        let mut table = FailureTable::new();
        let others = [
            failure(LoginFailure::UnknownHost, "12.0.0.1", None),
            failure(LoginFailure::Timeout, "10.0.0.1", None),
            failure(LoginFailure::Timeout, "12.0.0.1", Some("juliet@example.org")),
        ];
        for other in &others {
            table.add(other, NOW);
        }
        flood(&mut table, &failure(LoginFailure::Timeout, "::", None), 2);
        flood(
            &mut table,
            &failure(LoginFailure::Timeout, "::", Some("admin@example.org")),
            2,
        );

        for other in &others {
            assert!(contains(&mut table, other), "{other:?}");
        }
        let snapshot = table.snapshot(NOW);
        assert_eq!(snapshot.entries.len(), others.len() + POOL_SIZE + ENTRIES_PER_ACCOUNT);
        let total: u64 = snapshot.totals.iter().map(|total| total.occurrences.count).sum();
        assert_eq!(total, 8003);
    }

    #[test]
    fn retrying_client_outlasts_scanners_with_the_same_reason() {
        let mut table = FailureTable::new();
        let client = failure(LoginFailure::TlsRequired, "12.0.0.1", None);
        table.add(&client, NOW);
        table.add(&client, NOW);
        flood(&mut table, &client, 1);
        assert!(contains(&mut table, &client));
    }

    #[test]
    fn new_client_gets_time_to_retry_in_a_full_pool() {
        let mut table = FailureTable::new();
        let client = failure(LoginFailure::TlsRequired, "12.0.0.1", None);
        flood(&mut table, &client, 2);
        table.add(&client, NOW);
        table.add(&failure(LoginFailure::TlsRequired, "12.0.0.2", None), NOW);
        assert!(contains(&mut table, &client));
    }

    #[test]
    fn failures_end_with_their_retention_or_their_host() {
        let sizes = |snapshot: FailureSnapshot| (snapshot.entries.len(), snapshot.totals.len());
        let client = failure(LoginFailure::TlsRequired, "12.0.0.1", None);
        let mut table = FailureTable::new();
        table.add(&client, NOW);
        table.retain_hosts(|host| host == "example.org");
        assert_eq!(sizes(table.snapshot(later(NOW, RETENTION / 2))), (1, 1));
        assert_eq!(sizes(table.snapshot(later(NOW, RETENTION))), (0, 0));

        table.add(&client, NOW);
        table.retain_hosts(|host| host == "example.net");
        assert_eq!(sizes(table.snapshot(NOW)), (0, 0));
    }
}
