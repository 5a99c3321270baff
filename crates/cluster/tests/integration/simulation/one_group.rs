//! Invariant: at most one group may act at any time.

use crate::simulation::world::Violation;
use crate::simulation::worlds::never;

pub(crate) fn at_most_one_group_may_act() {
    never(|violation| matches!(violation, Violation::TwoGroupsAct(_)));
}
