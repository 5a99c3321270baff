//! Raft voter selection. The number of voters is always odd, and the set changes in a single joint consensus step.

use std::collections::BTreeSet;

use crate::NodeId;

/// Returns the number of voters for a cluster size: one for up to two members, three for up to four, and five
/// otherwise. A two-member cluster has only one voter, because with two, the loss of either would break the quorum.
#[must_use]
pub fn voter_count(members: usize) -> usize {
    match members {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    }
}

/// Returns the voter set to switch to, or `None` if no change is needed.
///
/// Only `ready` members, which are responsive and caught up, are promoted. A slow voter is kept as long as the count is
/// right, and the leader always remains a voter.
#[must_use]
pub fn next_voters(
    leader: NodeId,
    members: &BTreeSet<NodeId>,
    ready: &BTreeSet<NodeId>,
    voters: &BTreeSet<NodeId>,
) -> Option<BTreeSet<NodeId>> {
    let may_vote = |node: &&NodeId| **node == leader || ready.contains(*node) || voters.contains(*node);
    let mut candidates: Vec<NodeId> = members.iter().filter(may_vote).copied().collect();
    candidates.sort_by_key(|node| (*node != leader, !voters.contains(node), !ready.contains(node), *node));
    candidates.truncate(voter_count(candidates.len()));
    let next: BTreeSet<NodeId> = candidates.into_iter().collect();
    (!next.is_empty() && (next.len() != voters.len() || !voters.is_subset(members))).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    #[track_caller]
    fn check(members: &[u64], ready: &[u64], voters: &[u64], next: Option<&[u64]>) {
        assert_eq!(
            next_voters(NodeId(1), &set(members), &set(ready), &set(voters)),
            next.map(set)
        );
    }

    #[test]
    fn voter_count_is_odd_and_changes_in_one_step() {
        check(&[1], &[1], &[1], None);
        check(&[1, 2], &[1, 2], &[1], None);
        check(&[1, 2, 3], &[1, 2, 3], &[1], Some(&[1, 2, 3]));
        check(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3], None);
        check(&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5], &[1, 2, 3], Some(&[1, 2, 3, 4, 5]));
        check(&[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4, 5], None);
    }

    #[test]
    fn dead_voter_is_replaced_or_set_shrinks() {
        check(&[1, 2, 4], &[1, 2, 4], &[1, 2, 3], Some(&[1, 2, 4]));
        check(&[1, 2], &[1, 2], &[1, 2, 3], Some(&[1]));
        check(&[1, 2, 3, 4], &[1, 2, 3, 4], &[1, 2, 3, 4, 5], Some(&[1, 2, 3]));
    }

    #[test]
    fn only_ready_members_are_promoted_and_slow_voters_are_kept() {
        check(&[1, 2, 3], &[1, 2], &[1], None);
        check(&[1, 2, 3, 4], &[1, 2, 4], &[1], Some(&[1, 2, 4]));
        check(&[1, 2, 3], &[1], &[1, 2, 3], None);
    }
}
