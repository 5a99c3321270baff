//! Invariant: a node that was declared dead never acts.

use crate::simulation::world::Violation;
use crate::simulation::worlds::assert_no_violation;

pub(crate) fn dead_node_never_acts() {
    assert_no_violation(|violation| matches!(violation, Violation::DeadNodeActs(_)));
}
