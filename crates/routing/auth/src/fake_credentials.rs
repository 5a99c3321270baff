//! Fake salts and keys for nonexistent accounts, which prevent account enumeration.
//!
//! A SCRAM challenge reveals the account's salt and iteration count before the client has authenticated. For an unknown
//! username, the server therefore has to invent values that an attacker cannot distinguish from real ones. Real keys
//! vary in *shape* (iteration count and salt length), for example after an import, so `choose_shapes` imitates their
//! distribution.

use std::collections::HashMap;

use arc_swap::ArcSwap;
use protocol::sasl::scram::{Hash, Keys, Output};
use storage::{KeyShape, KeyShapeCount};

use crate::account_lookup::AccountLookup;
use crate::exchange::Exchange;

/// Salt length for new keys. XEP-0438 §3.2 requires at least 16 bytes.
pub(crate) const SALT_BYTES: usize = 16;
/// Maximum length of a fake salt, matching the longest salt that can be imported.
const SALT_MAX_BYTES: usize = 1024;
/// Salt length for accounts imported from Prosody, which uses UUID strings as salts.
const UUID_BYTES: usize = 36;
/// Ratio of fake accounts that imitate existing accounts to those that imitate a newly created one.
const EXISTING_TO_NEW_RATIO: u128 = 8;

/// Generates fake salts and keys deterministically, so that every node returns the same values for a name.
pub(crate) struct FakeCredentials {
    secret: Vec<u8>,
    /// Key shapes in use and their weights, by domain.
    shapes_in_use: ArcSwap<HashMap<String, Vec<(Shapes, u64)>>>,
}

/// An account's key shape for each hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shapes {
    sha1: Option<KeyShape>,
    sha256: Option<KeyShape>,
}

/// Fake SCRAM keys for one username.
pub(crate) struct FakeKeys {
    pub(crate) hash: Hash,
    iterations: u32,
    salt: Vec<u8>,
    key: Output,
}

impl Exchange {
    /// Generates fake keys for an account that does not exist or has no keys for `hash`. If `hash` is `None`, uses the
    /// hash function that PLAIN would select.
    pub(crate) fn fake_keys(&self, lookup: &AccountLookup, hash: Option<Hash>) -> FakeKeys {
        let fake = &self.inner.fake_credentials;
        let host = &self.connection.host;
        let default_shape = KeyShape {
            iterations: self.inner.settings.load().iterations,
            salt_bytes: SALT_BYTES,
        };
        // Computed unconditionally so that timing does not reveal whether the account exists.
        let fake_shapes = fake.choose_shapes(host, &lookup.name, default_shape);
        let shapes = if lookup.found.is_some() {
            Shapes::NONE
        } else {
            fake_shapes
        };
        let hash = hash.unwrap_or_else(|| shapes.preferred_hash());
        fake.keys(hash, host, &lookup.name, shapes.get(hash).unwrap_or(default_shape))
    }
}

impl FakeCredentials {
    /// Creates a generator. `secret` must be the same on all nodes.
    pub(crate) fn new(secret: Vec<u8>) -> Self {
        Self {
            secret,
            shapes_in_use: ArcSwap::default(),
        }
    }

    /// Replaces the distribution of key shapes to imitate.
    pub(crate) fn set_shapes_in_use(&self, counts: Vec<KeyShapeCount>) {
        let mut in_use: HashMap<String, Vec<_>> = HashMap::new();
        for count in counts {
            let shapes = Shapes {
                sha1: count.sha1,
                sha256: count.sha256,
            };
            // Round up to a power of two so that the weight, and hence the shape chosen for a name, rarely changes.
            let weight = count.accounts.max(1).checked_next_power_of_two().unwrap_or(1 << 63);
            in_use.entry(count.domain).or_default().push((shapes, weight));
        }
        for shapes in in_use.values_mut() {
            shapes.sort_unstable();
        }
        self.shapes_in_use.store(in_use.into());
    }

    /// Chooses key shapes for a nonexistent account. `default_shape` is the shape that a newly created account would get.
    ///
    /// Eight in nine names follow the distribution last measured on the host, and the rest get `default_shape`. Without that
    /// second group, an account that has received new keys since the measurement could have a shape that no fake
    /// account has, which would prove that it exists.
    ///
    /// The choice is derived from a keyed hash of the name, so it is stable across nodes and restarts. A settings
    /// change alters a name's fake keys at most once, just as a password change would.
    fn choose_shapes(&self, host: &str, username: &str, default_shape: KeyShape) -> Shapes {
        let in_use = self.shapes_in_use.load();
        let in_use = in_use.get(host).map_or(&[][..], Vec::as_slice);
        let existing: u128 = in_use.iter().map(|(_, weight)| u128::from(*weight)).sum();
        let total = existing + existing / EXISTING_TO_NEW_RATIO + 1;
        let name: [&[u8]; 4] = [b"shape\0", host.as_bytes(), b"\0", username.as_bytes()];
        let hash = Hash::Sha256.hmac(&self.secret, &name);
        let (first, _) = hash.split_first_chunk().expect("SHA-256 output is 32 bytes");
        // Scale the hash to `0..total`, then make a weighted choice.
        let mut position = (u128::from(u64::from_be_bytes(*first)) * total) >> 64;
        for (shapes, weight) in in_use {
            let weight = u128::from(*weight);
            if position < weight {
                return *shapes;
            }
            position -= weight;
        }
        Shapes {
            sha1: Some(default_shape),
            sha256: Some(default_shape),
        }
    }

