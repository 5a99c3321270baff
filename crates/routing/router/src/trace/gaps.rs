//! Periods in which steps may be missing. A search must not say "nothing happened" about them.

use std::time::Duration;

use jiff::Timestamp;
use protocol::Jid;
use storage::{StorageError, TraceNote, TraceNoteKind, trace_hash};

use super::{
    buffers::{MINUTE, Part, is_share_of, part_of},
    step::conversation,
    writer::IDLE,
};
use crate::TraceSearch;

/// Time after its last note by which a node that has failed has recorded its last step.
const FAILED_WITHIN: Duration = IDLE.saturating_add(Duration::from_secs(10));
/// Maximum number of gaps with one cause. The last one then covers all others.
const GAPS_MAX: usize = 10;

/// A period in which steps may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceGap {
    /// Cause of the gap.
    pub cause: GapCause,
    /// Start of the period.
    pub since: Timestamp,
    /// End of the period.
    pub until: Timestamp,
}

/// Cause of a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapCause {
    /// Steps are not kept that long.
    TooOld,
    /// No server was running, or traces were switched off.
    NotRecorded,
    /// A server has ended without writing its last steps.
    Crash,
    /// A node has not written its latest steps for this search: it does not answer.
    SilentNode,
    /// The database was too slow.
    Overflow,
    /// The database was too slow for the steps of strangers.
    OverflowOfStrangers,
    /// The database was too slow for the steps of what rooms have sent.
    OverflowOfRooms,
    /// One of the addresses has used up its share.
    ShareUsed,
    /// Steps were deleted for lack of space.
    Evicted,
    /// Steps of strangers were deleted for lack of space.
    EvictedOfStrangers,
    /// Steps of what rooms have sent were deleted for lack of space.
    EvictedOfRooms,
}

impl TraceGap {
    pub(super) fn new(cause: GapCause, since: Timestamp, until: Timestamp) -> Self {
        Self { cause, since, until }
    }
}

impl TraceSearch {
    /// Finds the gaps within a period that may concern these addresses. `runs` has the present run of each node that
    /// has written its steps, and `None` for the others.
    pub(super) async fn find_gaps(
        &self,
        parties: &[Jid; 2],
        (since, until): (Timestamp, Timestamp),
        runs: &[Option<i64>],
    ) -> Result<Vec<TraceGap>, StorageError> {
        let notes = |kind| self.storage.traces().notes(kind, since - FAILED_WITHIN);
        let (all, ended) = (notes(TraceNoteKind::Run).await?, notes(TraceNoteKind::RunEnded).await?);
        let mut gaps = gaps_of_runs(&all, &ended, runs, since, self.cluster_state.is_standalone());
        if runs.contains(&None) {
            gaps.push(TraceGap::new(GapCause::SilentNode, since, until));
        }
        let gap = |cause, note: &TraceNote| TraceGap::new(cause, note.first_at, note.last_at);
        for (kind, causes) in [
            (
                TraceNoteKind::Overflow,
                [
                    GapCause::Overflow,
                    GapCause::OverflowOfStrangers,
                    GapCause::OverflowOfRooms,
                ],
            ),
            (
                TraceNoteKind::Evicted,
                [
                    GapCause::Evicted,
                    GapCause::EvictedOfStrangers,
                    GapCause::EvictedOfRooms,
                ],
            ),
        ] {
            let notes = notes(kind).await?;
            gaps.extend(notes.iter().map(|note| gap(causes[part_of(note) as usize], note)));
        }
        let payers = self.payers(parties);
        let is_payer = |note: &&TraceNote| payers.iter().any(|(part, payer)| is_share_of(note, *part, *payer));
        let used = notes(TraceNoteKind::ShareUsed).await?;
        gaps.extend(used.iter().filter(is_payer).map(|note| gap(GapCause::ShareUsed, note)));
        gaps.retain(|gap| gap.since <= until && gap.until >= since && gap.since <= gap.until);
        let within = |gap: TraceGap| TraceGap::new(gap.cause, gap.since.max(since), gap.until.min(until));
        Ok(merge(gaps.into_iter().map(within).collect()))
    }

    /// All who may pay for steps between two addresses.
    fn payers(&self, parties: &[Jid; 2]) -> Vec<(Part, i64)> {
        let [one, other] = parties.each_ref().map(|party| trace_hash(party.bare_str()));
        let known = [one, other, conversation(one, other)].map(|payer| (Part::Known, payer));
        // The origin of a guest was its host.
        let origins = parties.iter().flat_map(|party| {
            let is_guest = party.local().is_some_and(protocol::sasl::anonymous::is_guest_name);
            [Some(self.trust_policy.origin(party)), is_guest.then(|| party.domain())]
        });
        let of_origins = (origins.flatten().map(trace_hash)).flat_map(|it| [(Part::Strangers, it), (Part::Rooms, it)]);
        let of_room = (Part::Rooms, conversation(one, other));
        known.into_iter().chain(of_origins).chain([of_room]).collect()
    }
}

/// The ends of runs that have failed, and the times since `since` without any run. `all` is sorted by start.
fn gaps_of_runs(
    all: &[TraceNote],
    ended: &[TraceNote],
    present: &[Option<i64>],
    since: Timestamp,
    is_standalone: bool,
) -> Vec<TraceGap> {
    let (mut gaps, mut covered) = (Vec::new(), since);
    for (index, run) in all.iter().enumerate() {
        if run.first_at > covered {
            gaps.push(TraceGap::new(GapCause::NotRecorded, covered, run.first_at));
        }
        let end = if present.contains(&Some(run.subject)) {
            Timestamp::MAX
        } else if ended.iter().any(|end| end.subject == run.subject) {
            run.last_at
        } else {
            // In a cluster, the next start may be that of another node.
            let next = all
                .get(index + 1)
                .filter(|next| is_standalone && next.first_at >= run.last_at);
            let end = (run.last_at + FAILED_WITHIN).min(next.map_or(Timestamp::MAX, |next| next.first_at));
            gaps.push(TraceGap::new(GapCause::Crash, run.last_at, end));
            end
        };
        covered = covered.max(end);
    }
    gaps
}

/// Joins gaps with the same cause that are close together, and sorts all by their starts.
fn merge(mut gaps: Vec<TraceGap>) -> Vec<TraceGap> {
    gaps.sort_by_key(|gap| (gap.cause, gap.since));
    let mut merged: Vec<TraceGap> = Vec::new();
    for gap in gaps {
        let is_full = merged.iter().filter(|other| other.cause == gap.cause).count() >= GAPS_MAX;
        match merged.last_mut() {
            Some(last) if last.cause == gap.cause && (is_full || gap.since <= last.until + MINUTE) => {
                last.until = last.until.max(gap.until);
            }
            _ => merged.push(gap),
        }
    }
    merged.sort_by_key(|gap| gap.since);
    merged
}
