#![allow(clippy::unwrap_used)]
use super::*;
use crate::lease::ServerId;
use crate::state::{SnapshotReader, StateSnapshot};

const CACHE: CacheId = CacheId(1);

fn up(node: u64, server: u64) -> Command {
    Command::AddMember(Member {
        node: NodeId(node),
        server: ServerId(server),
        joined_at_micros: 0,
    })
}

fn entry(owner: Option<u64>, stamp: u64, seq: u64) -> Entry {
    Entry {
        owner: owner.map(NodeId),
        stamp,
        seq,
        expires_at_micros: None,
        value: Bytes::from(format!("{stamp}.{seq}")),
    }
}

fn put(key: &'static str, entry: Entry, expect: Expect) -> Command {
    Command::Put(Put {
        cache: CACHE,
        key: Bytes::from(key),
        entry,
        expect,
    })
}

fn remove(key: &'static str, owner: Option<u64>, stamp: u64) -> Command {
    Command::Remove(Remove {
        cache: CACHE,
        key: Bytes::from(key),
        owner: owner.map(NodeId),
        stamp,
    })
}

/// Applies `commands` to a state with members 1 and 2 (on servers 1 and 2), then asserts the last command's outcome and
/// number of changes.
#[track_caller]
fn check(commands: &[Command], outcome: &Outcome, expected_changes: usize) -> StateMachine {
    let mut machine = StateMachine::default();
    for command in [up(1, 1), up(2, 2)] {
        machine.apply(command, &mut Vec::new());
    }
    let (last, before) = commands.split_last().unwrap();
    for command in before {
        machine.apply(command.clone(), &mut Vec::new());
    }
    let mut changes = Vec::new();
    assert_eq!(machine.apply(last.clone(), &mut changes), *outcome);
    assert_eq!(changes.len(), expected_changes, "{changes:?}");
    machine
}

#[test]
fn first_writer_wins_and_retries_are_idempotent() {
    let first = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    check(std::slice::from_ref(&first), &Outcome::Done, 1);
    check(&[first.clone(), first.clone()], &Outcome::Done, 0);
    let second = put("a", entry(Some(2), 7, 0), Expect::Vacant);
    check(&[first.clone(), second], &Outcome::Taken(entry(Some(1), 7, 0)), 0);
    let next = put("a", entry(Some(1), 8, 0), Expect::Vacant);
    check(&[first, next], &Outcome::Taken(entry(Some(1), 7, 0)), 0);
}

#[test]
fn older_version_never_overwrites_newer() {
    let first = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    let put_version = |seq| put("a", entry(Some(1), 7, seq), Expect::OlderVersion);
    check(&[first.clone(), put_version(2)], &Outcome::Done, 1);
    let machine = check(&[first.clone(), put_version(2), put_version(1)], &Outcome::Done, 0);
    assert_eq!(machine.get(CACHE, b"a").unwrap().seq, 2);
    // The proposal that created the entry arrives again.
    check(&[first.clone(), put_version(2), first.clone()], &Outcome::Done, 0);
    check(&[put_version(1)], &Outcome::Stale, 0);
    check(&[first, remove("a", Some(1), 7), put_version(1)], &Outcome::Stale, 0);
}

#[test]
fn stale_remove_keeps_replacement_entry() {
    let first = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    check(&[first.clone(), remove("a", Some(1), 7)], &Outcome::Done, 1);
    check(&[first.clone(), remove("a", Some(1), 6)], &Outcome::Stale, 0);
    check(&[first, remove("a", Some(2), 7)], &Outcome::Stale, 0);
    check(&[remove("a", Some(1), 7)], &Outcome::Stale, 0);
}

#[test]
fn compare_and_set_requires_current_stamp() {
    let first = put("a", entry(None, 1, 0), Expect::Vacant);
    let second = put("a", entry(None, 2, 0), Expect::Stamp(1));
    check(&[first.clone(), second.clone()], &Outcome::Done, 1);
    check(&[first.clone(), second.clone(), second.clone()], &Outcome::Done, 0);
    let late = put("a", entry(None, 3, 0), Expect::Stamp(1));
    check(&[first, second.clone(), late], &Outcome::Taken(entry(None, 2, 0)), 0);
    check(&[second], &Outcome::Stale, 0);
}

