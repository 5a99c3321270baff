//! Connection limits: open connections in total and per address, and accepted connections per second.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use base::limits::{Bound, Budget, KeyedRate, Limit, Permit, Rate, RateLimit, UNLIMITED, Unit};
use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;

use crate::network::client_network;
use crate::settings::ConnectionLimits;

/// File descriptors reserved for the database, the logs and the operator.
const RESERVED_DESCRIPTORS: u64 = 64;
/// One address may use this part of the accept rate and of its burst: one fifth.
const ACCEPT_SHARES: u32 = 5;
/// Smallest burst of one address, so that low limits do not refuse a client with several connections.
const ADDRESS_BURST_MIN: u32 = 20;
/// Further connections that an address may have for each of its known users. A web client needs three: its BOSH session,
/// and two connections for requests.
const CONNECTIONS_PER_USER: usize = 3;
/// This many known users give their address one more share of the accept rate, up to all shares but one.
const USERS_PER_SHARE: u32 = 200;
/// Refusals of one address are logged once a minute.
const ADDRESS_LOG_RATE: Rate = Rate::per(1, 60, 1);
/// Lines for all addresses together.
const LOG_RATE: Rate = Rate::per(1000, 60, 1000);

pub(crate) const OPEN: Limit = Limit {
    name: "connections_open",
    subject: "Open connections",
    unit: Unit::Count,
    bounds: &[("server", Bound::Property("connections.max"))],
    excess: "The connection is closed.",
};

pub(crate) const OPEN_OF_ADDRESS: Limit = Limit {
    name: "connections_of_address",
    subject: "Open connections",
    unit: Unit::Count,
    bounds: &[("IP address", Bound::Property("connections.max_per_ip"))],
    excess: "The connection is closed.",
};

pub(crate) const KNOWN_USERS: Limit = Limit {
    name: "connections_known_users",
    subject: "Further open connections of an address, for each session of an account that an administrator answers for",
    unit: Unit::Count,
    bounds: &[("session", Bound::Fixed(CONNECTIONS_PER_USER))],
    excess: "The connection is closed.",
};

pub(crate) const ACCEPTS: Limit = Limit {
    name: "connections_accepts",
    subject: "New connections each second",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Property("connections.accepts_per_second")),
        (
            "IP address",
            Bound::PartOf("connections.accepts_per_second", ACCEPT_SHARES as usize),
        ),
    ],
    excess: "Connections of that address are closed. At the limit of the server, all new ones wait.",
};

pub(crate) const LOG_LINES: Limit = Limit {
    name: "connections_log_lines",
    subject: "Log lines about refused connections",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Rate(LOG_RATE)),
        ("IP address", Bound::Rate(ADDRESS_LOG_RATE)),
    ],
    excess: "The line is left out.",
};

/// Reason for a refused connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// [`ConnectionLimits::connections`] is reached, or the limit that follows from the process's file descriptors.
    #[error("the server has reached its connection limit")]
    Full,
    /// [`ConnectionLimits::connections_per_address`] is reached for this address.
    #[error("the address has reached its connection limit")]
    Address,
    /// The address has used its share of [`ConnectionLimits::accepts_per_second`].
    #[error("the address opens connections too fast")]
    Rate,
    /// The address is in one of the networks of [`ConnectionLimits::blocked`].
    #[error("the network of the address is blocked")]
    Blocked,
    /// A listed load balancer sent no valid PROXY header.
    #[error("the load balancer sent no valid PROXY header")]
    Proxy,
    /// The process has no free file descriptor.
    #[error("the process has no file descriptor left; raise its limit (LimitNOFILE, ulimit -n)")]
    Descriptors,
}

impl Refusal {
    fn label(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Address => "address",
            Self::Rate => "rate",
            Self::Blocked => "blocked",
            Self::Proxy => "proxy",
            Self::Descriptors => "descriptors",
        }
    }
}

/// Counts connections and enforces the limits. Listeners can share one.
#[derive(Debug)]
pub struct ConnectionLimiter {
    settings: ArcSwap<ConnectionLimits>,
    open: Budget<()>,
    by_client: Budget<IpAddr>,
    known_users: Budget<IpAddr>,
    accept_limit: Mutex<RateLimit>,
    client_rates: KeyedRate<IpAddr>,
    logged: Mutex<RateLimit>,
    logged_clients: KeyedRate<IpAddr>,
    last_at_limit: Mutex<Option<(IpAddr, Instant)>>,
}

