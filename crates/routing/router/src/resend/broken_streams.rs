//! Tracks the accounts whose clients may resend in a new session. Every node has a copy, because that session can
//! start anywhere.
//!
//! 1. A stream *breaks*: it is disconnected with unacknowledged messages, fails to resume, or is lost with its node.
//! 2. For a while, each new session of the account starts with a recovery period.
//! 3. If such a session logs out, or disconnects with everything acknowledged, its messages are *settled*: repeating
//!    one is deliberate, until another stream breaks. This protects a script that shares an account with a phone.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{RECOVERY_PERIOD, Recovery, TimeLeft};
use crate::{ClusterState, SessionEntry, peers::frame::Frame};

/// Maximum number of accounts tracked. Evicting one risks a duplicate, never a loss.
const MAX_ACCOUNTS: usize = 100_000;
/// Maximum number of settled fingerprints per account.
const MAX_SETTLED: usize = 64;
/// Maximum number of notices per frame, so that no frame blocks the link for long.
const NOTICES_PER_FRAME: usize = 200;

/// The accounts with a recently broken stream.
pub(crate) struct BrokenStreams {
    cluster_state: Arc<ClusterState>,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The latest break, by account ID.
    breaks: BTreeMap<i64, Break>,
    next_sweep: Option<Instant>,
}

struct Break {
    expires_at: Instant,
    settled: BTreeSet<u64>,
}

/// An update to a peer's [`BrokenStreams`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StreamNotice {
    /// One of the account's streams broke.
    Broken {
        account: i64,
        time_left: TimeLeft,
        settled: Vec<u64>,
    },
    /// A session settled these messages, with `time_left` of its recovery period remaining.
    Settled {
        account: i64,
        time_left: TimeLeft,
        settled: Vec<u64>,
    },
    /// The sender has joined the cluster and requests the breaks that it missed.
    Joined,
}

impl BrokenStreams {
    pub(crate) fn new(cluster_state: &Arc<ClusterState>) -> Self {
        Self {
            cluster_state: cluster_state.clone(),
            table: Mutex::default(),
        }
    }

    /// Returns the recovery period for a new session of this account, if it needs one.
    pub(super) fn start_recovery(&self, account: i64) -> Option<Recovery> {
        let table = self.table.lock();
        let latest = table.breaks.get(&account)?;
        let now = Instant::now();
        (now < latest.expires_at).then(|| Recovery {
            until: now + RECOVERY_PERIOD,
            seen: latest.settled.clone(),
        })
    }

    pub(super) fn report_broken(&self, account: i64) {
        let expires_at = Instant::now() + RECOVERY_PERIOD;
        self.table.lock().insert(account, expires_at, Vec::new());
        self.broadcast(StreamNotice::Broken {
            account,
            time_left: TimeLeft::until(expires_at),
            settled: Vec::new(),
        });
    }

    pub(super) fn report_settled(&self, account: i64, recovery: &Recovery) {
        if recovery.seen.is_empty() || recovery.until <= Instant::now() {
            return;
        }
        let settled: Vec<u64> = recovery.seen.iter().copied().take(MAX_SETTLED).collect();
        self.table.lock().settle(account, recovery.until, &settled);
        self.broadcast(StreamNotice::Settled {
            account,
            time_left: TimeLeft::until(recovery.until),
            settled,
        });
    }

    /// Treats the streams of a lost node as broken, since only that node knew what they had left unacknowledged.
    pub(crate) fn on_sessions_lost(&self, lost: &[Arc<SessionEntry>]) {
        let expires_at = Instant::now() + RECOVERY_PERIOD;
        let mut table = self.table.lock();
        for entry in lost {
            table.insert(entry.account, expires_at, Vec::new());
        }
    }

    /// Exchanges tables with the peers, because this node may have restarted or been cut off.
    pub(crate) fn on_joined(&self) {
        self.broadcast(StreamNotice::Joined);
        for node in self.cluster_state.peers().nodes() {
            self.send_table(node);
        }
    }

    pub(crate) fn on_notices(&self, node: u64, notices: Vec<StreamNotice>) {
        for notice in notices {
            match notice {
                StreamNotice::Broken {
                    account,
                    time_left,
                    settled,
                } => {
                    self.table.lock().insert(account, time_left.deadline(), settled);
                }
                StreamNotice::Settled {
                    account,
                    time_left,
                    settled,
                } => {
                    self.table.lock().settle(account, time_left.deadline(), &settled);
                }
                StreamNotice::Joined => self.send_table(node),
            }
        }
    }

    fn broadcast(&self, notice: StreamNotice) {
        self.cluster_state.send_all(&Frame::StreamNotices(vec![notice]));
    }

    fn send_table(&self, node: u64) {
        let mut notices = self.table.lock().notices();
        while !notices.is_empty() {
            let batch = notices.split_off(notices.len().saturating_sub(NOTICES_PER_FRAME));
            self.cluster_state.send(node, &Frame::StreamNotices(batch));
        }
    }
}

impl Table {
    fn insert(&mut self, account: i64, expires_at: Instant, settled: Vec<u64>) {
        // Guests share ID 0, and get a new JID at every login.
        if account == 0
            || self
                .breaks
                .get(&account)
                .is_some_and(|known| known.expires_at > expires_at)
        {
            return;
        }

        let now = Instant::now();
        if self.next_sweep.is_none_or(|due| due <= now) {
            self.breaks.retain(|_, known| now < known.expires_at);
            self.next_sweep = Some(now + RECOVERY_PERIOD);
        }
        if self.breaks.len() >= MAX_ACCOUNTS {
            self.breaks.pop_first();
        }
        let settled = settled.into_iter().collect();
        self.breaks.insert(account, Break { expires_at, settled });
    }

    fn settle(&mut self, account: i64, recovery_end: Instant, settled: &[u64]) {
        // A session that predates the break may be the one that broke, with its last ack lost in transit.
        if let Some(latest) = self.breaks.get_mut(&account)
            && latest.expires_at <= recovery_end
        {
            for fingerprint in settled {
                if latest.settled.len() < MAX_SETTLED {
                    latest.settled.insert(*fingerprint);
                }
            }
        }
    }

    fn notices(&self) -> Vec<StreamNotice> {
        let now = Instant::now();
        self.breaks
            .iter()
            .filter(|(_, latest)| now < latest.expires_at)
            .map(|(account, latest)| StreamNotice::Broken {
                account: *account,
                time_left: TimeLeft::until(latest.expires_at),
                settled: latest.settled.iter().copied().collect(),
            })
            .collect()
    }
}
