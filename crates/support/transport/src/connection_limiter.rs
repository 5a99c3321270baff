//! Admission control: limits on open connections and on the accept rate, both in total and per IP address.
//!
//! A whole office may share one IP address, so the per-IP limits grow with the number of *known users* who are logged
//! in from that address. A known user is one who is neither a guest nor self-registered, which prevents an attacker
//! from raising the limits by creating accounts.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use base::limits::{Bound, Budget, KeyedRate, Limit, Permit, Rate, RateLimit, UNLIMITED, Unit};
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;

use crate::network::client_network;
use crate::settings::ConnectionLimits;

/// File descriptors reserved for the database, logging and administration.
const RESERVED_DESCRIPTORS: u64 = 64;
/// The node's accept rate and burst are divided into this many equal shares. An IP address without known users may use
/// one share.
const ACCEPT_SHARES: u32 = 5;
/// Minimum burst per IP address, so that low limits do not reject a client that opens several connections.
const MIN_ADDRESS_BURST: u32 = 20;
/// Extra connections granted to an IP address per known user. A web client needs three: one for its BOSH session and
/// two for HTTP requests.
const CONNECTIONS_PER_USER: usize = 3;
/// An IP address gets one extra share of the accept rate for each multiple of this many known users. It never gets the
/// last share, which is left for other clients.
const USERS_PER_SHARE: u32 = 200;
/// Rate at which rejections are logged for a single IP address.
const ADDRESS_LOG_RATE: Rate = Rate::per(1, 60, 1);
/// Rate at which rejections are logged across all IP addresses.
const LOG_RATE: Rate = Rate::per(1000, 60, 1000);

pub(crate) const OPEN_CONNECTIONS: Limit = Limit {
    name: "connections_open",
    subject: "Open connections",
    unit: Unit::Count,
    bounds: &[("server", Bound::Property("connections.max"))],
    when_exceeded: "The connection is closed.",
};

pub(crate) const OPEN_PER_IP: Limit = Limit {
    name: "connections_of_address",
    subject: "Open connections",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Property("connections.max_per_ip"))],
    when_exceeded: "The connection is closed.",
};

pub(crate) const KNOWN_USER_ALLOWANCE: Limit = Limit {
    name: "connections_known_users",
    subject: "Extra connections allowed from an IP address for each of its sessions, excluding guests and \
         self-registered accounts",
    unit: Unit::Count,
    bounds: &[("session", Bound::Fixed(CONNECTIONS_PER_USER))],
    when_exceeded: "The connection is closed.",
};

pub(crate) const ACCEPT_RATE: Limit = Limit {
    name: "connections_accepts",
    subject: "New connections per second",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Property("connections.accepts_per_second")),
        (
            "IP address",
            Bound::FractionOf("connections.accepts_per_second", ACCEPT_SHARES as usize),
        ),
    ],
    when_exceeded: "New connections from that IP address are closed. At the server-wide limit, all new connections wait.",
};

pub(crate) const LOG_LINES: Limit = Limit {
    name: "connections_log_lines",
    subject: "Log lines about rejected connections",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Rate(LOG_RATE)),
        ("IP address", Bound::Rate(ADDRESS_LOG_RATE)),
    ],
    when_exceeded: "The line is not logged.",
};

/// The reason a connection was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionRejection {
    /// The node has reached [`ConnectionLimits::connections`], or the cap implied by its file descriptor limit.
    #[error("the server has reached its connection limit")]
    Full,
    /// The IP address has reached [`ConnectionLimits::connections_per_address`].
    #[error("too many connections from this IP address")]
    PerIpLimit,
    /// The IP address has exhausted its quota of [`ConnectionLimits::accepts_per_second`].
    #[error("connection rate limit exceeded for this IP address")]
    Rate,
    /// The IP address matches [`ConnectionLimits::blocked`].
    #[error("the IP address is in a blocked network")]
    Blocked,
    /// A trusted load balancer did not send a valid PROXY header.
    #[error("missing or invalid PROXY header from the load balancer")]
    Proxy,
    /// The process has run out of file descriptors.
    #[error("out of file descriptors; raise the limit (LimitNOFILE, ulimit -n)")]
    Descriptors,
}

impl ConnectionRejection {
    fn label(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::PerIpLimit => "address",
            Self::Rate => "rate",
            Self::Blocked => "blocked",
            Self::Proxy => "proxy",
            Self::Descriptors => "descriptors",
        }
    }
}

