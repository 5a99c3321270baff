//! Live page updates over server-sent events (SSE). An event's name identifies a page element, and its data is the new
//! HTML for that element.

use std::{sync::Arc, time::Duration};

use askama::Template;
use axum::{
    http::StatusCode,
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
};
use futures_util::stream;
use logins::Logins;
use ops::cluster::ClusterSummary;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};

use crate::{
    error_page::PlainError,
    frame::Banner,
    language::{Locale, t},
    page_request::PageRequest,
};

/// How long the browser waits before reconnecting.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often to send an SSE comment so that proxies do not close an idle connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How often to verify that the user is still logged in.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The source of a page's updates.
pub(crate) trait Source: Send + Sync + 'static {
    /// Waits until something may have changed. Returns `false` once the source is exhausted.
    fn changed(&mut self) -> impl Future<Output = bool> + Send;

    /// Reads the current state and queues any changes in `updates`.
    fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) -> impl Future<Output = ()> + Send;
}

/// Queue of pending events, with the oldest at the end.
#[derive(Default)]
pub(crate) struct SseUpdates(Vec<Event>);

impl SseUpdates {
    /// Replaces an element's contents, unless they are identical to what was last sent.
    pub(crate) fn replace(&mut self, element: &'static str, page: &impl Template, last_sent: &mut String) {
        let Ok(html) = page.render() else { return };
        // SSE treats a carriage return as a line terminator.
        let html = html.replace('\r', " ");
        if html != *last_sent {
            last_sent.clone_from(&html);
            self.0.insert(0, Event::default().event(element).data(html));
        }
    }

    /// Appends to an element's contents.
    pub(crate) fn append(&mut self, element: &'static str, page: &impl Template) {
        if let Ok(html) = page.render() {
            self.0
                .insert(0, Event::default().event(element).data(html.replace('\r', " ")));
        }
    }
}

struct EventStream<S> {
    request: PageRequest,
    source: S,
    login_checked_at: Instant,
    has_started: bool,
    updates: SseUpdates,
    summaries: watch::Receiver<Option<ClusterSummary>>,
    /// The banner as last sent.
    banner: String,
    _permit: OwnedSemaphorePermit,
}

/// The reason the stream woke up.
enum Wakeup {
    /// The stream should close.
    End,
    Source,
    Banner,
}

#[derive(Template)]
#[template(path = "banner.html")]
struct BannerPage<'a> {
    banner: &'a Banner,
}

/// Streams updates from `source` and the banner until the node stops, the login ends or the source is exhausted.
pub(crate) fn stream(request: PageRequest, source: impl Source) -> Response {
    let limit = Arc::clone(&request.console.live_streams);
    open_stream(request, source, &limit)
}

/// Like [`stream()`], for pages that update only their cluster status banner. Most pages are of this kind, so their
/// streams have a separate limit.
pub(crate) fn stream_banner(request: PageRequest, source: impl Source) -> Response {
    let limit = Arc::clone(&request.console.banner_streams);
    open_stream(request, source, &limit)
}

fn open_stream(request: PageRequest, source: impl Source, limit: &Arc<Semaphore>) -> Response {
    let Ok(permit) = Arc::clone(limit).try_acquire_owned() else {
        return PlainError(
            StatusCode::SERVICE_UNAVAILABLE,
            t("Too many pages are already receiving live updates. Reload this page to see changes."),
        )
        .into_response();
    };

    let stream = EventStream {
        summaries: request.services().clustering.watch_summary(),
        banner: String::new(),
        request,
        source,
        login_checked_at: Instant::now(),
        has_started: false,
        updates: SseUpdates(vec![Event::default().retry(RETRY_DELAY)]),
        _permit: permit,
    };
    let locale = Locale::current();
    let events = stream::unfold(stream, move |mut stream| {
        locale.clone().scope(async move {
            let event = stream.next().await?;
            Some((Ok::<_, !>(event), stream))
        })
    });
    Sse::new(events)
        .keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL))
        .into_response()
}

impl<S: Source> EventStream<S> {
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.updates.0.pop() {
                return Some(event);
            }
            let wakeup = if self.has_started {
                self.wait().await
            } else {
                Wakeup::Source
            };
            match wakeup {
                Wakeup::End => return None,
                Wakeup::Source => {
                    self.has_started = true;
                    self.source.update(&self.request, &mut self.updates).await;
                }
                Wakeup::Banner => {}
            }
            self.update_banner();
        }
    }

    fn update_banner(&mut self) {
        let summary = self.summaries.borrow_and_update().clone();
        if let Some(summary) = summary {
            let banner = Banner::from_summary(&summary);
            self.updates
                .replace("banner", &BannerPage { banner: &banner }, &mut self.banner);
        }
    }

    /// Waits for a change or for shutdown, periodically revalidating the login.
    async fn wait(&mut self) -> Wakeup {
        loop {
            let check = tokio::time::sleep_until(self.login_checked_at + LOGIN_CHECK_INTERVAL);
            tokio::select! {
                biased;
                () = self.request.console.stop.cancelled() => return Wakeup::End,
                () = check => {}
                Ok(()) = self.summaries.changed() => return Wakeup::Banner,
                continues = self.source.changed() => return if continues { Wakeup::Source } else { Wakeup::End },
            }
            if !self.is_logged_in().await {
                return Wakeup::End;
            }
            self.login_checked_at = Instant::now();
        }
    }

    async fn is_logged_in(&self) -> bool {
        let actor = self.request.actor();
        let token = &self.request.user.token;
        let Some(address) = actor.address() else { return false };
        let found = self
            .request
            .services()
            .subsystem::<Logins>()
            .find(token, address, false)
            .await;
        // A database outage should not log the user out.
        found.map_or(true, |found| found.is_some_and(|login| login.actor == *actor))
    }
}
