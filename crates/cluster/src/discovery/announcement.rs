//! Beacons: multicast datagrams that announce a node's listening addresses. They are signed so that an outsider cannot
//! direct nodes to arbitrary addresses. Replaying a beacon only repeats what a genuine node once announced.
//!
//! ```text
//! "HRTH"  version  sender (8)  count  [ 4|6  address (4|16)  port (2) ] × count  tag (16)
//! ```
//! Numbers are big-endian. The tag is the first half of the HMAC-SHA256 of everything before it.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

const MAGIC: &[u8; 4] = b"HRTH";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 4 + 1 + 8 + 1;
const TAG_BYTES: usize = 16;
/// Maximum number of addresses in a beacon. A node usually listens on one or two.
pub(super) const MAX_ADDRESSES: usize = 8;
/// Maximum beacon size, small enough for a single datagram on any network.
pub(super) const MAX_BYTES: usize = HEADER_BYTES + MAX_ADDRESSES * (1 + 16 + 2) + TAG_BYTES;

/// Key for signing beacons.
#[derive(Clone)]
pub struct BeaconKey([u8; 32]);

impl BeaconKey {
    /// Derives the key from a secret that all nodes share.
    #[must_use]
    pub fn derive(secret: &[u8]) -> Self {
        let mut mac = mac(secret);
        mac.update(b"hearth cluster beacons, version 1");
        Self(mac.finalize().into_bytes().into())
    }
}

impl fmt::Debug for BeaconKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BeaconKey")
    }
}

/// A decoded beacon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Beacon {
    /// Random ID that lets the sender recognize its own beacons.
    pub(super) sender: u64,
    /// Addresses that the sender listens on.
    pub(super) addresses: Vec<SocketAddr>,
}

/// Reason for ignoring a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The datagram is not a beacon, or is truncated.
    Malformed,
    /// The version is unknown.
    Version,
    /// The signature is invalid, so the beacon is forged or comes from another cluster.
    Signature,
}

impl Rejection {
    /// Returns the metric label for this reason.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Malformed => "garbage",
            Self::Version => "version",
            Self::Signature => "signature",
        }
    }
}

impl Beacon {
    /// Encodes and signs the beacon. Addresses beyond [`MAX_ADDRESSES`] are omitted.
    pub(super) fn encode_signed(&self, key: &BeaconKey) -> Vec<u8> {
        let addresses = &self.addresses[..self.addresses.len().min(MAX_ADDRESSES)];
        let count = u8::try_from(addresses.len()).expect("count is at most MAX_ADDRESSES");
        let mut bytes = Vec::with_capacity(MAX_BYTES);
        bytes.extend_from_slice(MAGIC);
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.sender.to_be_bytes());
        bytes.push(count);
        for address in addresses {
            match address.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(4);
                    bytes.extend_from_slice(&ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(6);
                    bytes.extend_from_slice(&ip.octets());
                }
            }
            bytes.extend_from_slice(&address.port().to_be_bytes());
        }
        let mut mac = mac(&key.0);
        mac.update(&bytes);
        bytes.extend_from_slice(&mac.finalize().into_bytes()[..TAG_BYTES]);
        bytes
    }

    /// Verifies and decodes a received datagram.
    pub(super) fn verify_and_decode(datagram: &[u8], key: &BeaconKey) -> Result<Self, Rejection> {
        if !(HEADER_BYTES + TAG_BYTES..=MAX_BYTES).contains(&datagram.len()) {
            return Err(Rejection::Malformed);
        }
        let rest = datagram.strip_prefix(MAGIC).ok_or(Rejection::Malformed)?;
        if rest[0] != VERSION {
            return Err(Rejection::Version);
        }

        let (signed, tag) = datagram.split_at(datagram.len() - TAG_BYTES);
        let mut mac = mac(&key.0);
        mac.update(signed);
        // Compares in constant time.
        mac.verify_truncated_left(tag).map_err(|_| Rejection::Signature)?;
        Self::decode_payload(&signed[MAGIC.len() + 1..]).ok_or(Rejection::Malformed)
    }

    fn decode_payload(bytes: &[u8]) -> Option<Self> {
        let (sender, bytes) = bytes.split_first_chunk()?;
        let (count, mut bytes) = bytes.split_first()?;
        let mut addresses = Vec::new();
        for _ in 0..*count {
            let address;
            (address, bytes) = read_address(bytes)?;
            addresses.push(address);
        }
        bytes.is_empty().then_some(Self {
            sender: u64::from_be_bytes(*sender),
            addresses,
        })
    }
}

