//! Finds the periods in which delivery traces may be incomplete, so that an empty search result is not mistaken for
//! proof that no message was sent.
//!
//! A trace consists of *steps*, the events in a message's delivery. Alongside the steps, nodes store *notes* that each
//! describe a period: one in which steps were dropped or evicted, or a *run*, during which one node was tracing
//! continuously. The `subject` of a run's note is the run ID.

use std::time::Duration;

use jiff::Timestamp;
use protocol::Jid;
use storage::{StorageError, TraceNote, TraceNoteKind, trace_hash};

use super::{
    buffers::{MINUTE, Partition, decode_partition, matches_quota},
    step::conversation,
    writer::HEARTBEAT_INTERVAL,
};
use crate::TraceSearch;

/// Upper bound on the time between a crashed node's last run note and its last recorded step.
const CRASH_WINDOW: Duration = HEARTBEAT_INTERVAL.saturating_add(Duration::from_secs(10));
/// Maximum number of gaps reported per cause. The last one is extended to cover the rest.
const MAX_GAPS: usize = 10;

/// A period in which steps may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceGap {
    /// The reason steps may be missing.
    pub cause: GapCause,
    /// Start of the period.
    pub since: Timestamp,
    /// End of the period.
    pub until: Timestamp,
}

/// The reason for a gap in the traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GapCause {
    /// The period is older than the retention limit.
    TooOld,
    /// No node was running, or tracing was disabled.
    NotRecorded,
    /// A node stopped without writing its last steps.
    Crash,
    /// A node did not respond to this search's request to write its latest steps.
    UnresponsiveNode,
    /// Steps were dropped because the database could not keep up.
    Overflow,
    /// Steps for messages from strangers were dropped because the database could not keep up.
    StrangersOverflow,
    /// Steps for messages from rooms were dropped because the database could not keep up.
    RoomsOverflow,
    /// One of the parties exhausted its hourly quota.
    QuotaExhausted,
    /// Steps were evicted to stay within the storage limit.
    Evicted,
    /// Steps for messages from strangers were evicted to stay within the storage limit.
    StrangersEvicted,
    /// Steps for messages from rooms were evicted to stay within the storage limit.
    RoomsEvicted,
}

impl TraceGap {
    pub(super) fn new(cause: GapCause, since: Timestamp, until: Timestamp) -> Self {
        Self { cause, since, until }
    }
}

impl TraceSearch {
    /// Finds the gaps within a period that may affect `parties`. `runs` holds each node's current run ID, or `None` if
    /// the node failed to write its steps.
    pub(super) async fn find_gaps(
        &self,
        parties: &[Jid; 2],
        (since, until): (Timestamp, Timestamp),
        runs: &[Option<i64>],
    ) -> Result<Vec<TraceGap>, StorageError> {
        let notes = |kind| self.storage.traces().notes(kind, since - CRASH_WINDOW);
        let all_runs = notes(TraceNoteKind::Run).await?;
        let ended_runs = notes(TraceNoteKind::RunEnded).await?;
        let mut gaps = run_gaps(&all_runs, &ended_runs, runs, since, self.cluster_state.is_standalone());
        if runs.contains(&None) {
            gaps.push(TraceGap::new(GapCause::UnresponsiveNode, since, until));
        }

        let gap = |cause, note: &TraceNote| TraceGap::new(cause, note.first_at, note.last_at);
        for (kind, causes) in [
            (
                TraceNoteKind::Overflow,
                [GapCause::Overflow, GapCause::StrangersOverflow, GapCause::RoomsOverflow],
            ),
            (
                TraceNoteKind::Evicted,
                [GapCause::Evicted, GapCause::StrangersEvicted, GapCause::RoomsEvicted],
            ),
        ] {
            let notes = notes(kind).await?;
            gaps.extend(
                notes
                    .iter()
                    .map(|note| gap(causes[decode_partition(note) as usize], note)),
            );
        }

        let payers = self.payers(parties);
        let is_payer = |note: &&TraceNote| {
            payers
                .iter()
                .any(|(partition, payer)| matches_quota(note, *partition, *payer))
        };
        let exhausted_quotas = notes(TraceNoteKind::QuotaExhausted).await?;
        gaps.extend(
            exhausted_quotas
                .iter()
                .filter(is_payer)
                .map(|note| gap(GapCause::QuotaExhausted, note)),
        );

        gaps.retain(|gap| gap.since <= until && gap.until >= since && gap.since <= gap.until);
        let clamp = |gap: TraceGap| TraceGap::new(gap.cause, gap.since.max(since), gap.until.min(until));
        Ok(merge(gaps.into_iter().map(clamp).collect()))
    }

    /// Returns every quota that the steps between two JIDs may have been charged to, as a partition and the hash of the
    /// charged party (the *payer*).
    fn payers(&self, parties: &[Jid; 2]) -> Vec<(Partition, i64)> {
        let [one, other] = parties.each_ref().map(|party| trace_hash(party.bare_str()));
        let known_payers = [one, other, conversation(one, other)].map(|payer| (Partition::KnownSenders, payer));
        // A guest's steps are charged to its host. `TrustPolicy::origin` only recognizes guests that are still online,
        // so add the host explicitly.
        let origins = parties.iter().flat_map(|party| {
            let is_guest = party.local().is_some_and(protocol::sasl::anonymous::is_guest_name);
            [Some(self.trust_policy.origin(party)), is_guest.then(|| party.domain())]
        });
        let origin_payers =
            (origins.flatten().map(trace_hash)).flat_map(|it| [(Partition::Strangers, it), (Partition::Rooms, it)]);
        let room_payer = (Partition::Rooms, conversation(one, other));
        known_payers
            .into_iter()
            .chain(origin_payers)
            .chain([room_payer])
            .collect()
    }
}

/// Returns the gaps at the end of crashed runs, and the periods after `since` that no run covers. `all_runs` must be sorted
/// by start time.
fn run_gaps(
    all_runs: &[TraceNote],
    ended_runs: &[TraceNote],
    current_runs: &[Option<i64>],
    since: Timestamp,
    is_standalone: bool,
) -> Vec<TraceGap> {
    let mut gaps = Vec::new();
    let mut covered_until = since;
    for (index, run) in all_runs.iter().enumerate() {
        if run.first_at > covered_until {
            gaps.push(TraceGap::new(GapCause::NotRecorded, covered_until, run.first_at));
        }
        let end = if current_runs.contains(&Some(run.subject)) {
            Timestamp::MAX
        } else if ended_runs.iter().any(|end| end.subject == run.subject) {
            run.last_at
        } else {
            // The next run only bounds the gap on a standalone node. In a cluster, it may belong to a peer.
            let next = all_runs
                .get(index + 1)
                .filter(|next| is_standalone && next.first_at >= run.last_at);
            let end = (run.last_at + CRASH_WINDOW).min(next.map_or(Timestamp::MAX, |next| next.first_at));
            gaps.push(TraceGap::new(GapCause::Crash, run.last_at, end));
            end
        };
        covered_until = covered_until.max(end);
    }
    gaps
}

/// Merges nearby gaps that have the same cause, and sorts the result by start time.
fn merge(mut gaps: Vec<TraceGap>) -> Vec<TraceGap> {
    gaps.sort_by_key(|gap| (gap.cause, gap.since));
    let mut merged: Vec<TraceGap> = Vec::new();
    for gap in gaps {
        let is_full = merged.iter().filter(|other| other.cause == gap.cause).count() >= MAX_GAPS;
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
