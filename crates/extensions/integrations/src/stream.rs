//! The stream of events. One node of the cluster numbers new events, and sends the webhooks. Any node reads.

use std::{sync::Arc, time::Duration};

use cluster::{Claims, ClusteredCache, Placed, tables};
use foldhash::HashMap;
use router::Router;
use storage::{LogId, StorageError, events::Filter};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use crate::Integrations;

/// Interval between two looks for new events.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the numbering waits for other nodes to write the events that they still have in memory.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// Delay after an error of the database, and between two attempts to become the node that numbers.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The only key of [`tables::EVENTS`].
const CLAIM_KEY: &str = "events";

/// The table that has the node which numbers events.
#[derive(Clone)]
pub struct EventNode(Arc<Claims<String>>);

impl EventNode {
    /// Opens [`tables::EVENTS`].
    ///
    /// # Panics
    /// If it is already open.
    #[must_use]
    pub fn new(cache: &ClusteredCache) -> Self {
        Self(Arc::new(cache.claims(tables::EVENTS)))
    }
}

/// The next events of one subscriber.
#[derive(Debug, Default)]
pub struct EventPage {
    /// The events, in order.
    pub events: Vec<EventLine>,
    /// Position up to which the stream was read. Events of other subscribers count, too.
    pub end: i64,
    /// Position of the last expired event, if the subscriber has missed some.
    pub expired: Option<i64>,
}

/// An event for a subscriber.
#[derive(Debug)]
pub struct EventLine {
    /// Its position in the stream.
    pub position: i64,
    /// Its ID.
    pub id: LogId,
    /// The [`storage::events::Event`] as JSON, on one line.
    pub json: String,
}

impl Integrations {
    /// Reads events behind a position. If there are none for this filter, waits for some, at most for `wait`.
    ///
    /// # Errors
    /// If the database does not answer.
    #[crate::boxed]
    pub async fn read(&self, filter: &Filter, after: i64, wait: Duration) -> Result<EventPage, StorageError> {
        let (deadline, mut position) = (Instant::now() + wait, after);
        loop {
            let page = self.read_page(filter, position).await?;
            let is_at_end = page.end == position;
            // The events of others may be many.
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

    /// Whether this server stops. Readers must end then.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    pub(crate) async fn read_page(&self, filter: &Filter, after: i64) -> Result<EventPage, StorageError> {
        let (events, mut page) = (
            self.storage.events(),
            EventPage {
                end: after,
                ..EventPage::default()
            },
        );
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
            .filter(|(it, _)| *it > after)
        {
            let id = record.id();
            let json = record.to_json(position, filter, self.storage.clock());
            page.events.extend(json.map(|json| EventLine { position, id, json }));
            page.end = position;
        }
        Ok(page)
    }

    /// Numbers events and sends the webhooks while this node is the one for that. It never ends.
    #[crate::boxed]
    pub async fn serve(self: Arc<Self>, router: Arc<Router>, node: EventNode) {
        let (placement, mut changes) = (node.0, self.changes.subscribe());
        loop {
            while self.loaded.load().subscribers == 0 {
                let _ = changes.changed().await;
            }
            if placement.owner(&CLAIM_KEY.to_owned()).is_none()
                && let Ok(Placed::Here(claim)) = placement.claim(&CLAIM_KEY.to_owned()).await
            {
                let numbered = watch::Sender::new(());
                tokio::select! {
                    () = claim.lost() => {}
                    () = self.number_events(&router, &numbered) => {}
                    () = self.run_webhooks(&numbered) => {}
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Ends when there are no subscribers.
    async fn number_events(&self, router: &Router, numbered: &watch::Sender<()>) {
        while self.loaded.load().subscribers > 0 {
            match self.number_new(router, numbered).await {
                Ok(()) => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(target: "events", %error, "could not number new events; retrying in 1 s");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn number_new(&self, router: &Router, numbered: &watch::Sender<()>) -> Result<(), StorageError> {
        let events = self.storage.events();
        let Some(newest) = events.newest_unnumbered().await? else {
            return Ok(());
        };
        // A clock that is far ahead must not spread to the IDs of messages.
        if self.storage.clock().time_of(newest) < storage::later(self.storage.now(), storage::days(1)) {
            self.storage.log().observe(newest);
        }
        // An earlier event may still be on its way to the database, above all after an outage. A dead node soon leaves.
        let flushing = async {
            while router.forwarder().complete_log().await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, flushing).await;
        loop {
            let is_complete = events.number(newest, self.storage.now()).await?;
            numbered.send_replace(());
            if is_complete {
                return Ok(());
            }
        }
    }

    /// Keeps a task for each webhook. Dropping the future ends them.
    async fn run_webhooks(self: &Arc<Self>, numbered: &watch::Sender<()>) {
        let (mut tasks, mut changes) = (JoinSet::new(), self.changes.subscribe());
        let mut running = HashMap::<_, AbortHandle>::default();
        loop {
            let mut before = std::mem::take(&mut running);
            for webhook in &self.loaded.load().webhooks {
                let start = || tasks.spawn(webhook.clone().run(self.clone(), numbered.subscribe()));
                let task = before.remove(&webhook.identity()).filter(|task| !task.is_finished());
                running.insert(webhook.identity(), task.unwrap_or_else(start));
            }
            before.values().for_each(AbortHandle::abort);
            while tasks.try_join_next().is_some() {}
            let _ = timeout(RETRY_DELAY, changes.changed()).await;
        }
    }
}
