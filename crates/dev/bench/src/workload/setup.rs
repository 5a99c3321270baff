//! Creates each account's PEP items, bookmarks and rooms over XMPP, before anything is measured.

use super::driver::{POLL_INTERVAL, Watchdog};
use super::population::{Population, ROOMS_PER_ACCOUNT};
use super::stanzas::{self, Capabilities, Sender};
use crate::client::{Fleet, Goal, SessionHandler, Sessions, Target};
use crate::scan;
use crate::scenario::ensure_no_failure;
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::{bail, ensure};
use std::collections::HashMap;

/// Logs in each account once, `concurrency` at a time, to publish its items and to create the rooms that it owns.
///
/// # Errors
///
/// Fails if the server rejects a request or stops responding.
pub(crate) fn set_up(
    population: Population,
    concurrency: usize,
    target: &Target,
    keys: &mut KeyCache,
) -> anyhow::Result<()> {
    let setup = Setup {
        population,
        capabilities: Capabilities::new(population.pep_nodes),
        remaining: HashMap::new(),
        error: None,
    };
    let mut event_loop = EventLoop::new()?;
    let mut fleet = Fleet::new(target, keys, population.accounts, u32::MAX, setup)?;
    let mut watchdog = Watchdog::new();
    let mut started = 0;

    while fleet.closed_count < population.accounts {
        while started < population.accounts && started - fleet.closed_count < concurrency {
            fleet.connect(&mut event_loop, started, Goal::Bind)?;
            started += 1;
        }
        event_loop.run_once(&mut fleet, Some(POLL_INTERVAL))?;

        ensure_no_failure(&fleet.failures)?;
        if let Some(error) = &fleet.handler.error {
            bail!("the server rejected a setup request: {error}");
        }
        let finished = fleet.closed_count;
        ensure!(
            !watchdog.is_stalled(finished as u64),
            "setup stalled after {finished} accounts"
        );
    }
    Ok(())
}

/// Sends each account's requests one at a time.
struct Setup {
    population: Population,
    capabilities: Capabilities,
    /// The requests that each connected account has yet to send.
    remaining: HashMap<usize, std::vec::IntoIter<String>>,
    error: Option<String>,
}

impl Setup {
    fn requests(&self, account: usize) -> Vec<String> {
        let mut requests = stanzas::pep_items(account).to_vec();
        requests.truncate(self.population.pep_nodes);
        for slot in 0..ROOMS_PER_ACCOUNT {
            let room = self.population.room(account, slot);
            requests.push(stanzas::bookmark(room, account));
            if slot == 0 {
                requests.push(stanzas::configure_bookmarks());
            }
            if self.population.seat(account, slot) == 0 {
                requests.push(self.capabilities.join(room, account));
                requests.push(stanzas::make_persistent(room));
            }
        }
        requests
    }

    fn send_next(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        match self.remaining.get_mut(&account).and_then(Iterator::next) {
            Some(request) => _ = sessions.send_text(account, &request, out),
            None => sessions.close(account, out),
        }
    }
}

impl SessionHandler for Setup {
    fn on_ready(&mut self, account: usize, sessions: &mut Sessions, out: &mut Writers) {
        self.remaining.insert(account, self.requests(account).into_iter());
        self.send_next(account, sessions, out);
    }

    fn on_stanza(&mut self, account: usize, stanza: &[u8], sessions: &mut Sessions, out: &mut Writers) {
        match scan::attribute(stanza, b"type") {
            Some(b"error") => self.error = Some(String::from_utf8_lossy(stanza).into_owned()),
            Some(b"result") => self.send_next(account, sessions, out),
            // The subject completes a join (XEP-0045 §7.2.15).
            Some(b"groupchat") if scan::contains(stanza, b"<subject") => {
                let sender = scan::attribute(stanza, b"from").and_then(Sender::parse);
                if matches!(sender, Some(Sender::Room { .. })) {
                    self.send_next(account, sessions, out);
                }
            }
            _ => {}
        }
    }

    fn on_closed(&mut self, account: usize, _was_ready: bool) {
        self.remaining.remove(&account);
    }
}
