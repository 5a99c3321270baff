//! Copies of the messages for the second devices of both partners (XEP-0280).

use super::lane::Lane;
use super::stanza::Mark;

/// Copies of all messages. Without second devices there are none.
#[derive(Debug)]
pub(super) struct Copies {
    /// For each sender: copies for its partner's second device, and for its own.
    lanes: Vec<[Lane; 2]>,
    outstanding: u64,
}

impl Copies {
    /// `accounts`: number of accounts with a second device.
    pub(super) fn new(accounts: usize) -> Self {
        Self {
            lanes: (0..accounts).map(|_| <[Lane; 2]>::default()).collect(),
            outstanding: 0,
        }
    }

    /// Copies that have not arrived.
    pub(super) fn outstanding(&self) -> u64 {
        self.outstanding
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = &Lane> {
        self.lanes.iter().flatten()
    }

    /// Records that `sender` has sent a message.
    pub(super) fn sent(&mut self, sender: usize) {
        for lane in self.lanes.get_mut(sender).into_iter().flatten() {
            lane.sent += 1;
            self.outstanding += 1;
        }
    }

    /// Records that the second device of `account` has received a message.
    pub(super) fn arrived(&mut self, account: usize, mark: Mark) {
        let senders = [account ^ 1, account];
        // Ignore a message that was delivered to the wrong account.
        let Some(place) = senders.iter().position(|sender| *sender as u64 == mark.lane) else {
            return;
        };
        let lane = &mut self.lanes[senders[place]][place];
        if mark.number < lane.sent && lane.arrived(mark.number) {
            self.outstanding -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_has_a_copy_for_both_accounts() {
        let mut copies = Copies::new(4);
        copies.sent(2);
        let mark = Mark {
            lane: 2,
            number: 0,
            stamp: 0,
        };
        for (account, outstanding) in [(0, 2), (2, 1), (2, 1), (3, 0)] {
            copies.arrived(account, mark);
            assert_eq!(copies.outstanding(), outstanding, "{account}");
        }
        assert_eq!(copies.lanes().map(|lane| lane.deliveries().duplicated).sum::<u64>(), 1);
    }
}
