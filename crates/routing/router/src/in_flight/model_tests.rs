//! Checks the invariant of `peers::undelivered` for every short sequence of operations on one row.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use Operation::*;

const DEPTH: usize = 5;
const PEER: u64 = 3;
const SESSIONS: [u64; 2] = [11, 12];

/// What callers do. Each operation is paired with a session, which those on locks and peers may ignore.
#[derive(Clone, Copy, Debug)]
enum Operation {
    Deliver,
    SendToPeer,
    ReceiveForwarded,
    TransferIn,
    TransferOut,
    Acknowledge,
    GiveBack,
    Disconnect,
    DropCopies,
    Reconnect,
    End,
    Lock,
    ConfirmLock,
    CancelLock,
    YieldLock,
    ReleaseForwarded,
    ReleaseTransferred,
    LosePeer,
}

const OPERATIONS: [&[Operation]; 4] = [
    &[Deliver, SendToPeer, ReceiveForwarded, TransferIn, TransferOut],
    &[Acknowledge, GiveBack, Disconnect, DropCopies, Reconnect, End],
    &[Lock, ConfirmLock, CancelLock, YieldLock],
    &[ReleaseForwarded, ReleaseTransferred, LosePeer],
];

#[test]
fn every_hold_is_released_and_reported() {
    let steps = OPERATIONS.concat().into_iter();
    let steps: Vec<_> = steps.flat_map(|step| SESSIONS.map(|session| (step, session))).collect();
    let mut seen = HashSet::new();
    let mut paths = vec![Vec::new()];
    for _ in 0..DEPTH {
        for path in mem::take(&mut paths) {
            let extended = steps.iter().map(|step| [&path[..], &[*step]].concat());
            // Sequences that reach the same state have the same futures, so only the first is extended.
            paths.extend(extended.filter(|path| check(path).is_some_and(|state| seen.insert(state))));
        }
    }
}

/// Runs a sequence and returns the state that it reaches, or `None` if callers cannot perform it.
fn check(path: &[(Operation, u64)]) -> Option<String> {
    let row = LogId::from_raw(7);
    let rows = InFlight::default();
    let mut callers = Callers::default();
    path.iter().try_for_each(|step| callers.apply(&rows, row, *step))?;
    let state = rows.state.lock();
    let reached = format!("{:?}", (&callers, &state.rows, BTreeMap::from_iter(&state.copies)));
    drop(state);

    let holders = SESSIONS.into_iter().filter(|session| rows.is_held_by(row, *session));
    assert_eq!(callers.holders, holders.collect(), "wrong holders: {path:?}");
    assert!(callers.awaited.is_empty() || rows.contains(row), "unreported: {path:?}");
    for step in [(End, SESSIONS[0]), (End, SESSIONS[1]), (CancelLock, 0), (LosePeer, 0)] {
        callers.apply(&rows, row, step);
    }
    assert!(callers.awaited.is_empty(), "unreported: {path:?}");
    assert!(rows.is_idle() && rows.usage().bytes == 0, "leaked: {path:?}");
    Some(reached)
}

/// What the sessions and the peer know, independently of [`InFlight`].
#[derive(Debug, Default)]
struct Callers {
    holders: BTreeSet<u64>,
    disconnected: BTreeSet<u64>,
    ended: BTreeSet<u64>,
    /// The holds whose release the peer is waiting for.
    awaited: BTreeSet<(u64, u64)>,
    is_locking: bool,
}

impl Callers {
    fn apply(&mut self, rows: &InFlight, row: LogId, (operation, session): (Operation, u64)) -> Option<()> {
        let jid = || format!("a@b/{session}").parse::<Jid>().expect("valid JID");
        let is_connected = !self.disconnected.contains(&session);
        let mut released = Vec::new();
        match operation {
            SendToPeer => rows.add_holders(row, &[], &[PEER]),
            Lock if !self.is_locking => self.is_locking = rows.lock_message(row),
            CancelLock if mem::take(&mut self.is_locking) => rows.cancel_lock(row),
            YieldLock => _ = rows.handle_lock_request(row, true),
            ReleaseForwarded => released.push((row, rows.release_remote(row, PEER, 0).unwrap_or_default())),
            ReleaseTransferred => released.push((row, rows.release_remote(row, PEER, session).unwrap_or_default())),
            LosePeer => released = rows.remove_nodes(|node| node == PEER),
            _ if self.ended.contains(&session) => return None,
            Deliver if self.holders.insert(session) => rows.add_holders(row, &[session], &[]),
            ReceiveForwarded => {
                self.holders.insert(session);
                rows.receive_forwarded(row, session, PEER);
                // Otherwise `peers::deliver` sends the release itself, as `transfer_in` does for a row that is back.
                self.awaited.extend(rows.is_held_for(row, PEER).then_some((PEER, 0)));
            }
            TransferIn if self.holders.insert(session) => {
                let is_back = rows.receive_transferred(row, &jid(), PEER, session);
                self.awaited.extend((!is_back).then_some((PEER, session)));
            }
            // Only a stopping node transfers a session without reconnecting it first.
            TransferOut if is_connected && self.holders.remove(&session) => {
                rows.transfer(row, session, &jid(), PEER, session);
            }
            ConfirmLock if mem::take(&mut self.is_locking) => {
                let is_confirmed = rows.confirm_lock(row, session, 1);
                assert!(!is_confirmed || self.holders.insert(session), "duplicate: {self:?}");
            }
            Acknowledge if self.holders.remove(&session) => released.push((row, rows.acknowledge(row, session))),
            GiveBack if self.holders.remove(&session) => released.push((row, rows.give_back(row, session))),
            Disconnect if self.disconnected.insert(session) => released = rows.disconnect(session),
            DropCopies if !is_connected && self.holders.remove(&session) => released = rows.drop_copies(session),
            Reconnect if self.disconnected.remove(&session) => rows.reconnect(session),
            End => {
                self.ended.insert(session);
                self.holders.remove(&session);
                released = [rows.disconnect(session), rows.end_session(session)].concat();
            }
            _ => return None,
        }

        for origin in released.iter().flat_map(|(_, origins)| origins) {
            self.awaited.remove(origin);
            rows.unblock(row);
        }
        Some(())
    }
}
