//! Measures logins with large rosters, until every client has received presence from all of its online contacts.
//!
//! Consecutively numbered accounts form groups whose members are all subscribed to each other.

use super::nodes::Deployment;
use crate::client::{Accounts, Fleet, Goal, SessionHandler, Sessions};
use crate::hearth::DOMAIN;
use crate::histogram::Histogram;
use crate::process::own_cpu;
use crate::report::{DeliveryCounts, Report};
use crate::scan;
use crate::scenario::{close_all, ensure_no_failure, log_in_all};
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};
use storage::{HostId, ListQuota, NewAccount, NewAccountData, Options, RosterItem, Storage, Subscription};

/// Username prefix, followed by the account number.
const USER_PREFIX: &str = "contact";
/// Accounts created per transaction.
const BATCH_SIZE: usize = 20;
/// Outstanding presence counts as lost after this long without progress.
const LOSS_TIMEOUT: Duration = Duration::from_secs(5);

/// Workload size: the number of accounts that log in, and the roster size of each.
#[derive(Clone, Copy, Debug)]
pub(super) struct RosterWorkload {
    pub(super) logins: usize,
    pub(super) contacts: usize,
}

impl RosterWorkload {
    /// Logs in all accounts, a few at a time, and waits for their contacts' presence.
    pub(super) fn run(self, deployment: &mut Deployment, keys: &mut KeyCache) -> anyhow::Result<Report> {
        let names = self.prepare(deployment)?;
        let node_indices: Vec<usize> = (0..deployment.count()).collect();
        let running = deployment.restart()?;
        let mut target = running.target_for_nodes(&node_indices);
        let server = running.processes();
        target.accounts = names;

        let mut event_loop = EventLoop::new()?;
        let mut fleet = Fleet::new(&target, keys, self.logins, 1, PresenceTracker::new(self))?;
        let goal = Goal::Available {
            stream_management: false,
        };
        let cpu_before = server.cpu()?;
        let own_cpu_before = own_cpu()?;
        let started = Instant::now();
        log_in_all(&mut event_loop, &mut fleet, self.logins, goal)?;
        wait_for_presences(&mut event_loop, &mut fleet)?;
        let elapsed = started.elapsed();
        let cpu_after = server.cpu()?;
        let own_cpu_after = own_cpu()?;
        close_all(&mut event_loop, &mut fleet, self.logins)?;
        Ok(Report {
            scenario: "contacts".to_owned(),
            unit: Some("login"),
            count: self.logins as u64,
            elapsed,
            cpu: cpu_after.zip(cpu_before).map(|(after, before)| after - before),
            own_cpu: own_cpu_after - own_cpu_before,
            latency: fleet.handler.latency.clone(),
            deliveries: Some(DeliveryCounts {
                lost: fleet.handler.missing() as u64,
                ..DeliveryCounts::default()
            }),
            ..Report::default()
        })
    }

    fn group_size(self) -> usize {
        self.contacts + 1
    }

    /// Creates the accounts and their rosters, unless an earlier round already did. Returns their names.
    pub(super) fn prepare(self, deployment: &mut Deployment) -> anyhow::Result<Accounts> {
        let names = Accounts {
            user: format!("{USER_PREFIX}{{n}}"),
            ..Accounts::default()
        };
        deployment.ensure_running()?;
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(async {
            let storage = Storage::open(&Options::new(deployment.database_url())).await?;
            let host = storage.hosts().find(DOMAIN).await?.context("host not found")?;
            if storage.accounts().find(host, &names.user(0)).await?.is_none() {
                self.create_accounts(&storage, host, &names).await?;
            }
            anyhow::Ok(storage.close().await?)
        })?;
        Ok(names)
    }

    async fn create_accounts(self, storage: &Storage, host: HostId, names: &Accounts) -> anyhow::Result<()> {
        // All accounts share one password, so reuse the SCRAM credentials of an existing account.
        let template = storage.accounts().find(host, &Accounts::default().user(0)).await?;
        let template = template.context("template account not found")?;
        let credentials = storage.accounts().credentials(template.id).await?;
        let credentials = credentials.context("template account has no credentials")?;
        let numbers: Vec<usize> = (0..self.logins.next_multiple_of(self.group_size())).collect();
        for batch in numbers.chunks(BATCH_SIZE) {
            let users: Vec<String> = batch.iter().map(|number| names.user(*number)).collect();
            let rosters: Vec<Vec<RosterItem>> = batch.iter().map(|number| self.roster(names, *number)).collect();
            let data: Vec<NewAccountData<'_>> = rosters.iter().map(|roster| self.account_data(roster)).collect();
            let account = |(user, data)| NewAccount {
                data: Some(data),
                ..NewAccount::new(host, user, &credentials)
            };
            let accounts: Vec<NewAccount<'_>> = users.iter().map(String::as_str).zip(&data).map(account).collect();
            let created = storage.accounts().add_many(&accounts).await?;
            ensure!(created.iter().all(Option::is_some), "some accounts were not created");
        }
        Ok(())
    }

