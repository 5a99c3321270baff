//! Who knows whom. Everything is computed from account numbers, so load generators need not share state.

use crate::client::{Accounts, SOURCE_ADDRESSES, Security, Target};
use crate::hearth::DOMAIN;
use crate::scram::server::Password;
use anyhow::ensure;
use std::io::{self, Write};
use std::net::SocketAddr;

/// Contacts on either side of an account in the ring.
const RING_RADIUS: usize = 10;
/// Rooms that each account joins.
pub(super) const ROOMS_PER_ACCOUNT: usize = 5;
/// Occupants per room.
pub(super) const ROOM_SIZE: usize = 20;
/// Offset between the member lists of an account's rooms, so that they overlap only in part.
const ROOM_SHIFT: usize = ROOM_SIZE / ROOMS_PER_ACCOUNT;

/// The accounts, devices, contacts and rooms of a run.
///
/// Session `n` is device `n / accounts` of account `n % accounts`. An account's devices share a nickname in rooms.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Population {
    pub(crate) accounts: usize,
    /// Sessions per account.
    pub(crate) devices: usize,
    pub(crate) contacts: Contacts,
    /// PEP nodes per account that contacts are notified of.
    pub(crate) pep_nodes: usize,
}

/// Where an account's contacts come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contacts {
    /// The accounts form a ring, and each has mutual subscriptions with its 20 nearest neighbors.
    Ring,
    /// All accounts are in one shared roster group.
    SharedGroup,
}

impl Population {
    /// Fails unless the accounts fill all rooms and rosters exactly.
    pub(crate) fn validate(self) -> anyhow::Result<Self> {
        ensure!(
            self.accounts > 2 * RING_RADIUS && self.accounts.is_multiple_of(ROOM_SIZE),
            "the number of accounts must be a multiple of {ROOM_SIZE}, and at least {}",
            2 * ROOM_SIZE
        );
        Ok(self)
    }

    pub(crate) fn sessions(self) -> usize {
        self.accounts * self.devices
    }

    pub(crate) fn account_of(self, session: usize) -> usize {
        session % self.accounts
    }

    /// Returns the number of accounts whose presence an account receives, including itself.
    pub(super) fn circle_size(self) -> usize {
        match self.contacts {
            Contacts::Ring => 2 * RING_RADIUS + 1,
            Contacts::SharedGroup => self.accounts,
        }
    }

    /// Returns an index below [`circle_size`](Self::circle_size), or `None` if `other` is a stranger to `account`.
    pub(super) fn circle_index(self, account: usize, other: usize) -> Option<usize> {
        let index = match self.contacts {
            Contacts::Ring => (other + self.accounts + RING_RADIUS - account) % self.accounts,
            Contacts::SharedGroup => other,
        };
        (index < self.circle_size()).then_some(index)
    }

    /// Returns the contacts in the account's own roster, which excludes shared groups.
    pub(crate) fn roster(self, account: usize) -> impl Iterator<Item = usize> {
        let radius = match self.contacts {
            Contacts::Ring => RING_RADIUS,
            Contacts::SharedGroup => 0,
        };
        (1..=radius)
            .flat_map(move |distance| [account + distance, account + self.accounts - distance])
            .map(move |contact| contact % self.accounts)
    }

    /// Returns the contact that an account chats with.
    pub(super) fn partner(self, account: usize) -> usize {
        (account + 1) % self.accounts
    }

    pub(crate) fn rooms(self) -> usize {
        self.accounts / ROOM_SIZE * ROOMS_PER_ACCOUNT
    }

    /// Returns the number of the account's room in `slot`, which must be below [`ROOMS_PER_ACCOUNT`].
    pub(super) fn room(self, account: usize, slot: usize) -> usize {
        self.shifted(account, slot) / ROOM_SIZE * ROOMS_PER_ACCOUNT + slot
    }

    /// Returns the slot that `room` has for all of its members.
    pub(super) fn slot_of(room: usize) -> usize {
        room % ROOMS_PER_ACCOUNT
    }

    /// Returns the account's position among the members of its room in `slot`. The member in seat 0 owns the room.
    pub(super) fn seat(self, account: usize, slot: usize) -> usize {
        self.shifted(account, slot) % ROOM_SIZE
    }

    /// Returns the account that has `seat` in `room`.
    pub(super) fn member(self, room: usize, seat: usize) -> usize {
        let shifted = room / ROOMS_PER_ACCOUNT * ROOM_SIZE + seat;
        (shifted + self.accounts - Self::slot_of(room) * ROOM_SHIFT) % self.accounts
    }

    fn shifted(self, account: usize, slot: usize) -> usize {
        (account + slot * ROOM_SHIFT) % self.accounts
    }

    /// Returns the login parameters for all sessions, which are spread over `addresses` and do not use TLS.
    pub(crate) fn target(self, addresses: Vec<SocketAddr>) -> Target {
        Target {
            domain: DOMAIN.to_owned(),
            addresses,
            security: Security::Plain,
            accounts: Accounts {
                multi_device_accounts: Some(self.accounts),
                ..Accounts::default()
            },
            sources: SOURCE_ADDRESSES,
        }
    }

    /// Writes the accounts and their rosters as an XEP-0227 document.
    ///
    /// The credentials are in ejabberd's notation, which Hearth reads too. All accounts share one salt, so that the
    /// load generator derives the keys only once.
    pub(crate) fn export(self, out: &mut impl Write) -> io::Result<()> {
        let names = Accounts::default();
        let keys = Password::new(&names.password).sha256_keys();
        let password = keys.to_ejabberd();

        writeln!(out, "<server-data xmlns='urn:xmpp:pie:0'><host jid='{DOMAIN}'>")?;
        for account in 0..self.accounts {
            let user = names.user(account);
            write!(out, "<user name='{user}' password='{password}'>")?;
            write!(out, "<query xmlns='jabber:iq:roster'>")?;
            for contact in self.roster(account) {
                write!(
                    out,
                    "<item jid='{}@{DOMAIN}' subscription='both'/>",
                    names.user(contact)
                )?;
            }
            writeln!(out, "</query></user>")?;
        }
        writeln!(out, "</host></server-data>")?;
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const POPULATION: Population = Population {
        accounts: 60,
        devices: 1,
        contacts: Contacts::Ring,
        pep_nodes: 3,
    };

    #[test]
    fn every_account_has_twenty_mutual_contacts() {
        for account in 0..POPULATION.accounts {
            let roster: BTreeSet<usize> = POPULATION.roster(account).collect();
            assert_eq!(roster.len(), 20);
            assert!(roster.contains(&POPULATION.partner(account)));
            for other in 0..POPULATION.accounts {
                let is_known = other == account || roster.contains(&other);
                assert_eq!(POPULATION.circle_index(account, other).is_some(), is_known);
                assert_eq!(POPULATION.circle_index(other, account).is_some(), is_known);
            }
        }
    }

    #[test]
    fn every_seat_in_every_room_is_taken_once() {
        let mut seats = BTreeSet::new();
        for account in 0..POPULATION.accounts {
            for slot in 0..ROOMS_PER_ACCOUNT {
                let room = POPULATION.room(account, slot);
                let seat = POPULATION.seat(account, slot);
                assert_eq!(POPULATION.member(room, seat), account);
                assert!(room < POPULATION.rooms() && seats.insert((room, seat)));
            }
        }
        assert_eq!(seats.len(), POPULATION.rooms() * ROOM_SIZE);
    }
}