    fn keys(&self, hash: Hash, host: &str, username: &str, shape: KeyShape) -> FakeKeys {
        let mechanism: &[u8] = match hash {
            Hash::Sha1 => b"sha1",
            Hash::Sha256 => b"sha256",
        };
        let iterations = shape.iterations.to_be_bytes();
        // Mix in the iteration count so that the salt changes along with it, as it would after a password change.
        let name: [&[u8]; 7] = [
            mechanism,
            b"\0",
            host.as_bytes(),
            b"\0",
            username.as_bytes(),
            b"\0",
            &iterations,
        ];
        let seed = Hash::Sha256.hmac(&self.secret, &name);
        FakeKeys {
            hash,
            iterations: shape.iterations,
            salt: self.salt(&seed, shape.salt_bytes),
            // This key is not derived from a password, so no password can match it.
            key: Hash::Sha256.hmac(&self.secret, &[b"key", &seed]),
        }
    }

    fn salt(&self, seed: &[u8], length: usize) -> Vec<u8> {
        let length = length.min(SALT_MAX_BYTES);
        let mut salt = Vec::with_capacity(length + Output::MAX_BYTES);
        for block in 0_u8.. {
            salt.extend_from_slice(&Hash::Sha256.hmac(&self.secret, &[b"salt", seed, &[block]]));
            if salt.len() >= length {
                break;
            }
        }
        if length == UUID_BYTES {
            return uuid(&salt).into_bytes();
        }
        salt.truncate(length);
        salt
    }
}

/// Formats the first 16 bytes of `random` as a version 4 UUID (RFC 9562 §5.4).
fn uuid(random: &[u8]) -> String {
    let mut text = String::with_capacity(UUID_BYTES);
    for (index, byte) in random.iter().take(16).enumerate() {
        let byte = match index {
            6 => (byte & 0x0f) | 0x40,
            8 => (byte & 0x3f) | 0x80,
            _ => *byte,
        };
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        text.push_str(&format!("{byte:02x}"));
    }
    text
}

impl Shapes {
    const NONE: Self = Self {
        sha1: None,
        sha256: None,
    };

    fn get(&self, hash: Hash) -> Option<KeyShape> {
        match hash {
            Hash::Sha1 => self.sha1,
            Hash::Sha256 => self.sha256,
        }
    }

    /// Returns the hash function that PLAIN verifies passwords with.
    fn preferred_hash(&self) -> Hash {
        if self.sha256.is_none() && self.sha1.is_some() {
            Hash::Sha1
        } else {
            Hash::Sha256
        }
    }
}