#[test]
fn ownership_transfer_is_atomic_and_checks_previous_owner() {
    let first = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    let next = put("a", entry(Some(2), 7, 0), Expect::OwnedBy(NodeId(1), 7));
    check(&[first.clone(), next.clone()], &Outcome::Done, 1);
    check(&[first.clone(), next.clone(), next.clone()], &Outcome::Done, 0);
    check(
        &[first.clone(), next.clone(), remove("a", Some(1), 7)],
        &Outcome::Stale,
        0,
    );
    check(&[first, remove("a", Some(1), 7), next.clone()], &Outcome::Stale, 0);
    let other = put("a", entry(Some(2), 6, 0), Expect::Vacant);
    check(&[other, next], &Outcome::Taken(entry(Some(2), 6, 0)), 0);
}

#[test]
fn dead_node_loses_entries_and_cannot_return() {
    let own = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    let down = Command::RemoveMember(NodeId(1));
    let machine = check(&[own.clone(), down.clone()], &Outcome::Done, 1);
    assert_eq!(machine.size(CACHE), Size::default());
    check(&[down.clone(), down.clone()], &Outcome::Done, 0);
    check(&[down.clone(), own], &Outcome::Rejected, 0);
    check(&[down, up(1, 1)], &Outcome::Rejected, 0);
    check(&[Command::RemoveMember(NodeId(3)), up(3, 3)], &Outcome::Rejected, 0);
}

#[test]
fn new_incarnation_replaces_previous_member() {
    let own = put("a", entry(Some(1), 7, 0), Expect::Vacant);
    let machine = check(&[own, up(3, 1)], &Outcome::Done, 2);
    assert_eq!(
        machine.members().keys().copied().collect::<Vec<_>>(),
        [NodeId(2), NodeId(3)]
    );
    assert_eq!(machine.size(CACHE), Size::default());
    check(&[up(3, 1), up(1, 1)], &Outcome::Rejected, 0);
}

#[test]
fn removal_reports_whether_member_may_still_be_running() {
    for (command, cause) in [
        (Command::RemoveMember(NodeId(1)), RemovalCause::Exit),
        (Command::ExpelMember(NodeId(1)), RemovalCause::Expulsion),
        (up(3, 1), RemovalCause::Expulsion),
    ] {
        let mut machine = StateMachine::default();
        machine.apply(up(1, 1), &mut Vec::new());
        let mut changes = Vec::new();
        machine.apply(command, &mut changes);
        assert_eq!(changes[0], Change::MemberRemoved(NodeId(1), cause));
    }
}

#[test]
fn entry_is_removed_at_expiry() {
    let mut lock = entry(Some(1), 7, 0);
    lock.expires_at_micros = Some(100);
    let lock = put("a", lock, Expect::Vacant);
    check(&[lock.clone(), Command::Expire(99)], &Outcome::Done, 0);
    check(&[lock, Command::Expire(100)], &Outcome::Done, 1);
}

fn put_shared(number: u64) -> Command {
    let mut shared = entry(None, number, 0);
    shared.expires_at_micros = Some(i64::try_from(number % 7).unwrap());
    Command::Put(Put {
        cache: CACHE,
        key: Bytes::from(format!("shared {number}")),
        entry: shared,
        expect: Expect::Any,
    })
}

#[test]
fn snapshot_round_trips_through_chunks() {
    let mut machine = StateMachine::default();
    for command in [up(1, 1), up(2, 2), Command::RemoveMember(NodeId(2))] {
        machine.apply(command, &mut Vec::new());
    }
    for number in 0..5_000_u64 {
        let mut new = entry(Some(1), number, 0);
        new.value = Bytes::from(vec![1; 700]);
        let key = Bytes::from(number.to_string());
        let cache = CacheId(u8::try_from(number % 3).unwrap());
        let put = Put {
            cache,
            key,
            entry: new,
            expect: Expect::Vacant,
        };
        machine.apply(Command::Put(put), &mut Vec::new());
        let shared = put_shared(number);
        machine.apply(shared, &mut Vec::new());
    }
    machine.apply(set_limits(1_000), &mut Vec::new());
    let image = StateSnapshot(machine.clone());
    // Later changes do not appear in the snapshot.
    let before = machine.clone();
    machine.apply(Command::RemoveMember(NodeId(1)), &mut Vec::new());
    let mut reader = SnapshotReader::default();
    let mut chunks = 0;
    for chunk in image.chunks() {
        assert!(chunk.len() <= 1024 * 1024 && reader.push(&chunk));
        chunks += 1;
    }
    let copy = reader.finish().0;
    assert!(chunks > 4);
    assert_eq!(copy, before);
    assert_ne!(copy, machine);
    assert!(!SnapshotReader::default().push(b"garbage\xff\xff\xff"));
}

