//! The event stream, an ordered log of the events that webhooks and feeds subscribe to.
//!
//! Nodes write events to the database without a position. One node, the sequencer, assigns their positions in the
//! stream and delivers the webhooks. A node becomes the sequencer by acquiring a claim, which is a cluster-wide lock.
//! Any node can read the stream.

use std::{sync::Arc, time::Duration};

use base::hash::HashMap;
use cluster::{ClaimOutcome, Claims, ClusteredCache, tables};
use router::Router;
use storage::{LogId, StorageError, events::Filter};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use crate::Integrations;

/// How often to poll for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the sequencer waits for peers to flush their buffered events.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay after a database error, and between attempts to become the sequencer.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The only key in [`tables::EVENTS`].
const CLAIM_KEY: &str = "events";

/// The cluster table that records which node is the event sequencer.
#[derive(Clone)]
pub struct SequencerTable(Arc<Claims<String>>);

impl SequencerTable {
    /// Opens [`tables::EVENTS`].
    ///
    /// # Panics
    /// Panics if the table is already open.
    #[must_use]
    pub fn new(cache: &ClusteredCache) -> Self {
        Self(Arc::new(cache.claims(tables::EVENTS)))
    }
}

/// A page of events for one subscriber.
#[derive(Debug, Default)]
pub struct EventPage {
    /// The matching events, in stream order.
    pub events: Vec<SerializedEvent>,
    /// Position up to which the stream was read, including events that were filtered out.
    pub end: i64,
    /// Position of the last expired event, if the subscriber missed any.
    pub expired: Option<i64>,
}

/// An event serialized for a subscriber.
#[derive(Debug)]
pub struct SerializedEvent {
    /// Position in the stream, from which a reader can resume.
    pub position: i64,
    /// Unique event ID.
    pub id: LogId,
    /// The [`storage::events::Event`] as a single line of JSON.
    pub json: String,
}

impl Integrations {
    /// Reads the events that follow position `after`, waiting up to `wait` if none match `filter` yet.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn read(&self, filter: &Filter, after: i64, wait: Duration) -> Result<EventPage, StorageError> {
        let deadline = Instant::now() + wait;
        let mut position = after;
        loop {
            let page = self.read_page(filter, position).await?;
            let is_at_end = page.end == position;
            // Allow extra time to skip over what may be a long run of non-matching events.
            let deadline = if is_at_end { deadline } else { deadline + RETRY_DELAY };
            if !page.events.is_empty() || page.expired.is_some() || Instant::now() >= deadline || self.is_stopping() {
                return Ok(page);
            }
            if is_at_end {
                sleep(POLL_INTERVAL).await;
            }
            position = page.end;
        }
    }

    /// Returns whether this node is shutting down, in which case readers must stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    pub(crate) async fn read_page(&self, filter: &Filter, after: i64) -> Result<EventPage, StorageError> {
        let events = self.storage.events();
        let mut page = EventPage {
            end: after,
            ..EventPage::default()
        };
        let last = events.last_position().await?;
        if last <= after {
            return Ok(page);
        }

        let blocks = events.read(after).await?;
        let before_first = blocks.first().map_or(last, |block| block.after_position);
        page.expired = (before_first > after).then_some(before_first);
        page.end = after.max(before_first);
        for (position, record) in blocks
            .iter()
            .flat_map(storage::EventBlock::events)
            .filter(|(event_position, _)| *event_position > after)
        {
            let id = record.id();
            let json = record.to_json(position, filter, self.storage.clock());
            page.events
                .extend(json.map(|json| SerializedEvent { position, id, json }));
            page.end = position;
        }
        Ok(page)
    }

    /// Competes for the sequencer claim and, while holding it, sequences events and delivers webhooks. Never returns.
    #[crate::boxed]
    pub async fn serve(self: Arc<Self>, router: Arc<Router>, table: SequencerTable) {
        let claims = table.0;
        let mut changes = self.changes.subscribe();
        loop {
            while self.snapshot.load().subscribers == 0 {
                let _ = changes.changed().await;
            }
            if claims.owner(&CLAIM_KEY.to_owned()).is_none()
                && let Ok(ClaimOutcome::Acquired(claim)) = claims.claim(&CLAIM_KEY.to_owned()).await
            {
                // Wakes the webhook tasks whenever new events have been given positions.
                let new_events = watch::Sender::new(());
                tokio::select! {
                    // After a pause, the other branches may be ready although this node is fenced.
                    biased;
                    () = claim.lost() => {}
                    () = self.run_sequencer(&router, &new_events) => {}
                    () = self.run_webhooks(&new_events) => {}
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Assigns positions to new events until no subscribers remain.
    async fn run_sequencer(&self, router: &Router, new_events: &watch::Sender<()>) {
        while self.snapshot.load().subscribers > 0 {
            match self.sequence_pending(router, new_events).await {
                Ok(()) => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(target: "events", %error, "failed to sequence new events; retrying in 1 s");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn sequence_pending(&self, router: &Router, new_events: &watch::Sender<()>) -> Result<(), StorageError> {
        let events = self.storage.events();
        let Some(newest) = events.newest_unsequenced().await? else {
            return Ok(());
        };
        // Advance this node's ID generator past the newest event, unless that ID is more than a day in the future.
        // Message IDs come from the same generator, and a node with a badly wrong clock must not skew them.
        if self.storage.clock().id_to_time(newest) < storage::later(self.storage.now(), storage::days(1)) {
            self.storage.log().observe(newest);
        }
        // Wait for all nodes to write their earlier events, which may still be buffered, especially after an outage. A
        // dead node cannot stall this for long, because it soon leaves the cluster.
        let flushing = async {
            while router.forwarder().flush_all_message_logs().await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, flushing).await;

        loop {
            let is_complete = events.sequence(newest, self.storage.now()).await?;
            new_events.send_replace(());
            if is_complete {
                return Ok(());
            }
        }
    }

    /// Keeps one task running per webhook. Dropping the future aborts them all.
    async fn run_webhooks(self: &Arc<Self>, new_events: &watch::Sender<()>) {
        let mut tasks = JoinSet::new();
        let mut changes = self.changes.subscribe();
        let mut running = HashMap::<_, AbortHandle>::default();
        loop {
            let mut previous = std::mem::take(&mut running);
            for webhook in &self.snapshot.load().webhooks {
                let start = || tasks.spawn(webhook.clone().run(self.clone(), new_events.subscribe()));
                let task = previous.remove(&webhook.identity()).filter(|task| !task.is_finished());
                running.insert(webhook.identity(), task.unwrap_or_else(start));
            }
            previous.values().for_each(AbortHandle::abort);
            while tasks.try_join_next().is_some() {}
            let _ = timeout(RETRY_DELAY, changes.changed()).await;
        }
    }
}
