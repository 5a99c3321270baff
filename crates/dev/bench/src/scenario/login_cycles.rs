//! Short-lived sessions that disconnect as soon as they reach their `Goal`, the last login step to perform.

use super::{RunContext, SETUP_CONCURRENCY, TIMEOUT, ensure_no_failure};
use crate::client::{Fleet, Goal, SessionHandler, Sessions};
use crate::histogram::Histogram;
use crate::wire::{EventLoop, Writers};
use anyhow::bail;
use std::time::{Duration, Instant};

/// A [`SessionHandler`] that closes each session when it is ready.
#[derive(Debug, Default)]
pub(super) struct CloseWhenReady {
    /// Per account, the start time of its open session, if any.
    started_at: Vec<Option<Instant>>,
    /// Time from connecting until the goal is reached.
    pub(super) latency: Histogram,
}

impl SessionHandler for CloseWhenReady {
    fn on_ready(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        if let Some(started_at) = self.started_at[account] {
            self.latency.record_time(started_at.elapsed());
        }
        sessions.close(account, out);
    }

    fn on_closed(&mut self, account: usize, _was_ready: bool) {
        self.started_at[account] = None;
    }
}

/// Whether to start another login.
#[derive(Clone, Copy, Debug)]
pub(super) enum Continue {
    /// Start one now.
    Yes,
    /// Check again later.
    NotYet,
    /// Stop starting logins.
    No,
}

impl Continue {
    /// Allows logins without delay until `total` have been started.
    pub(super) fn until(started: usize, total: usize) -> Self {
        if started < total { Self::Yes } else { Self::No }
    }
}

/// Cycles through a fixed set of accounts, logging each one in and out.
pub(super) struct LoginCycles<'a> {
    event_loop: EventLoop,
    pub(super) fleet: Fleet<'a, CloseWhenReady>,
    goal: Goal,
    accounts: usize,
    started_count: usize,
}

impl<'a> LoginCycles<'a> {
    pub(super) fn new(context: &'a mut RunContext<'_>, accounts: usize, goal: Goal) -> anyhow::Result<Self> {
        let handler = CloseWhenReady {
            started_at: vec![None; accounts],
            latency: Histogram::default(),
        };
        Ok(Self {
            event_loop: EventLoop::new()?,
            fleet: Fleet::new(context.target, context.keys, accounts, 1, handler)?,
            goal,
            accounts,
            started_count: 0,
        })
    }

    /// Starts logins until `should_continue` returns [`Continue::No`], then waits for all sessions to close.
    ///
    /// The callback receives the number of logins started so far. At most `in_flight` sessions run concurrently, and at
    /// most one per account.
    pub(super) fn run(
        &mut self,
        in_flight: usize,
        mut should_continue: impl FnMut(usize) -> Continue,
    ) -> anyhow::Result<()> {
        let first = self.started_count;
        let mut last_progress = Instant::now();
        let mut is_done = false;
        while !is_done || self.fleet.closed_count < self.started_count {
            while !is_done && self.started_count - self.fleet.closed_count < in_flight {
                match should_continue(self.started_count - first) {
                    Continue::Yes if self.is_next_free() => self.start_next()?,
                    Continue::Yes | Continue::NotYet => break,
                    Continue::No => is_done = true,
                }
            }
            let before = self.fleet.closed_count;
            self.event_loop
                .run_once(&mut self.fleet, Some(Duration::from_millis(1)))?;
            ensure_no_failure(&self.fleet.failures)?;
            if self.fleet.closed_count != before {
                last_progress = Instant::now();
            }
            if last_progress.elapsed() > TIMEOUT {
                bail!(
                    "timed out waiting for {} sessions to finish",
                    self.started_count - before
                );
            }
        }
        Ok(())
    }

    /// Returns whether the next account has no open session.
    fn is_next_free(&self) -> bool {
        self.fleet.handler.started_at[self.started_count % self.accounts].is_none()
    }

    fn start_next(&mut self) -> anyhow::Result<()> {
        let account = self.started_count % self.accounts;
        self.fleet.handler.started_at[account] = Some(Instant::now());
        self.fleet.connect(&mut self.event_loop, account, self.goal)?;
        self.started_count += 1;
        Ok(())
    }
}

/// Logs every account in and out once.
pub(super) fn log_in_each_once(context: &mut RunContext<'_>, accounts: usize, goal: Goal) -> anyhow::Result<()> {
    LoginCycles::new(context, accounts, goal)?.run(SETUP_CONCURRENCY, |started| Continue::until(started, accounts))
}
