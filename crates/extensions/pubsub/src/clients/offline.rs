//! Cache of the remote clients that watch offline accounts. It keeps status changes from triggering last items again,
//! and lets an account notify these clients before its initial presence has probed for them.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use protocol::Jid;
use tokio::time::Instant;

use super::Capabilities;

/// Total number of clients at which the cache is cleared.
const MAX_CLIENTS: usize = 10_000;
const MAX_CLIENTS_PER_ACCOUNT: usize = 500;
/// How long last items are not repeated. Limited because a client's unavailable presence may arrive at another node.
const REPEAT_INTERVAL: Duration = Duration::from_secs(300);

/// Remote clients, keyed by the offline account that they watch.
#[derive(Default)]
pub(crate) struct OfflineWatchers(Mutex<State>);

#[derive(Default)]
struct State {
    accounts: BTreeMap<Jid, BTreeMap<Jid, (Capabilities, Instant)>>,
    count: usize,
}

impl OfflineWatchers {
    /// Records that `client` has the account's last items.
    pub(crate) fn add(&self, account: &Jid, client: Jid, capabilities: Capabilities) {
        let mut state = self.0.lock();
        if state.count >= MAX_CLIENTS {
            *state = State::default();
        }

        let clients = state.accounts.entry(account.clone()).or_default();
        let is_new = clients.insert(client, (capabilities, Instant::now())).is_none();
        if clients.len() > MAX_CLIENTS_PER_ACCOUNT {
            clients.pop_first();
        } else if is_new {
            state.count += 1;
        }
    }

    pub(crate) fn remove(&self, account: &Jid, client: &Jid) {
        let mut state = self.0.lock();
        let Some(clients) = state.accounts.get_mut(account) else {
            return;
        };
        let is_removed = clients.remove(client).is_some();
        if clients.is_empty() {
            state.accounts.remove(account);
        }
        state.count -= usize::from(is_removed);
    }

    /// Returns whether `client` was recently added with the same capabilities.
    pub(crate) fn is_current(&self, account: &Jid, client: &Jid, capabilities: &Capabilities) -> bool {
        let state = self.0.lock();
        let entry = state.accounts.get(account).and_then(|clients| clients.get(client));
        entry.is_some_and(|(known, added_at)| known == capabilities && added_at.elapsed() < REPEAT_INTERVAL)
    }

    pub(crate) fn clients(&self, account: &Jid) -> Vec<(Jid, Capabilities)> {
        let state = self.0.lock();
        let clients = state.accounts.get(account).into_iter().flatten();
        clients
            .map(|(client, (capabilities, _))| (client.clone(), capabilities.clone()))
            .collect()
    }
}
