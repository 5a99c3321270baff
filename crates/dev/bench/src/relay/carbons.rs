//! Tracks which devices have enabled carbons (XEP-0280).

use super::directory::bare_jid;
use foldhash::fast::FixedState;
use std::collections::HashMap;

/// Connection slots by bare JID.
#[derive(Debug, Default)]
pub(super) struct Carbons(HashMap<Vec<u8>, Vec<usize>, FixedState>);

impl Carbons {
    /// Enables carbons for the connection in `slot`.
    pub(super) fn enable(&mut self, slot: usize, full_jid: &[u8]) {
        self.0.entry(bare_jid(full_jid).to_vec()).or_default().push(slot);
    }

    pub(super) fn disable(&mut self, slot: usize, full_jid: &[u8]) {
        if let Some(slots) = self.0.get_mut(bare_jid(full_jid)) {
            slots.retain(|enabled| *enabled != slot);
        }
    }

    /// Returns the account's carbon-enabled connections, excluding `slot`.
    pub(super) fn others(&self, slot: usize, full_jid: &[u8]) -> impl Iterator<Item = usize> {
        let slots = self.0.get(bare_jid(full_jid)).into_iter().flatten();
        slots.copied().filter(move |other| *other != slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carbons_go_to_other_enabled_devices() {
        let mut carbons = Carbons::default();
        carbons.enable(1, b"a@b/phone");
        carbons.enable(2, b"a@b/laptop");
        carbons.enable(3, b"c@b/phone");
        let others = |carbons: &Carbons, slot| carbons.others(slot, b"a@b/x").collect::<Vec<_>>();
        assert_eq!(others(&carbons, 1), [2]);
        assert_eq!(others(&carbons, 4), [1, 2]);
        carbons.disable(2, b"a@b/laptop");
        assert!(others(&carbons, 1).is_empty());
    }
}
