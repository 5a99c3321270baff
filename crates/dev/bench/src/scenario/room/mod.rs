//! Room scenario (XEP-0045): occupants take turns sending, each waiting until the previous message has reached the
//! whole room.

mod conversation;
mod joins;

use super::chat::RunId;
use super::meter::Meter;
use super::{RunContext, close_all, log_in_all, run_for};
use crate::client::{Fleet, Goal};
use crate::process::ServerProcesses;
use crate::report::{Report, RoomTimes};
use crate::wire::EventLoop;
use anyhow::ensure;
use conversation::Conversation;
use std::fmt;
use std::time::{Duration, Instant};

/// Messages still outstanding this long after sending stops count as lost.
const LOSS_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay before sampling memory usage.
const SETTLE_DELAY: Duration = Duration::from_secs(1);

/// Parameters for the room scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Room {
    /// Number of rooms.
    #[arg(long, default_value_t = Self::default().rooms)]
    pub rooms: usize,
    /// Number of occupants per room.
    #[arg(long, default_value_t = Self::default().occupants)]
    pub occupants: usize,
    /// Messages in flight per room. If greater than 1, a single occupant sends them all.
    #[arg(long, default_value_t = Self::default().window)]
    pub window: usize,
    /// Broadcast only the owner's presence, as is usual in very large rooms. Otherwise, each join generates two
    /// presence stanzas per existing occupant.
    #[arg(long)]
    pub hidden: bool,
    /// Subdomain of the MUC service.
    #[arg(long, default_value_t = Self::default().subdomain)]
    pub subdomain: String,
    /// Let the server store messages by omitting the `no-store` hint (XEP-0334).
    #[arg(long)]
    pub store: bool,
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

impl Default for Room {
    fn default() -> Self {
        Self {
            rooms: 1,
            occupants: 100,
            window: 1,
            hidden: false,
            subdomain: "conference".to_owned(),
            store: false,
            text: 100,
            warm_up: 2.0,
            seconds: 5.0,
        }
    }
}

impl Room {
    /// Returns the number of accounts needed. Each joins exactly one room.
    #[must_use]
    pub fn accounts(&self) -> usize {
        self.rooms * self.occupants
    }

    /// Fills the rooms, measures message fan-out, and finally times one occupant leaving and rejoining.
    ///
    /// The reported memory growth covers room occupancy only, not the underlying sessions.
    pub fn run(&self, context: &mut RunContext<'_>) -> anyhow::Result<Report> {
        ensure!(self.accounts() > 0, "--rooms and --occupants must be at least 1");
        let server = context.server;
        let mut event_loop = EventLoop::new()?;
        let conversation = Conversation::new(self, context.target, &RunId::new()?);
        let mut fleet = Fleet::new(context.target, context.keys, self.accounts(), 1, conversation)?;
        let (resident_bytes, fill_time) = self.fill(&mut event_loop, &mut fleet, server)?;
        let report = self.measure(&mut event_loop, &mut fleet, server)?;
        wait_for_last_messages(&mut event_loop, &mut fleet)?;
        let sessions = event_loop.connections() as u64;
        let deliveries = fleet.handler.deliveries();
        let mut times = RoomTimes {
            fill_time,
            last_recipient_latency: fleet.handler.last_recipient_latency.clone(),
            ..RoomTimes::default()
        };
        joins::measure_rejoins(&mut event_loop, &mut fleet, self, &mut times)?;
        close_all(&mut event_loop, &mut fleet, self.accounts())?;
        Ok(Report {
            scenario: self.to_string(),
            sessions,
            resident_bytes,
            deliveries: Some(deliveries),
            room: Some(times),
            failed_sessions: fleet.failures.count as u64,
            first_failure: fleet.failures.first.clone(),
            ..report
        })
    }

    /// Logs in all accounts and joins the rooms. Returns the server's memory before and after the joins, and how long
    /// they took.
    fn fill(
        &self,
        event_loop: &mut EventLoop,
        fleet: &mut Fleet<'_, Conversation>,
        server: &ServerProcesses,
    ) -> anyhow::Result<(Option<(u64, u64)>, Duration)> {
        let goal = Goal::Available {
            stream_management: false,
        };
        log_in_all(event_loop, fleet, self.accounts(), goal)?;
        run_for(event_loop, fleet, SETTLE_DELAY)?;
        let before = server.resident_bytes()?;
        let started = Instant::now();
        joins::fill(event_loop, fleet, self)?;
        let fill_time = started.elapsed();
        run_for(event_loop, fleet, SETTLE_DELAY)?;
        Ok((before.zip(server.resident_bytes()?), fill_time))
    }

    fn measure(
        &self,
        event_loop: &mut EventLoop,
        fleet: &mut Fleet<'_, Conversation>,
        server: &ServerProcesses,
    ) -> anyhow::Result<Report> {
        fleet.run_action(event_loop, Conversation::start);
        run_for(event_loop, fleet, Duration::from_secs_f64(self.warm_up))?;
        fleet.handler.latency.clear();
        fleet.handler.last_recipient_latency.clear();
        let meter = Meter::start(server)?;
        let delivered_before = fleet.handler.delivered;
        run_for(event_loop, fleet, Duration::from_secs_f64(self.seconds))?;
        Ok(Report {
            unit: Some("message"),
            count: fleet.handler.delivered - delivered_before,
            latency: fleet.handler.latency.clone(),
            ..meter.stop()?
        })
    }
}

impl fmt::Display for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rooms with {} occupants, ", self.rooms, self.occupants)?;
        f.write_str(if self.store { "stored" } else { "no-store" })
    }
}

/// Stops sending and waits up to `LOSS_TIMEOUT` for the messages still in flight.
fn wait_for_last_messages(event_loop: &mut EventLoop, fleet: &mut Fleet<'_, Conversation>) -> anyhow::Result<()> {
    fleet.handler.stop();
    let deadline = Instant::now() + LOSS_TIMEOUT;
    while fleet.handler.outstanding() > 0 && Instant::now() < deadline {
        event_loop.run_once(fleet, Some(Duration::from_millis(50)))?;
    }
    Ok(())
}
