//! Daily per-host statistics on users, sessions and messages.
//!
//! Every node adds its own message counts once an hour. The leader records the remaining figures for the whole cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use base::jobs::{Job, JobSuccess, MINUTE, Outcome};
use i18n::StaticText;
use jiff::Timestamp;
use ops::{cluster::Clustering, hosts::MAX_STATISTICS_DAYS};
use protocol::{Kind, ns};
use router::{Feature, FilterResult, Phase, Router, RoutingState, Side, async_trait};
use storage::{HostId, StorageError};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// Per-host counts of messages sent by local clients since the last flush. The counters are lock-free because every
/// message updates them.
#[derive(Default)]
pub(crate) struct MessageCounts(ArcSwap<BTreeMap<String, Arc<AtomicU64>>>);

/// Samples session counts and flushes the statistics to the database.
pub(crate) struct Statistics {
    messages: Arc<MessageCounts>,
    router: Arc<Router>,
    clustering: Clustering,
    /// The start of the current unflushed period, and each host's peak session count within it.
    current_period: Mutex<(Timestamp, BTreeMap<String, u64>)>,
}

impl MessageCounts {
    fn add(&self, host: &str, amount: u64) {
        if let Some(count) = self.0.load().get(host) {
            count.fetch_add(amount, Ordering::Relaxed);
            return;
        }
        self.0.rcu(|counts| {
            let mut counts = BTreeMap::clone(counts);
            counts.entry(host.to_owned()).or_default();
            counts
        });
        self.add(host, amount);
    }

    /// Lazily resets each host's counter and yields the nonzero counts.
    ///
    /// Each host is visited only once, so the iteration ends even under constant load. Messages counted after that are
    /// left for the next call.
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

    /// Counts only messages with a body, which excludes typing notifications and the like.
    fn filter(&self, _side: Side, _phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        if let Some(sender) = flow.sender_session
            && matches!(flow.stanza.kind, Kind::Message(_))
            && flow.stanza.has("body", ns::CLIENT)
        {
            self.add(sender.jid.domain(), 1);
            base::metrics::MESSAGES.increment();
        }
        FilterResult::Continue
    }
}

impl Statistics {
    pub(crate) fn new(messages: &Arc<MessageCounts>, router: &Arc<Router>, clustering: &Clustering) -> Arc<Self> {
        Arc::new(Self {
            messages: Arc::clone(messages),
            router: Arc::clone(router),
            clustering: clustering.clone(),
            current_period: Mutex::new((router.storage().now(), BTreeMap::new())),
        })
    }

    /// Returns the job that samples session counts every minute and flushes the statistics every hour.
    pub(crate) fn job(self: &Arc<Self>) -> Job {
        let job = Job::new(
            StaticText("Record host statistics"),
            MINUTE,
            Arc::clone(self),
            |statistics| statistics.sample(false),
        );
        job.on_every_node().non_cancellable()
    }

    /// Waits for shutdown, then flushes the remaining statistics.
    pub(crate) async fn flush_on_shutdown(self: Arc<Self>, stop: CancellationToken) {
        stop.cancelled().await;
        if let Err(error) = self.sample(true).await {
            tracing::warn!(%error, "failed to flush host statistics at shutdown");
        }
    }

    /// Updates each host's peak session count, then flushes the statistics if a new hour has begun or `force_flush` is set.
    async fn sample(self: Arc<Self>, force_flush: bool) -> Outcome {
        let (since, peaks) = &mut *self.current_period.lock().await;
        for (host, sessions) in self.router.session_table().sessions_by_host() {
            let peak = peaks.entry(host).or_insert(0);
            *peak = sessions.max(*peak);
        }

        let now = self.router.storage().now();
        if !force_flush && now.as_duration().as_hours() == since.as_duration().as_hours() {
            return Ok(JobSuccess::skipped());
        }
        self.write(std::mem::replace(since, now), peaks).await?;
        peaks.clear();
        Ok(JobSuccess::without_summary())
    }

    /// Updates the statistics for the day containing `at`. `sessions` holds each host's peak session count.
    async fn write(&self, at: Timestamp, sessions: &BTreeMap<String, u64>) -> Result<(), StorageError> {
        let hosts = self.hosts().await?;
        let statistics = self.router.storage().statistics();
        for (host, messages) in self.messages.take() {
            let Some(&id) = hosts.get(&host) else { continue };
            if let Err(error) = statistics.add_messages(id, at, messages).await {
                self.messages.add(&host, messages);
                return Err(error);
            }
        }

        if !self.clustering.is_leader() {
            return Ok(());
        }
        for (host, id) in hosts {
            let sessions = sessions.get(&host).copied().unwrap_or(0);
            statistics.record(id, at, sessions).await?;
        }
        let cutoff = self.router.storage().cutoff_days(MAX_STATISTICS_DAYS);
        statistics.prune(cutoff).await.map(|_| ())
    }

    /// Reads the enabled hosts from the database. The router's list could still include a host that was just deleted,
    /// for example by the setup wizard.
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
        // Simulate a new message arriving for each host during the flush.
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
