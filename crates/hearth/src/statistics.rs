//! Statistics of the hosts: people, sessions and messages of each day. Each server adds its messages once an hour, and
//! one server writes the rest for all.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use ops::{Clustering, STATISTICS_DAYS_MAX};
use protocol::{Kind, ns};
use router::{Feature, FilterResult, Flow, Phase, Router, Side, async_trait};
use storage::{HostId, StorageError};
use tokio_util::sync::CancellationToken;

use crate::maintenance::is_responsible;

/// Interval at which the sessions are counted.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
const HOUR_MICROS: i64 = 3_600_000_000;

/// Messages that clients of this server have sent, by their host. They are not stored yet. Every message is counted, so
/// that needs no lock.
#[derive(Default)]
pub(crate) struct MessageCounts(ArcSwap<BTreeMap<String, Arc<AtomicU64>>>);

/// Writes the statistics.
pub(crate) struct StatisticsJob {
    pub(crate) messages: Arc<MessageCounts>,
    pub(crate) router: Arc<Router>,
    pub(crate) clustering: Clustering,
    /// Name of this server.
    pub(crate) node: String,
}

impl MessageCounts {
    fn add(&self, host: &str, more: u64) {
        if let Some(count) = self.0.load().get(host) {
            count.fetch_add(more, Ordering::Relaxed);
            return;
        }
        self.0.rcu(|counts| {
            let mut counts = BTreeMap::clone(counts);
            counts.entry(host.to_owned()).or_default();
            counts
        });
        self.add(host, more);
    }

    /// Takes the number of each host with messages, one after another. Messages that come meanwhile stay for the next
    /// call: otherwise a busy server would never have taken all.
    fn take(&self) -> impl Iterator<Item = (String, u64)> {
        let counts = BTreeMap::clone(&self.0.load());
        let taken = counts
            .into_iter()
            .map(|(host, count)| (host, count.swap(0, Ordering::Relaxed)));
        taken.filter(|(_, count)| *count > 0)
    }
}

#[async_trait]
impl Feature for MessageCounts {
    fn name(&self) -> &'static str {
        "statistics"
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Sending, Phase::Observe)]
    }

    /// Counts messages with a text. Others say that somebody types, for example.
    fn filter(&self, _side: Side, _phase: Phase, flow: &mut Flow<'_>) -> FilterResult {
        if let Some(sender) = flow.sender
            && matches!(flow.stanza.kind, Kind::Message(_))
            && flow.stanza.has("body", ns::CLIENT)
        {
            self.add(sender.jid.domain(), 1);
            monitoring::MESSAGES.increment();
        }
        FilterResult::Continue
    }
}

impl StatisticsJob {
    /// Writes the statistics at the end of each hour, and when the server stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let storage = self.router.storage().clone();
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        let mut highest = BTreeMap::new();
        let mut since = storage.now_micros();
        loop {
            let is_stopping = stop.run_until_cancelled(ticks.tick()).await.is_none();
            for (host, sessions) in self.router.sessions_by_host() {
                let known = highest.entry(host).or_insert(0);
                *known = sessions.max(*known);
            }
            let now = storage.now_micros();
            if is_stopping || now.div_euclid(HOUR_MICROS) != since.div_euclid(HOUR_MICROS) {
                match self.write(since, &highest).await {
                    Ok(()) => highest.clear(),
                    Err(error) => tracing::warn!(%error, "could not write the statistics of hosts; retrying in 1 h"),
                }
                since = now;
            }
            if is_stopping {
                return;
            }
        }
    }

    /// Adds to the statistics of the day with the time `at`. `sessions` has the highest numbers of sessions.
    async fn write(&self, at: i64, sessions: &BTreeMap<String, u64>) -> Result<(), StorageError> {
        let (hosts, statistics) = (self.hosts().await?, self.router.storage().statistics());
        for (host, messages) in self.messages.take() {
            let Some(&id) = hosts.get(&host) else { continue };
            if let Err(error) = statistics.add_messages(id, at, messages).await {
                self.messages.add(&host, messages);
                return Err(error);
            }
        }
        if !is_responsible(&self.clustering, &self.node).await {
            return Ok(());
        }
        for (host, id) in hosts {
            let sessions = sessions.get(&host).copied().unwrap_or(0);
            statistics.record(id, at, sessions).await?;
        }
        let kept = i64::from(STATISTICS_DAYS_MAX) * 24 * HOUR_MICROS;
        statistics.prune(at - kept).await.map(|_| ())
    }

    /// The enabled hosts in the database. The router may still have one that was deleted a moment ago, as the page for
    /// the first start does.
    async fn hosts(&self) -> Result<BTreeMap<String, HostId>, StorageError> {
        let stored = self.router.storage().hosts().list().await?.into_iter();
        let enabled = stored.filter(|host| host.disabled_at.is_none());
        Ok(enabled.map(|host| (host.domain, host.id)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_taken_once() {
        let counts = MessageCounts::default();
        std::thread::scope(|threads| {
            for _ in 0..4 {
                threads.spawn(|| (0..1000).for_each(|_| counts.add("capulet.example", 1)));
            }
        });
        counts.add("montague.example", 2);
        // Each host has a new message before its number is stored.
        let taken: Vec<_> = counts.take().inspect(|(host, _)| counts.add(host, 1)).collect();
        let expected = |capulets, montagues| {
            let hosts = [("capulet.example", capulets), ("montague.example", montagues)];
            hosts.map(|(host, count)| (host.to_owned(), count))
        };
        assert_eq!(taken, expected(4000, 2));
        assert!(counts.take().eq(expected(1, 1)));
        assert_eq!(counts.take().count(), 0);
    }
}
