//! Webhook delivery.
//!
//! Each webhook has one request in flight at a time and retries it until it succeeds, so events arrive in order.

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
    Integrations, SerializedEvent, WebhookSettings,
    endpoint::{Endpoint, retry_after, status_error},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Initial retry delay, which doubles after each failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Longest delay that a receiver can request with `Retry-After`.
const MAX_RETRY_AFTER: Duration = Duration::from_hours(1);
/// How often the webhook's position in the event stream is checkpointed. If this node crashes, events since the last
/// checkpoint are redelivered.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// How much of a response body to drain so that the connection can be reused.
const MAX_RESPONSE_BYTES: usize = 16 * 1024;

/// A webhook that is not paused.
pub(crate) struct Webhook {
    stored: Integration,
    filter: Filter,
    batch_size: usize,
    endpoint: Endpoint,
}

/// A failed delivery attempt.
struct Failure {
    reason: Text,
    is_too_large: bool,
    retry_after: Option<Duration>,
}

/// State of a webhook's delivery task.
struct Sender<'a> {
    webhook: &'a Webhook,
    integrations: &'a Integrations,
    /// Position of the last delivered event.
    position: i64,
    /// The last checkpointed position and when it was saved.
    checkpoint: (i64, Instant),
    /// Maximum number of events per request. Halved when the receiver rejects a request as too large.
    batch_size: usize,
}

impl Webhook {
    pub(crate) fn new(stored: &Integration, settings: &WebhookSettings, endpoint: Endpoint) -> Self {
        Self {
            stored: stored.clone(),
            filter: settings.events.filter(stored),
            batch_size: settings.batch.max(1) as usize,
            endpoint,
        }
    }

    /// Returns a key that changes whenever the delivery task must be restarted.
    pub(crate) fn identity(&self) -> (String, i64, bool) {
        (self.stored.name.clone(), self.stored.version, self.endpoint.key.is_ok())
    }

    /// Delivers events indefinitely. Returns only if the starting position cannot be loaded.
    pub(crate) async fn run(self: Arc<Self>, integrations: Arc<Integrations>, mut new_events: watch::Receiver<()>) {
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
            checkpoint: (position, Instant::now()),
            batch_size: self.batch_size,
        };
        loop {
            new_events.mark_unchanged();
            match sender.send_page().await {
                Ok(true) => {}
                Ok(false) => _ = timeout(CHECKPOINT_INTERVAL, new_events.changed()).await,
                // Other tasks already log database errors.
                Err(_) => sleep(crate::stream::RETRY_DELAY).await,
            }
            sender.checkpoint_if_due().await;
        }
    }

    async fn post(&self, events: &[SerializedEvent]) -> Result<(), Failure> {
        let (id, body) = match events {
            [event] if self.batch_size == 1 => (event.id.to_string(), event.json.clone()),
            [first, ..] => {
                let all: Vec<&str> = events.iter().map(|event| event.json.as_str()).collect();
                (
                    format!("{}-{}", first.id, all.len()),
                    format!(r#"{{"events":[{}]}}"#, all.join(",")),
                )
            }
            [] => return Ok(()),
        };

        let failed = |reason| Failure {
            reason,
            is_too_large: false,
            retry_after: None,
        };
        let response = self
            .endpoint
            .client
            .send(self.endpoint.request(&id, body).map_err(failed)?, REQUEST_TIMEOUT);
        let (head, body) = response.await.map_err(|error| failed(error.text()))?.into_parts();
        let _ = timeout(INITIAL_BACKOFF, Limited::new(body, MAX_RESPONSE_BYTES).collect()).await;
        head.status.is_success().then_some(()).ok_or_else(|| Failure {
            reason: status_error(head.status),
            is_too_large: head.status == StatusCode::PAYLOAD_TOO_LARGE,
            retry_after: retry_after(&head.headers),
        })
    }
}

impl Sender<'_> {
    /// Delivers the next page of events. Returns `false` at the end of the stream.
    async fn send_page(&mut self) -> Result<bool, StorageError> {
        let storage = &self.integrations.storage;
        let stored = &self.webhook.stored;
        let start = self.position;
        let page = self.integrations.read_page(&self.webhook.filter, start).await?;
        if let Some(expired) = page.expired {
            tracing::error!(target: "events", webhook = stored.name, "events expired before webhook delivery");
            storage.integrations().record_loss(stored, storage.now()).await?;
            self.position = expired;
        }
        let mut rest = page.events.as_slice();
        while !rest.is_empty() {
            let Some(sent) = self.send_with_retries(rest).await else {
                return Ok(true);
            };
            (self.position, rest) = (rest[sent - 1].position, &rest[sent..]);
            self.checkpoint_if_due().await;
        }
        self.position = page.end;
        Ok(page.end > start)
    }

    /// Delivers the first batch of `events`, retrying with backoff. Returns the number delivered, or `None` if they
    /// expired in the meantime.
    async fn send_with_retries(&mut self, events: &[SerializedEvent]) -> Option<usize> {
        let webhook = self.webhook;
        let mut delay = INITIAL_BACKOFF;
        loop {
            let count = events.len().min(self.batch_size);
            match webhook.post(&events[..count]).await {
                Ok(()) => {
                    if delay > INITIAL_BACKOFF {
                        tracing::info!(target: "events", webhook = webhook.stored.name, "webhook recovered");
                    }
                    return Some(count);
                }
                Err(failure) if failure.is_too_large && count > 1 => self.batch_size = count / 2,
                Err(Failure {
                    reason, retry_after, ..
                }) => {
                    if delay == INITIAL_BACKOFF {
                        tracing::warn!(target: "events", webhook = webhook.stored.name, error = reason.to_string(), "webhook delivery failed; events remain queued");
                    }
                    self.record_failure(reason).await;
                    sleep(retry_after.unwrap_or_default().clamp(delay, MAX_RETRY_AFTER)).await;
                    delay = MAX_BACKOFF.min(delay * 2);
                    let backlog = self.integrations.storage.events().backlog(self.position).await;
                    if backlog.is_ok_and(|backlog| backlog.last_expired.is_some()) {
                        return None;
                    }
                }
            }
        }
    }

    /// Records a failed delivery. Database errors are ignored here and in `save_checkpoint`, because delivery must
    /// continue and the next call catches up.
    async fn record_failure(&mut self, reason: Text) {
        base::metrics::WEBHOOK_FAILURES.increment();
        self.save_checkpoint().await;
        let storage = &self.integrations.storage;
        let stored = &self.webhook.stored;
        let failure = (storage.now(), self.integrations.encode_failure(reason));
        let _ = storage
            .integrations()
            .add_counts((stored.kind, &stored.name), (0, 1), Some(&failure))
            .await;
    }

    async fn checkpoint_if_due(&mut self) {
        if self.checkpoint.1.elapsed() >= CHECKPOINT_INTERVAL {
            self.save_checkpoint().await;
        }
    }

    async fn save_checkpoint(&mut self) {
        let integrations = self.integrations.storage.integrations();
        if self.position != self.checkpoint.0 && integrations.advance(&self.webhook.stored, self.position).await.is_ok()
        {
            self.checkpoint = (self.position, Instant::now());
        }
    }
}
