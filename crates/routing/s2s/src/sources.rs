//! Limits for unauthenticated remote servers. Anyone can claim any domain, so these are keyed by IP address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use base::limits::{Budget, Limit, Permit, UNLIMITED};
use transport::client_network;

/// A budget with a quota per IP address and a larger one per network.
///
/// The network quota is needed because attackers often control an entire network. It is larger because several
/// legitimate servers at one hosting provider may share a network.
pub(crate) struct SourceBudget {
    addresses: Budget<IpAddr>,
    networks: Budget<IpAddr>,
}

/// One unit of a [`SourceBudget`].
pub(crate) type SourcePermit = [Permit<IpAddr>; 2];

impl SourceBudget {
    /// Creates a budget. `limits` holds the per-IP limit, followed by the limit covering networks and the total.
    pub(crate) fn new(limits: [&Limit; 2], address_max: usize, network_max: usize, total: usize) -> Self {
        Self {
            addresses: Budget::new(limits[0], UNLIMITED, address_max),
            networks: Budget::new(limits[1], total, network_max),
        }
    }

    /// Acquires a permit if one is available.
    pub(crate) fn try_take(&self, source: IpAddr) -> Option<SourcePermit> {
        let ip_permit = self.addresses.try_acquire(client_network(source), 1).ok()?;
        Some([ip_permit, self.networks.try_acquire(enclosing_network(source), 1).ok()?])
    }

    /// Waits for a permit.
    pub(crate) async fn take(&self, source: IpAddr) -> SourcePermit {
        let ip_permit = self.addresses.acquire(client_network(source), 1).await;
        [ip_permit, self.networks.acquire(enclosing_network(source), 1).await]
    }
}

/// Returns the enclosing /24 for IPv4, or /48 for IPv6.
fn enclosing_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & (u32::MAX << 8)).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 80)).into(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::verification::{VERIFICATIONS, VERIFICATIONS_PER_IP};

    #[test]
    fn quotas_apply_per_ip_and_per_network() {
        for [first, same, neighbor, third, other] in [
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.3.1"],
            ["3fff::1", "3fff::2", "3fff:0:0:1::", "3fff:0:0:2::", "3fff:0:1::"],
        ] {
            let budget = SourceBudget::new([&VERIFICATIONS_PER_IP, &VERIFICATIONS], 1, 2, UNLIMITED);
            let permits = [first, same, neighbor, third, other].map(|source| budget.try_take(source.parse().unwrap()));
            assert_eq!(
                permits.each_ref().map(Option::is_some),
                [true, false, true, false, true]
            );
        }
    }
}