/// Tracks connections and enforces their limits. Can be shared between listeners.
#[derive(Debug)]
pub struct ConnectionLimiter {
    settings: ArcSwap<ConnectionLimits>,
    open: Budget<()>,
    by_client: Budget<IpAddr>,
    /// Number of known users' sessions per client network; see `ConnectionPermit::count_known_user`.
    known_users: Budget<IpAddr>,
    accept_limit: Mutex<RateLimit>,
    client_rates: KeyedRate<IpAddr>,
    log_limit: Mutex<RateLimit>,
    client_log_rates: KeyedRate<IpAddr>,
    last_at_limit: Mutex<Option<(IpAddr, Instant)>>,
}

impl ConnectionLimiter {
    /// Creates a limiter, capping the connection limit to the available file descriptors.
    pub fn new(settings: ConnectionLimits) -> Arc<Self> {
        let settings = clamp_to_fd_limit(settings);
        Arc::new(Self {
            open: Budget::new(&OPEN_CONNECTIONS, settings.connections, UNLIMITED),
            by_client: Budget::new(&OPEN_PER_IP, UNLIMITED, UNLIMITED),
            known_users: Budget::new(&KNOWN_USER_ALLOWANCE, UNLIMITED, UNLIMITED),
            accept_limit: Mutex::new(RateLimit::new(accept_rate(&settings))),
            client_rates: KeyedRate::new(&ACCEPT_RATE),
            log_limit: Mutex::new(RateLimit::new(LOG_RATE)),
            client_log_rates: KeyedRate::new(&LOG_LINES),
            settings: ArcSwap::from_pointee(settings),
            last_at_limit: Mutex::default(),
        })
    }

    /// Updates the limits. Existing connections stay open even if they exceed the new limits.
    pub fn set_limits(&self, settings: ConnectionLimits) {
        let settings = clamp_to_fd_limit(settings);
        self.open.resize(settings.connections, UNLIMITED);
        self.accept_limit.lock().set_rate(accept_rate(&settings));
        self.settings.store(Arc::new(settings));
    }

    /// Returns the number of open connections, including those still being admitted.
    pub fn open(&self) -> usize {
        self.open.used()
    }

    /// Returns the number of open connections from `address`, or from its /64 for IPv6.
    pub fn open_from(&self, address: IpAddr) -> usize {
        self.by_client.used_by(&client_network(address))
    }

    /// Returns the IP address most recently rejected by [`ConnectionLimits::connections_per_address`], and when.
    pub fn last_at_limit(&self) -> Option<(IpAddr, Instant)> {
        *self.last_at_limit.lock()
    }

    /// Returns the delay before the next accept. Only admitted connections count, so rejected ones cannot delay others.
    pub(crate) fn accept_delay(&self, now: Instant) -> Duration {
        self.accept_limit.lock().wait(now)
    }

    /// Reserves one of [`ConnectionLimits::connections`] slots.
    pub(crate) fn reserve(self: &Arc<Self>) -> Result<Slot, ConnectionRejection> {
        let permit = self.open.try_acquire((), 1).map_err(|_| ConnectionRejection::Full)?;
        base::metrics::CONNECTIONS_OPEN.increment();
        Ok(Slot {
            limiter: Arc::clone(self),
            _permit: permit,
        })
    }

    /// Admits a stream without a socket of its own, such as a BOSH session, and counts it as a connection.
    ///
    /// # Errors
    /// Fails if the IP address or the node has reached a limit.
    pub fn admit_stream(self: &Arc<Self>, address: IpAddr) -> Result<ConnectionPermit, ConnectionRejection> {
        let now = tokio::time::Instant::now().into_std();
        let admitted = self.reserve().and_then(|slot| slot.admit(address, now));
        admitted.inspect_err(|rejection| self.record_rejection(address, *rejection, now))
    }

    /// Counts a rejection and logs it, at most once a minute per IP address. Blocked networks are not logged, since the
    /// administrator already knows about them.
    pub(crate) fn record_rejection(&self, address: IpAddr, rejection: ConnectionRejection, now: Instant) {
        base::metrics::CONNECTIONS_REJECTED.with(rejection.label()).increment();
        if rejection == ConnectionRejection::PerIpLimit {
            *self.last_at_limit.lock() = Some((address, now));
        }
        if rejection != ConnectionRejection::Blocked && self.should_log_rejection(client_network(address), now) {
            tracing::warn!(target: "transport", %address, "connection rejected: {rejection}");
        }
    }

