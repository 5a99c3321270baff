//! Property tests with random commands. The resulting state must not depend on how commands are batched, or on whether
//! the machine was restored from a snapshot.

#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use proptest::prelude::*;

use super::{
    CacheId, Change, Command, Entry, Expect, LockRequest, Member, Outcome, Put, Remove, Size, SizeLimits,
    SnapshotReader, StateMachine, StateSnapshot,
};
use crate::NodeId;
use crate::lease::ServerId;

fn entry() -> impl Strategy<Value = Entry> {
    let expires = proptest::option::of(0..50_i64);
    (proptest::option::of(1..5_u64), 0..4_u64, 0..4_u64, expires, 0..9_usize).prop_map(
        |(owner, stamp, seq, expires_at_micros, bytes)| Entry {
            owner: owner.map(NodeId),
            stamp,
            seq,
            expires_at_micros,
            value: Bytes::from(vec![7; bytes]),
        },
    )
}

fn key() -> impl Strategy<Value = Bytes> {
    (0..12_u8).prop_map(|number| Bytes::from(vec![number]))
}

fn cache() -> impl Strategy<Value = CacheId> {
    (0..2_u8).prop_map(CacheId)
}

fn expect() -> impl Strategy<Value = Expect> {
    prop_oneof![
        Just(Expect::Any),
        Just(Expect::Vacant),
        Just(Expect::OlderVersion),
        (0..4_u64).prop_map(Expect::Stamp),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        1 => (1..5_u64, 1..4_u64).prop_map(|(node, server)| Command::AddMember(Member {
            node: NodeId(node),
            server: ServerId(server),
            joined_at_micros: 0,
        })),
        1 => (1..5_u64).prop_map(|node| Command::RemoveMember(NodeId(node))),
        1 => (1..5_u64).prop_map(|node| Command::ExpelMember(NodeId(node))),
        1 => (0..50_i64).prop_map(Command::Expire),
        1 => (cache(), proptest::option::of(0..8_u64), proptest::option::of(0..40_u64))
            .prop_map(|(cache, entries, bytes)| Command::SetLimits(cache, SizeLimits { entries, bytes })),
        12 => (cache(), key(), entry(), expect())
            .prop_map(|(cache, key, entry, expect)| Command::Put(Put { cache, key, entry, expect })),
        4 => (cache(), key(), proptest::option::of(1..5_u64), 0..4_u64).prop_map(|(cache, key, owner, stamp)| {
            Command::Remove(Remove { cache, key, owner: owner.map(NodeId), stamp })
        }),
        4 => (cache(), key(), 1..5_u64, 0..3_u64, 0..9_u64, 0..50_i64).prop_map(
            |(cache, key, owner, request, min_token, until_micros)| Command::Lock(LockRequest {
                cache,
                key,
                owner: NodeId(owner),
                request,
                min_token,
                until_micros,
            })
        ),
    ]
}

fn apply(machine: &mut StateMachine, commands: &[Command]) -> (Vec<Outcome>, Vec<Change>) {
    let mut changes = Vec::new();
    let commands = commands.iter().cloned();
    let outcomes = commands.map(|command| machine.apply(command, &mut changes)).collect();
    (outcomes, changes)
}

fn round_trip_snapshot(machine: &StateMachine) -> StateMachine {
    let mut reader = SnapshotReader::default();
    for chunk in StateSnapshot(machine.clone()).chunks() {
        assert!(reader.push(&chunk));
    }
    reader.finish().0
}

/// Asserts that the size counters and indexes are consistent with the entries.
fn check_consistency(machine: &StateMachine) {
    for cache in [CacheId(0), CacheId(1)] {
        let mut actual_size = Size::default();
        for entry in machine.entries(cache) {
            actual_size.entries += 1;
            actual_size.bytes += (entry.key.len() + entry.value.len()) as u64;
        }
        assert_eq!(machine.size(cache), actual_size);
        let shared = machine.entries(cache).filter(|entry| entry.owner.is_none());
        assert_eq!(machine.shared_entries(cache).count(), shared.count());
        let owner_without_membership = machine
            .entries(cache)
            .filter_map(|entry| entry.owner)
            .find(|owner| !machine.members().contains_key(owner));
        assert_eq!(owner_without_membership, None);
    }
    let all = [CacheId(0), CacheId(1)]
        .into_iter()
        .flat_map(|cache| machine.entries(cache));
    assert_eq!(
        machine.next_expiry(),
        all.filter_map(|entry| entry.expires_at_micros).min()
    );
}

proptest! {
    #[test]
    fn same_commands_produce_same_state(
        commands in proptest::collection::vec(command(), 0..200),
        batch_sizes in proptest::collection::vec(1..20_usize, 1..200),
    ) {
        let mut unbatched = StateMachine::default();
        let (outcomes, _) = apply(&mut unbatched, &commands);
        check_consistency(&unbatched);
        let mut batched = StateMachine::default();
        let mut batched_outcomes = Vec::new();
        let mut rest = &commands[..];
        for size in batch_sizes.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (batch, after) = rest.split_at((*size).min(rest.len()));
        // Round-trip the state through a snapshot, and keep a clone alive while the next batch is applied.
            let original = batched.clone();
            batched = round_trip_snapshot(&batched);
            prop_assert_eq!(&original, &batched);
            batched_outcomes.extend(apply(&mut batched, batch).0);
            rest = after;
        }
        prop_assert_eq!(outcomes, batched_outcomes);
        prop_assert_eq!(unbatched, batched);
    }

    #[test]
    fn immediately_repeated_command_is_noop(
        commands in proptest::collection::vec(command(), 0..60),
        last in command().prop_filter("command is not idempotent", |command| match command {
            Command::Put(put) => match put.expect {
                Expect::Any => false,
                // A real compare-and-set always uses a new stamp.
                Expect::Stamp(stamp) => stamp != put.entry.stamp,
                _ => true,
            },
            _ => true,
        }),
    ) {
        let mut machine = StateMachine::default();
        apply(&mut machine, &commands);
        apply(&mut machine, std::slice::from_ref(&last));
        let once = machine.clone();
        let (_, changes) = apply(&mut machine, &[last]);
        prop_assert_eq!(changes, vec![]);
        prop_assert!(machine == once);
    }
}
