//! Runs the submissions that this node has accepted for one account, one at a time.

use std::{sync::Arc, time::Duration};

use protocol::{Condition, Jid, Stanza, StanzaError};
use tokio::sync::watch;

use super::{
    duplicates::{self, Lookup},
    message::{Outcome, Role, SequencerMessage, Submission},
    turn::{Reply, Turn},
};
use crate::{BoxFuture, FilterResult, Router, RoutingState, builtin, catch_panic, database_stanza_error};

/// Maximum number of jobs per duplicate lookup.
const LOOKUP_BATCH: usize = 256;
/// Delivery need not suspend, so a flood to one account would otherwise starve other tasks.
const STEPS_PER_YIELD: u64 = 16;

/// An accepted submission.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) origin: u64,
    pub(super) number: u64,
    pub(super) wants_progress: bool,
    pub(super) submission: Submission,
    pub(super) lookup: Option<Lookup>,
}

enum Step {
    Run { job: Job, writer: Option<u64> },
    LookUp(Vec<Job>),
    WaitUntilActive,
    WaitForWriter(watch::Receiver<bool>),
    Stop,
}

/// Returns a worker for an account whose turn the caller has taken. It must be run to completion.
pub(super) fn start(router: &Arc<Router>, account: &Jid) -> BoxFuture<()> {
    let router = router.clone();
    let account = account.clone();
    let mut work = router.cluster_state.begin_work();
    Box::pin(async move {
        for count in 1_u64.. {
            if count.is_multiple_of(STEPS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
            match next_step(&router, &account) {
                Step::Run { job, writer } => Box::pin(run(&router, &account, job, writer)).await,
                Step::LookUp(jobs) => Box::pin(look_up(&router, &account, jobs)).await,
                Step::WaitUntilActive => {
                    // A drain must not wait for the node to be unfenced.
                    drop(work);
                    router.wait_until_active().await;
                    work = router.cluster_state.begin_work();
                }
                Step::WaitForWriter(mut is_fenced) => {
                    drop(work);
                    // The sender lives as long as the router.
                    let _ = is_fenced.changed().await;
                    work = router.cluster_state.begin_work();
                }
                Step::Stop => return drop(work),
            }
        }
    })
}

fn next_step(router: &Arc<Router>, account: &Jid) -> Step {
    let state = &mut *router.sequencer.state.lock();
    let Some(lane) = state.lanes.get_mut(account).filter(|lane| !lane.jobs.is_empty()) else {
        state.end_turn(router, account);
        return Step::Stop;
    };
    if !router.is_active() {
        return Step::WaitUntilActive;
    }
    if *state.is_writer_fenced.borrow() {
        return Step::WaitForWriter(state.is_writer_fenced.subscribe());
    }

    let is_ready = |job: &mut Job| {
        let identity = &mut job.submission.identity;
        identity.needs_lookup = state.resends.needs_lookup(identity);
        job.lookup.is_some() || !identity.needs_lookup
    };
    let Some(job) = lane.jobs.pop_front_if(is_ready) else {
        let owner = lane.jobs[0].submission.account;
        let batch = lane.jobs.iter().take_while(|job| job.submission.account == owner);
        return Step::LookUp(batch.take(LOOKUP_BATCH).cloned().collect());
    };

    if job.lookup == Some(Lookup::New) {
        let provenance = &job.submission.identity.provenance;
        state.resends.record(provenance);
        // The lookups for the rest of the batch could not see this message.
        for later in lane.jobs.iter_mut().take(LOOKUP_BATCH) {
            if later.submission.identity.provenance.duplicates(provenance) {
                later.lookup = None;
            }
        }
    }
    Step::Run {
        job,
        writer: state.writer,
    }
}

async fn look_up(router: &Arc<Router>, account: &Jid, jobs: Vec<Job>) {
    let messages = jobs.iter().map(|job| job.submission.identity.provenance).collect();
    let results = duplicates::look_up(router, jobs[0].submission.account, messages).await;
    // The node that stored an original may have failed before announcing it.
    if results.contains(&Lookup::Committed)
        && let Some(account) = router.accounts.get_cached(account.as_str())
    {
        router.replayer.spawn_replay(router, account);
    }

    let mut state = router.sequencer.state.lock();
    let queued = state.lanes.get_mut(account).into_iter().flat_map(|lane| &mut lane.jobs);
    for ((queued, job), result) in queued.zip(jobs).zip(results) {
        // The queue is replaced if this node rejoins.
        if queued.origin == job.origin && queued.number == job.number {
            queued.lookup = Some(result);
        }
    }
}

async fn run(router: &Arc<Router>, account: &Jid, job: Job, writer: Option<u64>) {
    let reply = Reply::new(router, account, &job);
    match job.lookup {
        Some(Lookup::Committed) => {
            if matches!(job.submission.role, Role::Recipient(_))
                && let Ok(stanza) = Stanza::parse(&job.submission.stanza)
            {
                router.tracer.trace(&stanza, crate::Step::Duplicate);
            }
            return reply.finish(Outcome::Done);
        }
        Some(Lookup::Queued) => return reply.finish(Outcome::InDoubt),
        Some(Lookup::New) | None => {}
    }

    let turn = Turn::submitted(&job.submission, writer, &reply);
    let mut pause = router.storage.log().backpressure_delay(job.submission.stanza.len());
    let result = catch_panic(deliver(router, account, &job.submission, turn, &mut pause)).await;
    if job.wants_progress || !pause.is_zero() {
        let progress = SequencerMessage::Progress {
            number: job.number,
            pause,
        };
        router
            .sequencer
            .state
            .lock()
            .send(router, job.origin, account, progress);
    }
    reply.finish(match (result, job.submission.role) {
        (Ok(()), _) => Outcome::Done,
        // The recipient may already have the message, so wait for the write queue rather than report a failure.
        (Err(error), Role::Sender(_)) if error.condition == Condition::ResourceConstraint => Outcome::InDoubt,
        (Err(error), _) => Outcome::rejected(&error),
    });
}

/// Stores and delivers a message. Raises `pause` if the account's devices are falling behind.
async fn deliver(
    router: &Arc<Router>,
    jid: &Jid,
    submission: &Submission,
    turn: Turn,
    pause: &mut Duration,
) -> Result<(), StanzaError> {
    let unavailable = |error| database_stanza_error("loading an account", &error);
    let sessions = router.directory.sessions(jid.as_str());
    let account = match sessions.iter().find(|session| session.account.id == submission.account) {
        Some(session) => Some(session.account.clone()),
        None => router.accounts.find(jid).await.map_err(unavailable)?,
    };
    let Some(account) = account.filter(|account| account.id == submission.account) else {
        // The account was deleted, or one of the two nodes has yet to notice that it was recreated.
        return match submission.role {
            Role::Sender(_) => Ok(()),
            Role::Recipient(_) => Err(Condition::ServiceUnavailable.into()),
        };
    };
    account.profile(&router.storage).await.map_err(unavailable)?;

    let stanza = Stanza::parse(&submission.stanza).map_err(|_| Condition::InternalServerError)?;
    let mut flow = RoutingState::new(stanza, None);
    flow.turn = Some(turn);
    match submission.role {
        Role::Sender(options) => builtin::store_sent(router, &flow, &account, options),
        Role::Recipient(options) => {
            if let Some(store) = &router.features.providers().message_store {
                *pause = store.backpressure_delay(&account).max(*pause);
            }
            let to = flow.stanza.to.clone().unwrap_or_else(|| jid.clone());
            flow.recipient = Some(account.clone());
            match router.features.recheck(&flow) {
                FilterResult::Continue => {}
                FilterResult::Drop => return Ok(()),
                FilterResult::Reject(error) => return Err(error),
            }

            router
                .delivery
                .deliver_in_order(router, &mut flow, Some(account), &to, options)
                .await
        }
    }
}