    fn account_data(self, roster: &[RosterItem]) -> NewAccountData<'_> {
        let quota = ListQuota::from(self.contacts);
        NewAccountData {
            contacts: roster,
            contacts_quota: quota,
            blocked: &[],
            blocked_quota: quota,
            vcard: None,
            names: None,
        }
    }

    /// Builds a roster containing every other account in the same group.
    fn roster(self, names: &Accounts, number: usize) -> Vec<RosterItem> {
        let first = number - number % self.group_size();
        let others = (first..first + self.group_size()).filter(|other| *other != number);
        let contact = |other| RosterItem {
            jid: format!("{}@{DOMAIN}", names.user(other)),
            subscription: Subscription::Both,
            listed: true,
            ..RosterItem::default()
        };
        others.map(contact).collect()
    }
}

/// Waits until all expected presence has arrived or progress stalls.
fn wait_for_presences(event_loop: &mut EventLoop, fleet: &mut Fleet<'_, PresenceTracker>) -> anyhow::Result<()> {
    let mut last_progress = Instant::now();
    let mut missing = fleet.handler.missing();
    while missing > 0 && last_progress.elapsed() < LOSS_TIMEOUT {
        event_loop.run_once(fleet, Some(Duration::from_millis(50)))?;
        ensure_no_failure(&fleet.failures)?;
        if fleet.handler.missing() < missing {
            missing = fleet.handler.missing();
            last_progress = Instant::now();
        }
    }
    Ok(())
}

/// Tracks which presence stanzas each client has received.
#[derive(Debug)]
struct PresenceTracker {
    /// Per client, which members of its group have been seen online.
    online: Vec<Vec<bool>>,
    /// Per client, the number of contacts whose presence is still outstanding.
    missing: Vec<usize>,
    started: Instant,
    /// Time from the first login until each client has presence from all of its contacts.
    latency: Histogram,
}

impl PresenceTracker {
    fn new(sizes: RosterWorkload) -> Self {
        let group = sizes.group_size();
        let missing = |account: usize| {
            let first = account - account % group;
            group.min(sizes.logins - first) - 1
        };
        Self {
            online: vec![vec![false; group]; sizes.logins],
            missing: (0..sizes.logins).map(missing).collect(),
            started: Instant::now(),
            latency: Histogram::default(),
        }
    }

    fn missing(&self) -> usize {
        self.missing.iter().sum()
    }
}

impl SessionHandler for PresenceTracker {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}

    fn on_presence(&mut self, account: usize, stanza: &[u8]) {
        let is_available = scan::attribute(stanza, b"type").is_none();
        let contact = scan::attribute(stanza, b"from").and_then(account_number);
        let Some(contact) = contact.filter(|contact| is_available && *contact != account) else {
            return;
        };
        let online = &mut self.online[account];
        let index = contact % online.len();
        // Presence is delivered twice if both clients log in concurrently.
        if std::mem::replace(&mut online[index], true) {
            return;
        }
        self.missing[account] -= 1;
        if self.missing[account] == 0 {
            self.latency.record_time(self.started.elapsed());
        }
    }
}

/// Extracts the account number from a JID's localpart.
fn account_number(jid: &[u8]) -> Option<usize> {
    let (user, _) = std::str::from_utf8(jid).ok()?.split_once('@')?;
    user.strip_prefix(USER_PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_waits_only_for_online_contacts() {
        let mut presences = PresenceTracker::new(RosterWorkload { logins: 5, contacts: 2 });
        assert_eq!(presences.missing, [2, 2, 2, 1, 1]);
        for (stanza, missing) in [
            ("<presence from='contact3@localhost/a'/>", 1),
            ("<presence from='contact4@localhost/a' type='unavailable'/>", 1),
            ("<presence from='contact4@localhost/a'/>", 0),
            ("<presence from='contact4@localhost/a'/>", 0),
        ] {
            presences.on_presence(3, stanza.as_bytes());
            assert_eq!(presences.missing[3], missing, "{stanza}");
        }
        assert_eq!(presences.latency.total(), 1);
    }
}
