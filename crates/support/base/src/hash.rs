//! A fast hasher for hot tables.
//!
//! foldhash's own `RandomState` derives its seed from memory addresses, so a simulation could not reproduce the
//! iteration order. This one is seeded by the standard library's.

use std::{hash::BuildHasher, sync::LazyLock};

use foldhash::{SharedSeed, fast::FoldHasher};

static SHARED_SEED: LazyLock<SharedSeed> = LazyLock::new(|| SharedSeed::from_u64(RandomState::default().0));

/// A hash map that uses [`RandomState`].
pub type HashMap<K, V> = std::collections::HashMap<K, V, RandomState>;

/// Builds foldhash hashers with a random seed per table.
#[derive(Debug, Clone)]
pub struct RandomState(u64);

impl Default for RandomState {
    fn default() -> Self {
        Self(std::hash::RandomState::new().hash_one(()))
    }
}

impl BuildHasher for RandomState {
    type Hasher = FoldHasher<'static>;

    #[inline]
    fn build_hasher(&self) -> Self::Hasher {
        FoldHasher::with_seed(self.0, &SHARED_SEED)
    }
}
