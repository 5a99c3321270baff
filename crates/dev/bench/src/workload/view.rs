//! What one session knows about its contacts and rooms.

use super::population::{Population, ROOM_SIZE, ROOMS_PER_ACCOUNT};

/// Something that every session learns once the whole population is online.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// A device is online. `contact` is an index into the account's circle, which includes the account itself.
    Online { contact: usize, device: usize },
    /// The last item of a PEP node.
    PepItem { contact: usize, node: usize },
    /// A member is in one of the account's rooms.
    Occupant { slot: usize, seat: usize },
}

/// The set of facts that a session has learned.
#[derive(Debug)]
pub(super) struct View {
    population: Population,
    is_known: Vec<bool>,
    missing: usize,
    /// Whether PEP items count as missing until they arrive.
    expects_pep: bool,
}

impl View {
    /// Creates the view of a session that has learned nothing yet.
    pub(super) fn new(population: Population, expects_pep: bool) -> Self {
        let per_contact = population.devices + population.pep_nodes;
        let size = ROOMS_PER_ACCOUNT * ROOM_SIZE + population.circle_size() * per_contact;
        let pep_items = population.circle_size() * population.pep_nodes;
        Self {
            population,
            is_known: vec![false; size],
            missing: if expects_pep { size } else { size - pep_items },
            expects_pep,
        }
    }

    /// Returns the number of facts that the session has yet to learn.
    pub(super) fn missing(&self) -> usize {
        self.missing
    }

    /// Stops counting the PEP items that have not arrived as missing.
    pub(super) fn stop_expecting_pep(&mut self) {
        self.expects_pep = false;
        self.missing = self.missing_facts().count();
    }

    /// Records whether `fact` holds, and returns `true` if that is news.
    pub(super) fn update(&mut self, fact: Fact, holds: bool) -> bool {
        let index = self.index(fact);
        if std::mem::replace(&mut self.is_known[index], holds) == holds {
            return false;
        }
        if !self.is_expected(fact) {
            return true;
        }
        if holds {
            self.missing -= 1;
        } else {
            self.missing += 1;
        }
        true
    }

    /// Returns the facts that the session has yet to learn.
    pub(super) fn missing_facts(&self) -> impl Iterator<Item = Fact> {
        let population = self.population;
        let contacts = (0..population.circle_size()).flat_map(move |contact| {
            let devices = (0..population.devices).map(move |device| Fact::Online { contact, device });
            devices.chain((0..population.pep_nodes).map(move |node| Fact::PepItem { contact, node }))
        });
        let occupants =
            (0..ROOMS_PER_ACCOUNT).flat_map(|slot| (0..ROOM_SIZE).map(move |seat| Fact::Occupant { slot, seat }));
        contacts
            .chain(occupants)
            .filter(|fact| self.is_expected(*fact) && !self.is_known[self.index(*fact)])
    }

    fn is_expected(&self, fact: Fact) -> bool {
        self.expects_pep || !matches!(fact, Fact::PepItem { .. })
    }

    fn index(&self, fact: Fact) -> usize {
        let devices = self.population.devices;
        let first_of = |contact| ROOMS_PER_ACCOUNT * ROOM_SIZE + contact * (devices + self.population.pep_nodes);
        match fact {
            Fact::Occupant { slot, seat } => slot * ROOM_SIZE + seat,
            Fact::Online { contact, device } => first_of(contact) + device,
            Fact::PepItem { contact, node } => first_of(contact) + devices + node,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Contacts;

    #[test]
    fn each_fact_is_news_once() {
        let population = Population {
            accounts: 40,
            devices: 2,
            contacts: Contacts::Ring,
            pep_nodes: 3,
        };
        assert_eq!(View::new(population, false).missing(), 21 * 2 + 5 * 20);

        let mut view = View::new(population, true);
        let facts: Vec<Fact> = view.missing_facts().collect();
        assert_eq!(facts.len(), 21 * (2 + 3) + 5 * 20);

        for fact in &facts {
            assert!(view.update(*fact, true), "{fact:?}");
            assert!(!view.update(*fact, true), "{fact:?}");
        }
        assert_eq!(view.missing(), 0);

        assert!(view.update(facts[7], false));
        assert_eq!(view.missing_facts().collect::<Vec<_>>(), [facts[7]]);
    }
}