fn read_address(bytes: &[u8]) -> Option<(SocketAddr, &[u8])> {
    let (family, bytes) = bytes.split_first()?;
    let (ip, bytes) = match family {
        4 => bytes
            .split_first_chunk::<4>()
            .map(|(ip, rest)| (IpAddr::from(*ip), rest))?,
        6 => bytes
            .split_first_chunk::<16>()
            .map(|(ip, rest)| (IpAddr::from(*ip), rest))?,
        _ => return None,
    };
    let (port, bytes) = bytes.split_first_chunk()?;
    Some((SocketAddr::new(ip, u16::from_be_bytes(*port)), bytes))
}

fn mac(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC accepts keys of any length")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn key() -> BeaconKey {
        BeaconKey::derive(b"the cluster's secret")
    }

    fn beacon(addresses: &[&str]) -> Beacon {
        Beacon {
            sender: 42,
            addresses: addresses.iter().map(|text| text.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn beacon_round_trips() {
        let eight = [
            "1.2.3.4:1",
            "[::1]:2",
            "[::2]:3",
            "[::3]:4",
            "[::4]:5",
            "[::5]:6",
            "[::6]:7",
            "0.0.0.0:65535",
        ];
        for addresses in [&eight[..0], &eight[..2], &eight] {
            let sent = beacon(addresses);
            let datagram = sent.encode_signed(&key());
            assert!(datagram.len() <= MAX_BYTES);
            assert_eq!(Beacon::verify_and_decode(&datagram, &key()), Ok(sent));
        }
    }

    #[test]
    fn tampered_truncated_or_foreign_beacon_is_rejected() {
        let datagram = beacon(&["1.2.3.4:5701", "[fd00::1]:5701"]).encode_signed(&key());
        for index in 0..datagram.len() {
            let mut changed = datagram.clone();
            changed[index] ^= 1;
            let expected = match index {
                0..4 => Rejection::Malformed,
                4 => Rejection::Version,
                _ => Rejection::Signature,
            };
            assert_eq!(
                Beacon::verify_and_decode(&changed, &key()),
                Err(expected),
                "byte {index}"
            );
            assert!(
                Beacon::verify_and_decode(&datagram[..index], &key()).is_err(),
                "{index} bytes"
            );
        }
        let longer = [&datagram[..], b"x"].concat();
        assert_eq!(Beacon::verify_and_decode(&longer, &key()), Err(Rejection::Signature));
        let foreign_key = BeaconKey::derive(b"another cluster's");
        assert_eq!(
            Beacon::verify_and_decode(&datagram, &foreign_key),
            Err(Rejection::Signature)
        );
    }

    proptest! {
        #[test]
        fn random_datagrams_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), header: bool) {
            let datagram = if header { [&b"HRTH\x01"[..], &bytes].concat() } else { bytes };
            prop_assert!(Beacon::verify_and_decode(&datagram, &key()).is_err());
            // The parser behind the signature check must not panic either.
            let _ = Beacon::decode_payload(&datagram);
        }
    }

    #[test]
    fn beacons_match_their_wire_snapshots() {
        let datagram = beacon(&["192.0.2.1:7800", "[2001:db8::1]:7800"]).encode_signed(&key());
        testkit::node_wire::check_bytes("discovery.beacon", &datagram);
    }
}