impl FakeKeys {
    pub(crate) fn as_keys(&self) -> Keys<'_> {
        let key = &self.key[..self.hash.output_bytes()];
        Keys {
            salt: &self.salt,
            iterations: self.iterations,
            stored_key: key,
            server_key: key,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_SHAPE: KeyShape = shape(10_000, SALT_BYTES);
    const HOST: &str = "example.org";

    const fn shape(iterations: u32, salt_bytes: usize) -> KeyShape {
        KeyShape { iterations, salt_bytes }
    }

    fn count(sha1: Option<KeyShape>, sha256: Option<KeyShape>, accounts: u64) -> KeyShapeCount {
        KeyShapeCount {
            domain: HOST.to_owned(),
            sha1,
            sha256,
            accounts,
        }
    }

    /// Creates a generator for a host with the given key shape distribution.
    fn generator(counts: &[KeyShapeCount]) -> FakeCredentials {
        let fake = FakeCredentials::new(b"secret".to_vec());
        fake.set_shapes_in_use(counts.to_vec());
        fake
    }

    /// Returns the shapes chosen for 1,000 nonexistent accounts.
    fn sample_shapes(fake: &FakeCredentials, new: KeyShape) -> Vec<Shapes> {
        let names = (0..1_000).map(|number| format!("user{number}"));
        names.map(|name| fake.choose_shapes(HOST, &name, new)).collect()
    }

    #[test]
    fn salt_depends_on_name_host_hash_shape_and_secret() {
        let salt = |secret: &[u8], hash, host, name, iterations| {
            let fake = FakeCredentials::new(secret.to_vec()).keys(hash, host, name, shape(iterations, SALT_BYTES));
            fake.as_keys().salt.to_vec()
        };
        let first = salt(b"a", Hash::Sha256, HOST, "romeo", 4096);
        assert_eq!(first, salt(b"a", Hash::Sha256, HOST, "romeo", 4096));
        assert_eq!(first.len(), SALT_BYTES);
        for other in [
            salt(b"b", Hash::Sha256, HOST, "romeo", 4096),
            salt(b"a", Hash::Sha1, HOST, "romeo", 4096),
            salt(b"a", Hash::Sha256, "example.net", "romeo", 4096),
            salt(b"a", Hash::Sha256, HOST, "juliet", 4096),
            salt(b"a", Hash::Sha256, HOST, "romeo", 4097),
        ] {
            assert_ne!(first, other);
        }
    }

    #[test]
    fn fake_keys_and_salts_have_realistic_lengths() {
        let fake = generator(&[]);
        for hash in [Hash::Sha1, Hash::Sha256] {
            for salt_bytes in [1, 16, 24, 32, 33, 36, 1024] {
                let keys = fake.keys(hash, HOST, "romeo", shape(4096, salt_bytes));
                let keys = keys.as_keys();
                assert_eq!(keys.stored_key.len(), hash.output_bytes());
                assert_eq!((keys.iterations, keys.salt.len()), (4096, salt_bytes));
            }
        }
    }

    #[test]
    fn prosody_style_salts_are_uuids() {
        let keys = generator(&[]).keys(Hash::Sha1, HOST, "romeo", shape(10_000, UUID_BYTES));
        let salt = String::from_utf8(keys.salt).expect("UUIDs are ASCII");
        let lengths: Vec<_> = salt.split('-').map(str::len).collect();
        assert_eq!(lengths, [8, 4, 4, 4, 12], "{salt}");
        assert_eq!(salt.as_bytes()[14], b'4', "{salt}");
        assert!(matches!(salt.as_bytes()[19], b'8' | b'9' | b'a' | b'b'), "{salt}");
    }

    #[test]
    fn fake_shapes_follow_host_distribution() {
        let old = shape(4096, SALT_BYTES);
        let imported = shape(10_000, UUID_BYTES);
        for (counts, expected) in [
            (vec![], vec![]),
            (
                vec![count(Some(old), Some(old), 1 << 20)],
                vec![(Some(old), Some(old), 889)],
            ),
            (
                vec![
                    count(Some(imported), None, 3 << 18),
                    count(Some(old), Some(old), 1 << 18),
                ],
                vec![(Some(imported), None, 711), (Some(old), Some(old), 178)],
            ),
        ] {
            let chosen = sample_shapes(&generator(&counts), DEFAULT_SHAPE);
            let mut rest = chosen.len();
            for (sha1, sha256, share) in expected {
                let shapes = Shapes { sha1, sha256 };
                let found = chosen.iter().filter(|chosen| **chosen == shapes).count();
                assert!(found.abs_diff(share) <= 60, "{shapes:?}: {found} instead of {share}");
                rest -= found;
            }
            let new = Shapes {
                sha1: Some(DEFAULT_SHAPE),
                sha256: Some(DEFAULT_SHAPE),
            };
            assert_eq!(chosen.iter().filter(|chosen| **chosen == new).count(), rest);
        }
    }

    #[test]
    fn adding_accounts_rarely_changes_fake_shapes() {
        let old = shape(4096, SALT_BYTES);
        let imported = shape(10_000, UUID_BYTES);
        let counts = |additional: u64| {
            [
                count(Some(old), Some(old), 600 + additional),
                count(Some(imported), None, 70),
            ]
        };
        let before = sample_shapes(&generator(&counts(0)), DEFAULT_SHAPE);
        assert_eq!(before, sample_shapes(&generator(&counts(400)), DEFAULT_SHAPE));
        let mut reordered = counts(0);
        reordered.reverse();
        assert_eq!(
            before,
            sample_shapes(&generator(&reordered), DEFAULT_SHAPE),
            "the choice must not depend on row order"
        );
    }

    #[test]
    fn some_fake_shapes_adopt_new_iteration_count_immediately() {
        let stronger = shape(20_000, SALT_BYTES);
        let fake = generator(&[count(Some(DEFAULT_SHAPE), Some(DEFAULT_SHAPE), 1 << 20)]);
        let before = sample_shapes(&fake, DEFAULT_SHAPE);
        let after = sample_shapes(&fake, stronger);
        let changed = before.iter().zip(&after).filter(|(before, after)| before != after);
        let changed: Vec<_> = changed.map(|(_, after)| after.sha256).collect();
        assert!((50..200).contains(&changed.len()), "{} of 1,000", changed.len());
        assert!(changed.iter().all(|shape| *shape == Some(stronger)));
    }
}
