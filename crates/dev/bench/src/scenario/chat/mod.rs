//! Chat scenario: pairs of accounts send messages to each other, as fast as possible or at a fixed rate.

mod carbons;
mod conversation;
mod lane;
mod stanza;

use super::meter::Meter;
use super::send_timer::SendTimer;
use super::{RunContext, close_all, log_in_all, run_for};
use crate::client::{Fleet, Goal, Target};
use crate::report::Report;
use crate::wire::{EventLoop, Writers};
use anyhow::ensure;
use conversation::Conversation;
pub(super) use lane::Lane;
pub(super) use stanza::{MarkerReader, RunId, Template};
use std::fmt;
use std::time::{Duration, Instant};

/// Outstanding messages count as lost after this long without a delivery or an ack.
const LOSS_TIMEOUT: Duration = Duration::from_secs(3);

/// Delay before the first message in a cluster. A session becomes available on its own node before its peers learn of
/// it, and messages sent in that window would go to the offline queue.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Parameters for the chat scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Chat {
    /// Number of sessions; must be even.
    #[arg(long, default_value_t = Self::default().sessions)]
    pub sessions: usize,
    /// Maximum messages in flight per session. With 1, each message takes its own packet, as in real chats; larger
    /// windows let messages share packets and system calls.
    #[arg(long, default_value_t = Self::default().window)]
    pub window: u32,
    /// Total messages per second across all sessions. Unlimited by default.
    #[arg(long)]
    pub rate: Option<u32>,
    /// Enable stream management (XEP-0198) on every session.
    #[arg(long)]
    pub sm: bool,
    /// Number of stanzas between ack requests (with --sm).
    #[arg(long, default_value_t = Self::default().ask_every)]
    pub ask_every: u32,
    /// Maximum number of unacked stanzas per session (with --sm).
    #[arg(long, default_value_t = Self::default().unacknowledged)]
    pub unacknowledged: u32,
    /// Let the server store messages by omitting the `no-store` hint (XEP-0334).
    #[arg(long)]
    pub store: bool,
    /// Send to full JIDs instead of bare ones.
    #[arg(long)]
    pub full: bool,
    /// Connect a second device per account that receives carbons (XEP-0280).
    #[arg(long)]
    pub carbons: bool,
    /// Message body length in bytes.
    #[arg(long, default_value_t = Self::default().text)]
    pub text: usize,
    /// Warm-up duration in seconds.
    #[arg(long, default_value_t = Self::default().warm_up)]
    pub warm_up: f64,
    /// Measurement duration in seconds.
    #[arg(long, default_value_t = Self::default().seconds)]
    pub seconds: f64,
}

impl Chat {
    /// Returns how long to wait without progress before counting outstanding messages as lost. A saturated database on
    /// the same machine can stall the server for several seconds.
    fn drain_timeout(&self) -> Duration {
        if self.store && self.rate.is_none() {
            10 * LOSS_TIMEOUT
        } else {
            LOSS_TIMEOUT
        }
    }
}

impl Default for Chat {
    fn default() -> Self {
        Self {
            sessions: 200,
            window: 1,
            rate: None,
            sm: false,
            ask_every: 5,
            unacknowledged: 20,
            store: false,
            full: false,
            carbons: false,
            text: 100,
            warm_up: 2.0,
            seconds: 5.0,
        }
    }
}

impl Chat {
    /// Logs in all sessions, warms up, measures, and then drains the messages still in flight.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        ensure!(
            self.sessions >= 2 && self.sessions.is_multiple_of(2),
            "the number of sessions must be even"
        );
        ensure!(
            self.ask_every < self.unacknowledged,
            "--ask-every ({}) must be less than --unacknowledged ({})",
            self.ask_every,
            self.unacknowledged
        );
        let server = context.server;
        let devices = self.devices();
        let target = self.with_devices(context.target);
        let mut event_loop = EventLoop::new()?;
        let conversation = Conversation::new(self, &target, &RunId::new()?);
        let mut fleet = Fleet::new(&target, context.keys, devices, self.ask_every, conversation)?;
        let goal = Goal::Available {
            stream_management: self.sm,
        };
        log_in_all(&mut event_loop, &mut fleet, devices, goal)?;
        if target.addresses.len() > 1 {
            run_for(&mut event_loop, &mut fleet, SETTLE_DELAY)?;
        }

        let send_timer = self.rate.map(|rate| SendTimer::start(&mut event_loop, rate));
        let send_timer = send_timer.transpose()?;
        fleet.run_action(&mut event_loop, |conversation, sessions, out| {
            conversation.start(send_timer, sessions, out);
        });
        run_for(&mut event_loop, &mut fleet, Duration::from_secs_f64(self.warm_up))?;
        fleet.handler.latency.clear();

        let meter = Meter::start(server)?;
        let before = fleet.handler.delivered();
        run_for(&mut event_loop, &mut fleet, Duration::from_secs_f64(self.seconds))?;
        let usage = meter.stop()?;
        let count = fleet.handler.delivered() - before;
        let latency = fleet.handler.latency.clone();

        wait_for_last_messages(&mut event_loop, &mut fleet, self.drain_timeout())?;
        let sessions = event_loop.connections() as u64;
        let mut deliveries = fleet.handler.deliveries();
        fleet.run_action(&mut event_loop, |conversation, sessions, _| {
            deliveries.unacknowledged = conversation.unacknowledged(sessions);
        });
        close_all(&mut event_loop, &mut fleet, devices)?;
        Ok(Report {
            scenario: self.to_string(),
            unit: Some("message"),
            count,

            latency,
            sessions,
            deliveries: Some(deliveries),
            failed_sessions: fleet.failures.count as u64,
            first_failure: fleet.failures.first.clone(),
            ..usage
        })
    }

    /// Returns the total number of sessions, including second devices.
    pub(super) fn devices(&self) -> usize {
        if self.carbons { 2 * self.sessions } else { self.sessions }
    }

    fn with_devices(&self, target: &Target) -> Target {
        let mut target = target.clone();
        target.accounts.multi_device_accounts = self.carbons.then_some(self.sessions);
        target
    }
}

impl fmt::Display for Chat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "chat, {} sessions", self.sessions)?;
        match self.rate {
            Some(rate) => write!(f, ", {rate} messages/s")?,
            None => write!(f, ", saturated (window {})", self.window)?,
        }
        f.write_str(if self.store { ", stored" } else { ", no-store" })?;
        f.write_str(if self.carbons { ", carbons" } else { "" })?;
        f.write_str(if self.sm { ", acknowledged" } else { "" })
    }
}

/// Stops sending and waits until every message is delivered and acked, or progress stalls for `timeout`.
fn wait_for_last_messages(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Conversation>,
    timeout: Duration,
) -> anyhow::Result<()> {
    fleet.run_action(event_loop, Conversation::stop);
    let mut last_progress = Instant::now();
    let mut last = u64::MAX;
    while last_progress.elapsed() < timeout {
        let mut pending = 0;
        fleet.run_action(event_loop, |conversation, sessions, _: &mut Writers| {
            pending = conversation.outstanding() + conversation.unacknowledged(sessions);
        });
        if pending == 0 {
            return Ok(());
        }
        if pending != last {
            last = pending;
            last_progress = Instant::now();
        }
        event_loop.run_once(fleet, Some(Duration::from_millis(50)))?;
    }
    Ok(())
}
