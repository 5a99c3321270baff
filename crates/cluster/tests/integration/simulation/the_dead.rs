//! Invariant: a node that was declared dead never acts.

use crate::simulation::world::Violation;
use crate::simulation::worlds::never;

pub(crate) fn a_node_that_was_declared_dead_never_acts() {
    never(|violation| matches!(violation, Violation::DeadNodeActs(_)));
}