    fn should_log_rejection(&self, client: IpAddr, now: Instant) -> bool {
        let is_due = self
            .client_log_rates
            .try_spend(&client, ADDRESS_LOG_RATE, now, 1)
            .is_ok();
        is_due && self.log_limit.lock().try_spend(now, 1).is_ok()
    }

    /// Applies the per-IP limits and charges the global accept rate. Returns the per-IP permit, or `None` if the
    /// network is exempt.
    fn admit(&self, address: IpAddr, now: Instant) -> Result<Option<Permit<IpAddr>>, ConnectionRejection> {
        let client = self.admit_client(address, now)?;
        self.accept_limit.lock().spend(now, 1);
        Ok(client)
    }

    fn admit_client(&self, address: IpAddr, now: Instant) -> Result<Option<Permit<IpAddr>>, ConnectionRejection> {
        let settings = self.settings.load();
        if settings.blocked.iter().any(|network| network.contains(address)) {
            return Err(ConnectionRejection::Blocked);
        }
        if settings.unlimited.iter().any(|network| network.contains(address)) {
            return Ok(None);
        }

        let client = client_network(address);
        let users = self.known_users.used_by(&client);
        let spent = self
            .client_rates
            .try_spend(&client, client_rate(&settings, users), now, 1);
        spent.map_err(|_| ConnectionRejection::Rate)?;

        // The quota varies by IP address, so the budget cannot enforce it.
        let permit = self.by_client.force_acquire(client, 1);
        if self.by_client.used_by(&client)
            > settings
                .connections_per_address
                .saturating_add(users * CONNECTIONS_PER_USER)
        {
            OPEN_PER_IP.count_rejection();
            return Err(ConnectionRejection::PerIpLimit);
        }
        Ok(Some(permit))
    }
}

/// One of [`ConnectionLimits::connections`] slots; released when dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    limiter: Arc<ConnectionLimiter>,
    _permit: Permit<()>,
}

impl Slot {
    /// Turns the reservation into a permit, unless `address` is blocked or has reached a limit.
    pub(crate) fn admit(self, address: IpAddr, now: Instant) -> Result<ConnectionPermit, ConnectionRejection> {
        let client = self.limiter.admit(address, now)?;
        base::metrics::CONNECTIONS_ACCEPTED.increment();
        Ok(ConnectionPermit {
            slot: self,
            client,
            user: OnceLock::new(),
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        base::metrics::CONNECTIONS_OPEN.decrement();
    }
}

/// A permit to be held for the lifetime of a connection. Dropping it releases the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    slot: Slot,
    client: Option<Permit<IpAddr>>,
    user: OnceLock<Permit<IpAddr>>,
}

impl ConnectionPermit {
    /// Records that this connection carries the session of a known user, meaning neither a guest nor a self-registered
    /// account.
    ///
    /// This raises the connection and rate limits for its IP address until the permit is dropped, so the limits scale
    /// with the number of users in an office but not with a flood.
    pub fn count_known_user(&self) {
        if let Some(client) = &self.client {
            self.user
                .get_or_init(|| self.slot.limiter.known_users.force_acquire(*client.key(), 1));
        }
    }