fn set_limits(entries: u64) -> Command {
    let limits = SizeLimits {
        entries: Some(entries),
        bytes: None,
    };
    Command::SetLimits(CACHE, limits)
}

fn keys(machine: &StateMachine) -> Vec<&str> {
    let keys = machine
        .entries(CACHE)
        .map(|entry| std::str::from_utf8(entry.key).unwrap());
    let mut keys: Vec<_> = keys.collect();
    keys.sort_unstable();
    keys
}

#[test]
fn eviction_removes_oldest_shared_entries_only() {
    let shared = |key, stamp| put(key, entry(None, stamp, 0), Expect::Any);
    let own = |key, stamp| put(key, entry(Some(1), stamp, 0), Expect::Any);
    // One entry is written and one is evicted.
    let full = [set_limits(2), shared("a", 1), shared("b", 2)];
    let machine = check(&[&full[..], &[shared("c", 3)]].concat(), &Outcome::Done, 2);
    assert_eq!((keys(&machine), machine.eviction_count(CACHE)), (vec!["b", "c"], 1));
    // An entry that is written again counts as new.
    let machine = check(
        &[&full[..], &[shared("a", 3), shared("c", 4)]].concat(),
        &Outcome::Done,
        2,
    );
    assert_eq!(keys(&machine), ["a", "c"]);
    // Owned entries displace shared ones and are never evicted.
    let owned = [&full[..], &[own("c", 3), own("d", 4)]].concat();
    let machine = check(&owned, &Outcome::Done, 2);
    assert_eq!(keys(&machine), ["c", "d"]);
    check(&[&owned[..], &[own("e", 5)]].concat(), &Outcome::Full, 0);
    check(&[&owned[..], &[shared("e", 5)]].concat(), &Outcome::Full, 0);
    check(&[&owned[..], &[own("d", 5)]].concat(), &Outcome::Done, 1);
    // A limit that is set later also applies to existing entries.
    let machine = check(&[shared("a", 1), shared("b", 2), set_limits(1)], &Outcome::Done, 1);
    assert_eq!(keys(&machine), ["b"]);
}

#[test]
fn byte_limit_is_enforced_and_size_is_tracked() {
    let sized = |key, bytes: usize| {
        let mut entry = entry(None, 1, 0);
        entry.value = Bytes::from(vec![0; bytes]);
        put(key, entry, Expect::Any)
    };
    let bytes = |max| {
        let limits = SizeLimits {
            entries: None,
            bytes: Some(max),
        };
        Command::SetLimits(CACHE, limits)
    };
    let machine = check(
        &[bytes(20), sized("a", 9), sized("b", 9), sized("b", 8), sized("c", 9)],
        &Outcome::Done,
        2,
    );
    let size = Size { entries: 2, bytes: 19 };
    assert_eq!((keys(&machine), machine.size(CACHE)), (vec!["b", "c"], size));
    check(&[bytes(20), sized("a", 20)], &Outcome::Full, 0);
}

#[test]
fn lock_tokens_increase_and_survive_retries() {
    let lock = |owner, request, min_token, until_micros| {
        Command::Lock(LockRequest {
            cache: CACHE,
            key: Bytes::from("a"),
            owner: NodeId(owner),
            request,
            min_token,
            until_micros,
        })
    };
    let first = lock(1, 5, 100, 1_000);
    check(std::slice::from_ref(&first), &Outcome::Locked(100), 1);
    check(&[first.clone(), first.clone()], &Outcome::Locked(100), 0);
    // A lease is extended, never shortened.
    let machine = check(&[first.clone(), lock(1, 5, 200, 2_000)], &Outcome::Locked(100), 1);
    assert_eq!(machine.next_expiry(), Some(2_000));
    check(&[first.clone(), lock(1, 5, 200, 500)], &Outcome::Locked(100), 0);
    // A different request must wait, even from the same node. Its token is then higher regardless of clock skew.
    let existing = check(std::slice::from_ref(&first), &Outcome::Locked(100), 1);
    let existing = existing.get(CACHE, b"a").unwrap().to_entry();
    check(&[first.clone(), lock(1, 6, 200, 1_000)], &Outcome::Taken(existing), 0);
    for end in [
        Command::RemoveMember(NodeId(1)),
        Command::Expire(1_000),
        remove("a", Some(1), 100),
    ] {
        check(&[first.clone(), end, lock(2, 5, 50, 1_000)], &Outcome::Locked(101), 1);
    }
    check(&[lock(3, 5, 1, 1)], &Outcome::Rejected, 0);
}
