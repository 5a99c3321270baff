//! Chat scenario: pairs of accounts send messages to each other, as fast as possible or at a fixed rate.

mod conversation;
mod copies;
mod lane;
mod stanza;

use super::meter::Meter;
use super::send_timer::SendTimer;
use super::{RunContext, close_all, log_in_all, run_for};
use crate::client::{Fleet, Goal, Target};
use crate::report::Report;
use crate::wire::{Hub, Writers};
use anyhow::ensure;
use conversation::Conversation;
pub(super) use lane::Lane;
pub(super) use stanza::{Reader, Run, Template};
use std::fmt;
use std::time::{Duration, Instant};

/// Messages count as lost if none has arrived and none was acknowledged for this time.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// Delay before the first message in a cluster. A client may be available on its server before the other nodes know it;
/// their messages would then be stored as offline messages.
const SETTLE: Duration = Duration::from_secs(1);

/// Options of the chat scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Chat {
    /// Number of sessions; must be even.
    #[arg(long, default_value_t = Self::default().sessions)]
    pub sessions: usize,
    /// Messages that each session may have in flight. With 1, each message needs its own packet, as in real chats; with
    /// more, messages share packets and socket calls.
    #[arg(long, default_value_t = Self::default().window)]
    pub window: u32,
    /// Messages per second, by all sessions together. Default: as many as possible.
    #[arg(long)]
    pub rate: Option<u32>,
    /// Enable stream management (XEP-0198) on every session.
    #[arg(long)]
    pub sm: bool,
    /// With stream management: number of stanzas between acknowledgement requests.
    #[arg(long, default_value_t = Self::default().ask_every)]
    pub ask_every: u32,
    /// With stream management: maximum number of unacknowledged stanzas per session.
    #[arg(long, default_value_t = Self::default().unacknowledged)]
    pub unacknowledged: u32,
    /// Allow the server to store messages: leave out the hint `no-store` (XEP-0334).
    #[arg(long)]
    pub store: bool,
    /// Send to full JIDs instead of bare ones.
    #[arg(long)]
    pub full: bool,
    /// Log each account in with a second device, too. It gets copies of all messages (XEP-0280).
    #[arg(long)]
    pub carbons: bool,
    /// Length of the message text.
    #[arg(long, default_value_t = Self::default().text)]
    pub text: usize,
    /// Seconds of chat before the measurement.
    #[arg(long, default_value_t = Self::default().warm_up)]
    pub warm_up: f64,
    /// Seconds to measure.
    #[arg(long, default_value_t = Self::default().seconds)]
    pub seconds: f64,
}

impl Chat {
    /// Time without progress after which the missing messages count as lost. A database that is saturated on the same machine
    /// can hold a server up for some seconds.
    fn patience(&self) -> Duration {
        if self.store && self.rate.is_none() {
            10 * LOST_AFTER
        } else {
            LOST_AFTER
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
    /// Logs all sessions in, runs the chat, measures, and waits for the last messages.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        ensure!(
            self.sessions >= 2 && self.sessions.is_multiple_of(2),
            "the number of sessions must be even"
        );
        ensure!(
            self.ask_every < self.unacknowledged,
            "an acknowledgement is requested after {} stanzas, but only {} may be unacknowledged",
            self.ask_every,
            self.unacknowledged
        );
        let (server, devices) = (context.server, self.devices());
        let target = self.with_devices(context.target);
        let mut hub = Hub::new()?;
        let conversation = Conversation::new(self, &target, &Run::new()?);
        let mut fleet = Fleet::new(&target, context.keys, devices, self.ask_every, conversation)?;
        let goal = Goal::Available {
            stream_management: self.sm,
        };
        log_in_all(&mut hub, &mut fleet, devices, goal)?;
        if target.addresses.len() > 1 {
            run_for(&mut hub, &mut fleet, SETTLE)?;
        }

        let send_timer = self.rate.map(|rate| SendTimer::start(&mut hub, rate));
        let send_timer = send_timer.transpose()?;
        fleet.run_action(&mut hub, |conversation, sessions, out| {
            conversation.begin(send_timer, sessions, out);
        });
        run_for(&mut hub, &mut fleet, Duration::from_secs_f64(self.warm_up))?;
        fleet.traffic.latency.clear();

        let (meter, before) = (Meter::start(server)?, fleet.traffic.delivered());
        run_for(&mut hub, &mut fleet, Duration::from_secs_f64(self.seconds))?;
        let (measured, count) = (meter.stop()?, fleet.traffic.delivered() - before);
        let latency = fleet.traffic.latency.clone();

        wait_for_last_messages(&mut hub, &mut fleet, self.patience())?;
        let sessions = hub.connections() as u64;
        let mut deliveries = fleet.traffic.deliveries();
        fleet.run_action(&mut hub, |conversation, sessions, _| {
            deliveries.unacknowledged = conversation.unacknowledged(sessions);
        });
        close_all(&mut hub, &mut fleet, devices)?;
        Ok(Report {
            scenario: self.to_string(),
            unit: Some("message"),
            count,

            latency,
            sessions,
            deliveries: Some(deliveries),
            failed: fleet.failures.count as u64,
            failure: fleet.failures.first.clone(),
            ..measured
        })
    }

    /// Number of sessions, with the second device of each account.
    pub(super) fn devices(&self) -> usize {
        if self.carbons { 2 * self.sessions } else { self.sessions }
    }

    fn with_devices(&self, target: &Target) -> Target {
        let mut target = target.clone();
        target.accounts.count = self.carbons.then_some(self.sessions);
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
        f.write_str(if self.store { ", kept" } else { ", no-store" })?;
        f.write_str(if self.carbons { ", copied" } else { "" })?;
        f.write_str(if self.sm { ", acknowledged" } else { "" })
    }
}

/// Stops sending, and waits until all messages have arrived or count as lost.
fn wait_for_last_messages(
    hub: &mut Hub,
    fleet: &mut Fleet<'_, Conversation>,
    patience: Duration,
) -> anyhow::Result<()> {
    fleet.run_action(hub, Conversation::end);
    let mut last_progress = Instant::now();
    let mut last = u64::MAX;
    while last_progress.elapsed() < patience {
        let mut open = 0;
        fleet.run_action(hub, |conversation, sessions, _: &mut Writers| {
            open = conversation.outstanding() + conversation.unacknowledged(sessions);
        });
        if open == 0 {
            return Ok(());
        }
        if open != last {
            last = open;
            last_progress = Instant::now();
        }
        hub.round(fleet, Some(Duration::from_millis(50)))?;
    }
    Ok(())
}
