//! Tracks who has been sent a session's available presence.
//!
//! A contact who loses access is sent unavailable presence, possibly much later and by another node. If it came from a
//! session that the contact had not seen, it would reveal that session.
//!
//! **Invariant:** a contact is [added](Viewers::add) before it is sent available presence, and is sent unavailable
//! presence after losing access only if [`Viewers::take`] finds it. Directed presence is tracked separately.
//!
//! The set moves with its session. The old node responds to probes until it learns of the takeover, and then reports
//! those viewers as [`Gap::Viewer`]. A session that is adopted from the database starts with its current watchers.

use std::collections::{BTreeSet, HashSet};

use parking_lot::Mutex;
use protocol::Jid;

use crate::Gap;

/// Maximum number of viewers, chosen to fit in a session transfer. A full set is assumed to include everyone.
const MAX_VIEWERS: usize = 50_000;

/// The accounts that may believe a session to be available.
#[derive(Debug, Default)]
pub struct Viewers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    fingerprints: HashSet<u64>,
    /// The viewers added or removed since a transfer started, if one has.
    since_export: Option<BTreeSet<Gap>>,
}

impl Viewers {
    /// Records that the session's available presence is about to be sent to `viewers`.
    pub fn add<'a>(&self, viewers: impl IntoIterator<Item = &'a Jid>) {
        let mut state = self.0.lock();
        for viewer in viewers {
            if state.fingerprints.len() < MAX_VIEWERS {
                state.fingerprints.insert(fingerprint(viewer));
            }
            if let Some(gaps) = &mut state.since_export
                && gaps.len() < MAX_VIEWERS
            {
                gaps.insert(Gap::Viewer(viewer.bare_str().to_owned()));
            }
        }
    }

    /// Returns whether `viewer` was recorded. Unlike [`Self::take`], this assumes nothing about a full set.
    #[must_use]
    pub fn contains(&self, viewer: &Jid) -> bool {
        self.0.lock().fingerprints.contains(&fingerprint(viewer))
    }

    /// Removes and returns the viewers among `candidates`. The caller must send them unavailable presence.
    pub fn take<'a>(&self, candidates: impl IntoIterator<Item = &'a Jid>) -> Vec<Jid> {
        let mut state = self.0.lock();
        let is_full = state.fingerprints.len() >= MAX_VIEWERS;
        let viewers: Vec<Jid> = candidates
            .into_iter()
            .filter(|jid| is_full || state.fingerprints.remove(&fingerprint(jid)))
            .cloned()
            .collect();

        // Peers that already know of the takeover discard this node's unavailable presence, so the new node repeats it.
        if let Some(gaps) = &mut state.since_export {
            let room = MAX_VIEWERS.saturating_sub(gaps.len());
            gaps.extend(viewers.iter().take(room).map(|viewer| Gap::Hide(viewer.to_string())));
        }
        viewers
    }

    /// Returns the set for a transfer to another node.
    pub(crate) fn export(&self) -> Vec<u64> {
        let mut state = self.0.lock();
        state.since_export = Some(BTreeSet::new());
        let mut fingerprints: Vec<u64> = state.fingerprints.iter().copied().collect();
        fingerprints.sort_unstable();
        fingerprints
    }

    pub(crate) fn import(&self, fingerprints: Vec<u64>) {
        self.0.lock().fingerprints.extend(fingerprints);
    }

    /// Returns the viewers that were added or removed too late for [`Self::export`].
    pub(crate) fn finish_export(&self) -> BTreeSet<Gap> {
        self.0.lock().since_export.take().unwrap_or_default()
    }
}

/// Hashes the bare JID with FNV-1a, which gives the same result on every node and in every release.
fn fingerprint(viewer: &Jid) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    viewer.bare_str().bytes().fold(0xcbf2_9ce4_8422_2325, step)
}