impl ConnectionLimiter {
    /// Starts with no open connection.
    pub fn new(settings: ConnectionLimits) -> Arc<Self> {
        let settings = within_descriptors(settings);
        Arc::new(Self {
            open: Budget::new(&OPEN, settings.connections, UNLIMITED),
            by_client: Budget::new(&OPEN_OF_ADDRESS, UNLIMITED, UNLIMITED),
            known_users: Budget::new(&KNOWN_USERS, UNLIMITED, UNLIMITED),
            accept_limit: Mutex::new(RateLimit::new(accept_rate(&settings))),
            client_rates: KeyedRate::new(&ACCEPTS),
            logged: Mutex::new(RateLimit::new(LOG_RATE)),
            logged_clients: KeyedRate::new(&LOG_LINES),
            settings: ArcSwap::from_pointee(settings),
            last_at_limit: Mutex::default(),
        })
    }

    /// Changes the limits. Open connections stay, even if there are now too many.
    pub fn set_limits(&self, settings: ConnectionLimits) {
        let settings = within_descriptors(settings);
        self.open.resize(settings.connections, UNLIMITED);
        self.accept_limit.lock().set_rate(accept_rate(&settings));
        self.settings.store(Arc::new(settings));
    }

    /// Number of connections that hold a permit or are about to get one.
    pub fn open(&self) -> usize {
        self.open.used()
    }

    /// Number of connections from this address, or from its /64 network for IPv6.
    pub fn open_from(&self, address: IpAddr) -> usize {
        self.by_client.used_by(&client_network(address))
    }

    /// The last address that was refused because of [`ConnectionLimits::connections_per_address`], and when.
    pub fn last_at_limit(&self) -> Option<(IpAddr, Instant)> {
        *self.last_at_limit.lock()
    }

    /// Delay before the next accept. Only admitted connections add to it: refused ones must not delay others.
    pub(crate) fn accept_delay(&self, now: Instant) -> Duration {
        self.accept_limit.lock().wait(now)
    }

    /// Reserves one of [`ConnectionLimits::connections`] slots.
    pub(crate) fn reserve(self: &Arc<Self>) -> Result<Slot, Refusal> {
        let permit = self.open.try_take((), 1).map_err(|_| Refusal::Full)?;
        base::metrics::CONNECTIONS_OPEN.increment();
        Ok(Slot {
            limiter: Arc::clone(self),
            _permit: permit,
        })
    }

    /// Admits a stream that has no socket of its own, such as that of a BOSH session. It counts like a connection.
    ///
    /// # Errors
    /// If the address or the server has reached a limit.
    pub fn admit_stream(self: &Arc<Self>, address: IpAddr) -> Result<ConnectionPermit, Refusal> {
        let now = tokio::time::Instant::now().into_std();
        let admitted = self.reserve().and_then(|slot| slot.admit(address, now));
        admitted.inspect_err(|refusal| self.refuse(address, *refusal, now))
    }

    /// Counts a refusal and logs it, at most once a minute for each address. The administrator knows which
    /// networks are blocked.
    pub(crate) fn refuse(&self, address: IpAddr, refusal: Refusal, now: Instant) {
        base::metrics::CONNECTIONS_REFUSED.with(refusal.label()).increment();
        if refusal == Refusal::Address {
            *self.last_at_limit.lock() = Some((address, now));
        }
        if refusal != Refusal::Blocked && self.should_log_refusal(client_network(address), now) {
            tracing::warn!(target: "transport", %address, "connection refused: {refusal}");
        }
    }

    fn should_log_refusal(&self, client: IpAddr, now: Instant) -> bool {
        let is_due = self.logged_clients.try_spend(&client, ADDRESS_LOG_RATE, now, 1).is_ok();
        is_due && self.logged.lock().try_spend(now, 1).is_ok()
    }

    /// Counts an admitted connection. Returns its part of the share of its address, unless its network has no limits.
    fn admit(&self, address: IpAddr, now: Instant) -> Result<Option<Permit<IpAddr>>, Refusal> {
        let client = self.count_client(address, now)?;
        self.accept_limit.lock().spend(now, 1);
        Ok(client)
    }