    /// Reassigns the connection to the IP address of the client behind an HTTP proxy.
    ///
    /// # Errors
    /// Fails if `address` has reached a limit. The permit then stays charged to the previous IP address.
    pub fn set_client(&mut self, address: IpAddr) -> Result<(), ConnectionRejection> {
        let limiter = &self.slot.limiter;
        let now = tokio::time::Instant::now().into_std();
        let client = limiter.admit_client(address, now);
        self.client = client.inspect_err(|rejection| limiter.record_rejection(address, *rejection, now))?;
        Ok(())
    }
}

fn accept_rate(settings: &ConnectionLimits) -> Rate {
    Rate::per_second(settings.accepts_per_second, settings.accept_burst)
}

/// Returns the accept rate for an IP address with `users` known users.
fn client_rate(settings: &ConnectionLimits, users: usize) -> Rate {
    let users = u32::try_from(users).unwrap_or(u32::MAX);
    let shares = (1 + users / USERS_PER_SHARE).min(ACCEPT_SHARES - 1);
    Rate::per_second(
        settings
            .accepts_per_second
            .div_ceil(ACCEPT_SHARES)
            .saturating_mul(shares),
        (settings.accept_burst / ACCEPT_SHARES).max(MIN_ADDRESS_BURST) * shares,
    )
}

/// Caps the connection limit at the process's file descriptor limit, minus the reserve.
fn clamp_to_fd_limit(settings: ConnectionLimits) -> ConnectionLimits {
    let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return settings;
    };
    let available = soft - RESERVED_DESCRIPTORS.min(soft / 2);
    let available = usize::try_from(available).unwrap_or(usize::MAX);
    ConnectionLimits {
        connections: settings.connections.min(available),
        ..settings
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn limiter(per_address: usize) -> Arc<ConnectionLimiter> {
        ConnectionLimiter::new(ConnectionLimits {
            connections_per_address: per_address,
            unlimited: vec!["192.0.2.0/24".parse().unwrap()],
            ..ConnectionLimits::default()
        })
    }

    fn connect(limiter: &Arc<ConnectionLimiter>, address: &str) -> Result<ConnectionPermit, ConnectionRejection> {
        connect_at(limiter, address, Instant::now())
    }

    fn connect_at(
        limiter: &Arc<ConnectionLimiter>,
        address: &str,
        now: Instant,
    ) -> Result<ConnectionPermit, ConnectionRejection> {
        limiter.reserve()?.admit(address.parse().unwrap(), now)
    }

    #[test]
    fn ipv6_addresses_in_same_64_share_limit() {
        let limiter = limiter(2);
        let open = [
            connect(&limiter, "2001:db8::1").unwrap(),
            connect(&limiter, "2001:db8::ffff:2").unwrap(),
        ];
        assert_eq!(
            connect(&limiter, "2001:db8:0:0:9::3").unwrap_err(),
            ConnectionRejection::PerIpLimit
        );
        connect(&limiter, "2001:db8:0:1::1").unwrap();
        drop(open);
        connect(&limiter, "2001:db8::1").unwrap();
        assert_eq!(limiter.open(), 0);
    }

    #[test]
    fn unlimited_networks_are_exempt_from_per_ip_limit() {
        let limiter = limiter(1);
        let open: Vec<_> = (0..10).map(|_| connect(&limiter, "192.0.2.1").unwrap()).collect();
        assert_eq!(
            (limiter.open(), limiter.open_from("192.0.2.1".parse().unwrap())),
            (10, 0)
        );
        drop(open);
        assert_eq!(limiter.open(), 0);
    }

    #[test]
    fn proxied_clients_have_separate_limits() {
        let limiter = limiter(1);
        let client: IpAddr = "198.51.100.1".parse().unwrap();
        let other: IpAddr = "198.51.100.2".parse().unwrap();
        let mut first = connect(&limiter, "192.0.2.1").unwrap();
        let mut second = connect(&limiter, "192.0.2.1").unwrap();
        first.set_client(client).unwrap();
        assert_eq!(second.set_client(client), Err(ConnectionRejection::PerIpLimit));
        second.set_client(other).unwrap();
        assert_eq!((limiter.open_from(client), limiter.open_from(other)), (1, 1));
        assert_eq!(
            limiter.admit_stream(other).unwrap_err(),
            ConnectionRejection::PerIpLimit
        );
        drop(second);
        let _stream = limiter.admit_stream(other).unwrap();
        assert_eq!((limiter.open(), limiter.open_from(other)), (2, 1));
    }

    #[test]
    fn blocked_networks_cannot_connect_even_through_proxy() {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            blocked: vec!["198.51.100.0/24".parse().unwrap()],
            ..ConnectionLimits::default()
        });
        assert_eq!(
            connect(&limiter, "198.51.100.7").unwrap_err(),
            ConnectionRejection::Blocked
        );
        let mut proxied = connect(&limiter, "192.0.2.1").unwrap();
        assert_eq!(
            proxied.set_client("198.51.100.7".parse().unwrap()),
            Err(ConnectionRejection::Blocked)
        );
        limiter.set_limits(ConnectionLimits::default());
        connect(&limiter, "198.51.100.7").unwrap();
    }

    #[test]
    fn rejected_connection_releases_slot() {
        let limiter = limiter(1);
        let _open = connect(&limiter, "198.51.100.1").unwrap();
        connect(&limiter, "198.51.100.1").unwrap_err();
        assert_eq!(
            (limiter.open(), limiter.open_from("198.51.100.1".parse().unwrap())),
            (1, 1)
        );
    }

    #[test]
    fn rejected_connections_do_not_delay_next_accept() {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections_per_address: 1,
            accepts_per_second: 10,
            accept_burst: 1,
            ..ConnectionLimits::default()
        });
        let now = Instant::now();
        let _open = connect_at(&limiter, "198.51.100.1", now).unwrap();
        for _ in 0..100 {
            connect_at(&limiter, "198.51.100.1", now).unwrap_err();
        }
        assert_eq!(limiter.accept_delay(now), Duration::ZERO);
        let _more = connect_at(&limiter, "198.51.100.2", now).unwrap();
        assert!(
            limiter.accept_delay(now) > Duration::ZERO,
            "admitted connections count toward the rate"
        );
    }

    #[test]
    fn single_ip_cannot_exhaust_accept_rate() {
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let now = Instant::now();
        // Each connection is closed immediately, so the open connection limit is never reached.
        let connect = |address| connect_at(&limiter, address, now).map(drop);
        let admitted = (0..10_000).map_while(|_| connect("198.51.100.1").ok()).count();
        assert!((1_000..1_100).contains(&admitted), "{admitted}");
        assert_eq!(connect("198.51.100.1"), Err(ConnectionRejection::Rate));
        assert_eq!(limiter.accept_delay(now), Duration::ZERO, "others are not delayed");
        assert_eq!(connect("198.51.100.2"), Ok(()));
        let local = (0..3_000).filter(|_| connect("127.0.0.1").is_ok()).count();
        assert_eq!(local, 3_000, "unlimited networks have no rate quota");
    }

    #[test]
    fn limits_scale_for_office_of_known_users_but_not_for_flood() {
        const OFFICE: &str = "198.51.100.1";
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        // The test opens no sockets, so lift the file descriptor cap.
        limiter.open.resize(UNLIMITED, UNLIMITED);
        let start = Instant::now();
        let connect_user = |user_index| {
            let now = start + Duration::from_millis(user_index);
            let permits = [(); 2].map(|()| connect_at(&limiter, OFFICE, now).unwrap());
            permits[0].count_known_user();
            permits
        };
        let office: Vec<_> = (0..2_000).map(connect_user).collect();
        let flood = |address, hour: u64| {
            let at = |second| start + Duration::from_secs(hour * 3_600 + second);
            let open: Vec<_> = (0..3_600)
                .map_while(|second| connect_at(&limiter, address, at(second)).ok())
                .collect();
            open.len()
        };
        assert_eq!(flood("198.51.100.2", 1), 1_000);
        drop(office);
        assert_eq!(
            flood(OFFICE, 2),
            1_000,
            "the limit drops back once the users disconnect"
        );
    }

    #[test]
    fn lowered_limit_rejects_connections_until_enough_close() {
        let limiter = limiter(5);
        let mut open: Vec<_> = (0..3).map(|_| connect(&limiter, "198.51.100.1").unwrap()).collect();
        limiter.set_limits(ConnectionLimits {
            connections: 2,
            ..ConnectionLimits::default()
        });
        assert_eq!(
            connect(&limiter, "198.51.100.2").unwrap_err(),
            ConnectionRejection::Full
        );
        open.truncate(1);
        connect(&limiter, "198.51.100.2").unwrap();
    }

    #[test]
    fn some_file_descriptors_are_reserved() {
        let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections: usize::MAX,
            ..ConnectionLimits::default()
        });
        let available = u64::try_from(limiter.settings.load().connections).unwrap();
        assert!(available < soft && available >= soft / 2, "{available} of {soft}");
    }

    #[test]
    fn rejection_logging_is_rate_limited_per_ip_and_globally() {
        let limiter = limiter(1);
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let one: IpAddr = "198.51.100.1".parse().unwrap();
        let other: IpAddr = "198.51.100.2".parse().unwrap();
        assert!(limiter.should_log_rejection(one, start));
        assert!(!limiter.should_log_rejection(one, after(59)));
        assert!(limiter.should_log_rejection(other, after(59)));
        assert!(limiter.should_log_rejection(one, after(60)));

        let logged =
            (0..5000_u32).filter(|n| limiter.should_log_rejection(std::net::Ipv4Addr::from_bits(*n).into(), after(61)));
        assert_eq!(logged.count(), LOG_RATE.burst as usize);
        assert!(limiter.should_log_rejection(std::net::Ipv4Addr::from_bits(5000).into(), after(121)));
    }
}
