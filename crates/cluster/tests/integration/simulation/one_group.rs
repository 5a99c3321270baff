//! Invariant: at most one group may act at any time.

use crate::simulation::world::Violation;
use crate::simulation::worlds::assert_no_violation;

pub(crate) fn at_most_one_group_may_act() {
    assert_no_violation(|violation| matches!(violation, Violation::SplitBrain(_)));
}