    fn count_client(&self, address: IpAddr, now: Instant) -> Result<Option<Permit<IpAddr>>, Refusal> {
        let settings = self.settings.load();
        if settings.blocked.iter().any(|network| network.contains(address)) {
            return Err(Refusal::Blocked);
        }
        if settings.unlimited.iter().any(|network| network.contains(address)) {
            return Ok(None);
        }
        let client = client_network(address);
        let users = self.known_users.used_by(&client);
        let spent = self
            .client_rates
            .try_spend(&client, client_rate(&settings, users), now, 1);
        spent.map_err(|_| Refusal::Rate)?;
        // The share depends on the address, so the budget cannot check it.
        let permit = self.by_client.force(client, 1);
        if self.by_client.used_by(&client)
            > settings
                .connections_per_address
                .saturating_add(users * CONNECTIONS_PER_USER)
        {
            OPEN_OF_ADDRESS.count_refusal();
            return Err(Refusal::Address);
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
    /// Counts the connection for its address, unless that has reached one of its limits.
    pub(crate) fn admit(self, address: IpAddr, now: Instant) -> Result<ConnectionPermit, Refusal> {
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

/// Permit for one connection. Keep it as long as the connection; dropping it releases the slot.
#[derive(Debug)]
pub struct ConnectionPermit {
    slot: Slot,
    client: Option<Permit<IpAddr>>,
    user: OnceLock<Permit<IpAddr>>,
}

impl ConnectionPermit {
    /// Notes that the connection has the session of a known user. As long as it lasts, its address may have more
    /// connections, and open them faster. So the limits of an office grow with its people, and those of a flood do not.
    pub fn count_known_user(&self) {
        if let Some(client) = &self.client {
            self.user
                .get_or_init(|| self.slot.limiter.known_users.force(*client.key(), 1));
        }
    }

    /// From now on, counts the connection for another address: that of the client behind an HTTP proxy.
    ///
    /// # Errors
    /// If that address has reached a limit. The permit still counts for the address before.
    pub fn set_client(&mut self, address: IpAddr) -> Result<(), Refusal> {
        let (limiter, now) = (&self.slot.limiter, tokio::time::Instant::now().into_std());
        let client = limiter.count_client(address, now);
        self.client = client.inspect_err(|refusal| limiter.refuse(address, *refusal, now))?;
        Ok(())
    }
}

fn accept_rate(settings: &ConnectionLimits) -> Rate {
    Rate::per_second(settings.accepts_per_second, settings.accept_burst)
}

/// Accept rate of one address with this number of known users.
fn client_rate(settings: &ConnectionLimits, users: usize) -> Rate {
    let users = u32::try_from(users).unwrap_or(u32::MAX);
    let shares = (1 + users / USERS_PER_SHARE).min(ACCEPT_SHARES - 1);
    Rate::per_second(
        settings
            .accepts_per_second
            .div_ceil(ACCEPT_SHARES)
            .saturating_mul(shares),
        (settings.accept_burst / ACCEPT_SHARES).max(ADDRESS_BURST_MIN) * shares,
    )
}

/// Lowers the connection limit to the process's limit of file descriptors, less the reserved ones.
fn within_descriptors(settings: ConnectionLimits) -> ConnectionLimits {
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

    fn connect(limiter: &Arc<ConnectionLimiter>, address: &str) -> Result<ConnectionPermit, Refusal> {
        connect_at(limiter, address, Instant::now())
    }

    fn connect_at(limiter: &Arc<ConnectionLimiter>, address: &str, now: Instant) -> Result<ConnectionPermit, Refusal> {
        limiter.reserve()?.admit(address.parse().unwrap(), now)
    }

    #[test]
    fn all_addresses_of_an_ipv6_64_share_one_limit() {
        let limiter = limiter(2);
        let open = [
            connect(&limiter, "2001:db8::1").unwrap(),
            connect(&limiter, "2001:db8::ffff:2").unwrap(),
        ];
        assert_eq!(connect(&limiter, "2001:db8:0:0:9::3").unwrap_err(), Refusal::Address);
        connect(&limiter, "2001:db8:0:1::1").unwrap();
        drop(open);
        connect(&limiter, "2001:db8::1").unwrap();
        assert_eq!(limiter.open(), 0);
    }

    #[test]
    fn unlimited_networks_have_no_limit_per_address() {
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
    fn clients_behind_a_proxy_have_limits_of_their_own() {
        let limiter = limiter(1);
        let (client, other): (IpAddr, IpAddr) = ("198.51.100.1".parse().unwrap(), "198.51.100.2".parse().unwrap());
        let mut first = connect(&limiter, "192.0.2.1").unwrap();
        let mut second = connect(&limiter, "192.0.2.1").unwrap();
        first.set_client(client).unwrap();
        assert_eq!(second.set_client(client), Err(Refusal::Address));
        second.set_client(other).unwrap();
        assert_eq!((limiter.open_from(client), limiter.open_from(other)), (1, 1));
        assert_eq!(limiter.admit_stream(other).unwrap_err(), Refusal::Address);
        drop(second);
        let _stream = limiter.admit_stream(other).unwrap();
        assert_eq!((limiter.open(), limiter.open_from(other)), (2, 1));
    }

    #[test]
    fn blocked_networks_cannot_connect_not_even_by_a_proxy() {
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            blocked: vec!["198.51.100.0/24".parse().unwrap()],
            ..ConnectionLimits::default()
        });
        assert_eq!(connect(&limiter, "198.51.100.7").unwrap_err(), Refusal::Blocked);
        let mut proxied = connect(&limiter, "192.0.2.1").unwrap();
        assert_eq!(
            proxied.set_client("198.51.100.7".parse().unwrap()),
            Err(Refusal::Blocked)
        );
        limiter.set_limits(ConnectionLimits::default());
        connect(&limiter, "198.51.100.7").unwrap();
    }

    #[test]
    fn refused_connection_releases_its_slot() {
        let limiter = limiter(1);
        let _open = connect(&limiter, "198.51.100.1").unwrap();
        connect(&limiter, "198.51.100.1").unwrap_err();
        assert_eq!(
            (limiter.open(), limiter.open_from("198.51.100.1".parse().unwrap())),
            (1, 1)
        );
    }

    #[test]
    fn refused_connections_do_not_delay_the_next_accept() {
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
        assert!(limiter.accept_delay(now) > Duration::ZERO, "an admitted one does");
    }

    #[test]
    fn one_address_uses_only_its_share_of_the_accept_rate() {
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let now = Instant::now();
        // Each connection is closed at once, so the limit on open connections is never reached.
        let connect = |address| connect_at(&limiter, address, now).map(drop);
        let admitted = (0..10_000).map_while(|_| connect("198.51.100.1").ok()).count();
        assert!((1_000..1_100).contains(&admitted), "{admitted}");
        assert_eq!(connect("198.51.100.1"), Err(Refusal::Rate));
        assert_eq!(limiter.accept_delay(now), Duration::ZERO, "others are not delayed");
        assert_eq!(connect("198.51.100.2"), Ok(()));
        let local = (0..3_000).filter(|_| connect("127.0.0.1").is_ok()).count();
        assert_eq!(local, 3_000, "a network without limits has no share");
    }

    #[test]
    fn an_office_of_web_clients_connects_within_two_seconds_and_a_flood_does_not() {
        const OFFICE: &str = "198.51.100.1";
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        // The test opens no sockets, so the descriptors of its process do not matter.
        limiter.open.resize(UNLIMITED, UNLIMITED);
        let start = Instant::now();
        let arrive = |colleague| {
            let now = start + Duration::from_millis(colleague);
            let permits = [(); 2].map(|()| connect_at(&limiter, OFFICE, now).unwrap());
            permits[0].count_known_user();
            permits
        };
        let office: Vec<_> = (0..2_000).map(arrive).collect();
        let flood = |address, hour: u64| {
            let at = |second| start + Duration::from_secs(hour * 3_600 + second);
            let open: Vec<_> = (0..3_600)
                .map_while(|second| connect_at(&limiter, address, at(second)).ok())
                .collect();
            open.len()
        };
        assert_eq!(flood("198.51.100.2", 1), 1_000);
        drop(office);
        assert_eq!(flood(OFFICE, 2), 1_000, "its people have gone home");
    }

    #[test]
    fn lowered_limit_refuses_connections_until_enough_have_closed() {
        let limiter = limiter(5);
        let mut open: Vec<_> = (0..3).map(|_| connect(&limiter, "198.51.100.1").unwrap()).collect();
        limiter.set_limits(ConnectionLimits {
            connections: 2,
            ..ConnectionLimits::default()
        });
        assert_eq!(connect(&limiter, "198.51.100.2").unwrap_err(), Refusal::Full);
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
    fn refusals_are_logged_once_a_minute_per_address_and_for_few_addresses() {
        let limiter = limiter(1);
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let (one, other): (IpAddr, IpAddr) = ("198.51.100.1".parse().unwrap(), "198.51.100.2".parse().unwrap());
        assert!(limiter.should_log_refusal(one, start));
        assert!(!limiter.should_log_refusal(one, after(59)));
        assert!(limiter.should_log_refusal(other, after(59)));
        assert!(limiter.should_log_refusal(one, after(60)));

        let logged =
            (0..5000_u32).filter(|n| limiter.should_log_refusal(std::net::Ipv4Addr::from_bits(*n).into(), after(61)));
        assert_eq!(logged.count(), LOG_RATE.burst as usize);
        assert!(limiter.should_log_refusal(std::net::Ipv4Addr::from_bits(5000).into(), after(121)));
    }
}
