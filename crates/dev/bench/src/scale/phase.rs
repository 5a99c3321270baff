//! One phase of `bench scale`: combines the generators' reports and judges them.

use super::generator::{Command, Generator};
use crate::reference::table::{number, write_row};
use crate::workload::{Ledger, Status, Watchdog};
use anyhow::{bail, ensure};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// A phase fails after this long without progress. Announcing the departure of a whole node's sessions takes about two
/// million stanzas, and few logins complete meanwhile if all nodes share two cores.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of notes to keep. Later problems are usually consequences of the first.
const MAX_NOTES: usize = 5;

/// The generators, and what they have reported since the phase began.
pub(super) struct Phase<'a> {
    generators: &'a mut [Generator],
    /// The sum of the generators' current states and of all of their reports. The events go to `ledger` instead.
    status: Status,
    ledger: Ledger,
}

impl<'a> Phase<'a> {
    pub(super) fn new(generators: &'a mut [Generator]) -> Self {
        Self {
            generators,
            status: Status::default(),
            ledger: Ledger::default(),
        }
    }

    /// Sends a command to every generator and collects their reports.
    ///
    /// # Errors
    ///
    /// Fails if a bystander has been disconnected.
    pub(super) fn broadcast(&mut self, command: &Command) -> anyhow::Result<()> {
        let total = &mut self.status;
        total.unsettled = 0;
        total.missing_facts = 0;
        total.unacknowledged = 0;
        for generator in &mut *self.generators {
            let status = generator.request(command)?;
            total.unsettled += status.unsettled;
            total.missing_facts += status.missing_facts;
            total.unacknowledged += status.unacknowledged;
            total.displaced += status.displaced;
            total.bystanders += status.bystanders;
            total.failed_logins += status.failed_logins;
            total.errors += status.errors;
            total.rejoins += status.rejoins;
            if total.notes.len() < MAX_NOTES || status.bystanders > 0 || matches!(command, Command::Diagnose) {
                total.notes.extend(status.notes);
            }
            for event in status.events {
                self.ledger.record(event);
            }
        }
        ensure!(
            total.bystanders == 0,
            "{} bystanders were disconnected\n{}",
            total.bystanders,
            total.notes.join("\n")
        );
        Ok(())
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + duration;
        while Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
            self.broadcast(&Command::Report)?;
        }
        Ok(())
    }

    /// Waits until every session is online and knows all of its contacts, PEP items and fellow occupants.
    pub(super) fn wait_until_converged(&mut self) -> anyhow::Result<()> {
        self.wait_for_zero("sessions are not online", |phase| phase.status.unsettled)?;
        self.wait_for_zero("presence stanzas or PEP items never arrived", |phase| {
            phase.status.missing_facts
        })
    }

    /// Stops the traffic, and waits until every acknowledged message has reached all of its recipients.
    pub(super) fn drain(&mut self) -> anyhow::Result<()> {
        self.broadcast(&Command::Traffic { chats: 0.0, posts: 0.0 })?;
        self.wait_for_zero("messages were never acknowledged", |phase| phase.status.unacknowledged)?;
        self.wait_for_zero("acknowledged messages were lost", |phase| {
            phase.ledger.undelivered().count()
        })?;
        self.wait_until_converged()
    }

    /// Fails if a client has had any problem, which only a fault would explain. A bounced message is not due, so a
    /// server that rejected every message would otherwise pass.
    pub(super) fn ensure_no_problems(&self) -> anyhow::Result<()> {
        let status = &self.status;
        for (count, problem) in [
            (status.failed_logins, "logins failed"),
            (status.errors, "stanzas were errors or unexpected"),
            (status.rejoins, "occupants were removed from a room"),
        ] {
            ensure!(count == 0, "{count} {problem}\n{}", status.notes.join("\n"));
        }
        Ok(())
    }

    /// Polls until `remaining` is 0. Fails with `problem` if it stops reaching new lows.
    fn wait_for_zero(&mut self, problem: &str, remaining: impl Fn(&Self) -> usize) -> anyhow::Result<()> {
        let mut watchdog = Watchdog::with_timeout(STALL_TIMEOUT);
        let mut lowest = usize::MAX;
        let mut printed_at = Instant::now();
        loop {
            self.broadcast(&Command::Report)?;
            let count = remaining(self);
            if count == 0 {
                return Ok(());
            }

            if printed_at.elapsed() >= PROGRESS_INTERVAL {
                printed_at = Instant::now();
                let Status {
                    failed_logins,
                    errors,
                    rejoins,
                    ..
                } = self.status;
                eprintln!(
                    "still waiting: {count} {problem} ({failed_logins} failed logins, {errors} errors, {rejoins} rejoins)"
                );
            }
            lowest = lowest.min(count);
            if watchdog.is_stalled(lowest as u64) {
                self.broadcast(&Command::Diagnose)?;
                let undelivered: Vec<&str> = self.ledger.undelivered().take(MAX_NOTES).collect();
                let notes = self.status.notes.join("\n");
                bail!("{count} {problem}\nundelivered messages: {undelivered:?}\n{notes}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Renders the phase's results. `recovery` is the time from the fault until all clients had converged.
    pub(super) fn render(&self, name: &str, recovery: Option<Duration>) -> String {
        let mut text = format!("{name}\n");
        let mut row = |label: &str, value: String| write_row(&mut text, &format!("  {label}"), [value].into_iter());
        if let Some(recovery) = recovery {
            row("seconds until all online", format!("{:.1}", recovery.as_secs_f64()));
        }
        if self.status.displaced > 0 {
            row("reconnected", self.status.displaced.to_string());
        }
        if self.ledger.acknowledged() > 0 {
            let latency = self.ledger.latency();
            row("messages acknowledged", self.ledger.acknowledged().to_string());
            row("p50 latency ms", number(latency.millis_at(500)));
            row("p99 latency ms", number(latency.millis_at(990)));
        }
        row("failed logins", self.status.failed_logins.to_string());
        row("error stanzas", self.status.errors.to_string());
        row("rooms rejoined", self.status.rejoins.to_string());

        for note in &self.status.notes {
            text += &format!("  note: {note}\n");
        }
        text
    }
}
