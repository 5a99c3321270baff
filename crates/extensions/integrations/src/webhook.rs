//! Sends events to an address: one request at a time, and each until it succeeds. So they arrive in order.

use std::{sync::Arc, time::Duration};

use http_body_util::{BodyExt, Limited};
use hyper::StatusCode;
use i18n::{Text, Translatable};
use storage::{Integration, StorageError, events::Filter};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    EventLine, Integrations, WebhookSettings,
    endpoint::{Endpoint, retry_after, wrong_status},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Delays between two attempts: the first, the longest, and the longest that a receiver can ask for.
const FIRST_DELAY: Duration = Duration::from_millis(500);
const DELAY_MAX: Duration = Duration::from_secs(60);
const ASKED_DELAY_MAX: Duration = Duration::from_hours(1);
/// Interval for storing the position. After the death of this node, the events of that time are sent again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes of a response that are read, so that its connection can be used again.
const RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// A webhook that is not paused.
pub(crate) struct Webhook {
    stored: Integration,
    filter: Filter,
    batch: usize,
    endpoint: Endpoint,
}

/// A request that has not succeeded.
struct Failure {
    why: Text,
    is_too_large: bool,
    retry_after: Option<Duration>,
}

/// The task of a webhook.
struct Sender<'a> {
    webhook: &'a Webhook,
    integrations: &'a Integrations,
    /// Position of the last event that has arrived.
    position: i64,
    /// The position in the database, and the time at which it was stored.
    saved: (i64, Instant),
    /// Most events in a request. It shrinks if the receiver finds a request too large.
    batch: usize,
}

impl Webhook {
    pub(crate) fn new(stored: &Integration, settings: &WebhookSettings, endpoint: Endpoint) -> Self {
        Self {
            stored: stored.clone(),
            filter: settings.events.filter(stored),
            batch: settings.batch.max(1) as usize,
            endpoint,
        }
    }

    /// Changes when its task must start again.
    pub(crate) fn identity(&self) -> (String, i64, bool) {
        (self.stored.name.clone(), self.stored.version, self.endpoint.key.is_ok())
    }

    /// Sends events. It ends only if it cannot read its position.
    pub(crate) async fn run(self: Arc<Self>, integrations: Arc<Integrations>, mut numbered: watch::Receiver<()>) {
        let stored = integrations
            .storage
            .integrations()
            .get(self.stored.kind, &self.stored.name)
            .await;
        let Ok(Some(Integration { position, .. })) = stored else {
            return;
        };
        let mut sender = Sender {
            webhook: &self,
            integrations: &integrations,
            position,
            saved: (position, Instant::now()),
            batch: self.batch,
        };
        loop {
            numbered.mark_unchanged();
            match sender.send_page().await {
                Ok(true) => {}
                Ok(false) => _ = timeout(SAVE_INTERVAL, numbered.changed()).await,
                // Other tasks report the database.
                Err(_) => sleep(crate::stream::RETRY_DELAY).await,
            }
            sender.save_if_due().await;
        }
    }

    async fn post(&self, events: &[EventLine]) -> Result<(), Failure> {
        let (id, body) = match events {
            [event] if self.batch == 1 => (event.id.to_string(), event.json.clone()),
            [first, ..] => {
                let all: Vec<&str> = events.iter().map(|event| event.json.as_str()).collect();
                (
                    format!("{}-{}", first.id, all.len()),
                    format!(r#"{{"events":[{}]}}"#, all.join(",")),
                )
            }
            [] => return Ok(()),
        };
        let failed = |why| Failure {
            why,
            is_too_large: false,
            retry_after: None,
        };
        let response = self
            .endpoint
            .client
            .send(self.endpoint.request(&id, body).map_err(failed)?, REQUEST_TIMEOUT);
        let (head, body) = response.await.map_err(|error| failed(error.text()))?.into_parts();
        let _ = timeout(FIRST_DELAY, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        head.status.is_success().then_some(()).ok_or_else(|| Failure {
            why: wrong_status(head.status),
            is_too_large: head.status == StatusCode::PAYLOAD_TOO_LARGE,
            retry_after: retry_after(&head.headers),
        })
    }
}

impl Sender<'_> {
    /// Sends the next events. Returns false at the end of the stream.
    async fn send_page(&mut self) -> Result<bool, StorageError> {
        let (storage, stored, start) = (&self.integrations.storage, &self.webhook.stored, self.position);
        let page = self.integrations.read_page(&self.webhook.filter, start).await?;
        if let Some(expired) = page.expired {
            tracing::error!(target: "events", webhook = stored.name, "events have expired before a webhook got them");
            storage.integrations().note_loss(stored, storage.now()).await?;
            self.position = expired;
        }
        let mut rest = page.events.as_slice();
        while !rest.is_empty() {
            let Some(sent) = self.send_until_taken(rest).await else {
                return Ok(true);
            };
            (self.position, rest) = (rest[sent - 1].position, &rest[sent..]);
            self.save_if_due().await;
        }
        self.position = page.end;
        Ok(page.end > start)
    }

    /// Sends the first of these events. Returns their number, or `None` if they have expired meanwhile.
    async fn send_until_taken(&mut self, events: &[EventLine]) -> Option<usize> {
        let (webhook, mut delay) = (self.webhook, FIRST_DELAY);
        loop {
            let count = events.len().min(self.batch);
            match webhook.post(&events[..count]).await {
                Ok(()) => {
                    if delay > FIRST_DELAY {
                        tracing::info!(target: "events", webhook = webhook.stored.name, "a webhook works again");
                    }
                    return Some(count);
                }
                Err(failure) if failure.is_too_large && count > 1 => self.batch = count / 2,
                Err(Failure { why, retry_after, .. }) => {
                    if delay == FIRST_DELAY {
                        tracing::warn!(target: "events", webhook = webhook.stored.name, why = why.to_string(), "a webhook has failed; its events wait");
                    }
                    self.note_failure(why).await;
                    sleep(retry_after.unwrap_or_default().clamp(delay, ASKED_DELAY_MAX)).await;
                    delay = DELAY_MAX.min(delay * 2);
                    let backlog = self.integrations.storage.events().backlog(self.position).await;
                    if backlog.is_ok_and(|backlog| backlog.expired.is_some()) {
                        return None;
                    }
                }
            }
        }
    }

    /// Errors of the database are ignored here and below: the events must go on, and the next call makes up for it.
    async fn note_failure(&mut self, why: Text) {
        base::metrics::WEBHOOK_FAILURES.increment();
        self.save().await;
        let (storage, stored) = (&self.integrations.storage, &self.webhook.stored);
        let failure = (storage.now(), self.integrations.stored_failure(why));
        let _ = storage
            .integrations()
            .count((stored.kind, &stored.name), (0, 1), Some(&failure))
            .await;
    }

    async fn save_if_due(&mut self) {
        if self.saved.1.elapsed() >= SAVE_INTERVAL {
            self.save().await;
        }
    }

    async fn save(&mut self) {
        let integrations = self.integrations.storage.integrations();
        if self.position != self.saved.0 && integrations.advance(&self.webhook.stored, self.position).await.is_ok() {
            self.saved = (self.position, Instant::now());
        }
    }
}
