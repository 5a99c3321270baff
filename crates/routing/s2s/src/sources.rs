//! Limits for peers that have proved no domain yet. Anybody can claim any domain, so they count by their addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use base::limits::{Budget, Limit, Permit, UNLIMITED};
use transport::client_network;

/// A budget with a share for each address, and a larger one for each network.
///
/// An attacker often has a whole network. But honest servers may be in the same network, at the same provider.
pub(crate) struct SourceBudget {
    addresses: Budget<IpAddr>,
    networks: Budget<IpAddr>,
}

/// One unit of a [`SourceBudget`].
pub(crate) type SourcePermit = [Permit<IpAddr>; 2];

impl SourceBudget {
    /// `limits`: that of the addresses, and that of the networks and the total.
    pub(crate) fn new(limits: [&Limit; 2], address_max: usize, network_max: usize, total: usize) -> Self {
        Self {
            addresses: Budget::new(limits[0], UNLIMITED, address_max),
            networks: Budget::new(limits[1], total, network_max),
        }
    }

    /// Takes one unit if it is free.
    pub(crate) fn try_take(&self, source: IpAddr) -> Option<SourcePermit> {
        let of_address = self.addresses.try_take(client_network(source), 1).ok()?;
        Some([of_address, self.networks.try_take(network_of(source), 1).ok()?])
    }

    /// Waits for one unit.
    pub(crate) async fn take(&self, source: IpAddr) -> SourcePermit {
        let of_address = self.addresses.take(client_network(source), 1).await;
        [of_address, self.networks.take(network_of(source), 1).await]
    }
}

/// The /24 of an IPv4 address, or the /48 of an IPv6 address.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() & (u32::MAX << 8)).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 80)).into(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::verification::{ADDRESS_CHECKS, CHECKS};

    #[test]
    fn an_address_leaves_room_for_its_neighbours_and_a_network_for_others() {
        for [first, same, neighbour, third, other] in [
            ["192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.3.1"],
            ["3fff::1", "3fff::2", "3fff:0:0:1::", "3fff:0:0:2::", "3fff:0:1::"],
        ] {
            let budget = SourceBudget::new([&ADDRESS_CHECKS, &CHECKS], 1, 2, UNLIMITED);
            let permits = [first, same, neighbour, third, other].map(|source| budget.try_take(source.parse().unwrap()));
            assert_eq!(
                permits.each_ref().map(Option::is_some),
                [true, false, true, false, true]
            );
        }
    }
}
