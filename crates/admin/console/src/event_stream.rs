//! Live updates of pages with server-sent events. Each event has the new contents of one element; its name says which.

use std::{convert::Infallible, sync::Arc, time::Duration};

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

/// Time after which a browser reconnects.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval of comments that keep proxies from closing an idle connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Interval of checks whether the user is still logged in.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The source of a page's updates.
pub(crate) trait Source: Send + Sync + 'static {
    /// Waits until something may have changed; `false` if there will be no more changes.
    fn changed(&mut self) -> impl Future<Output = bool> + Send;

    /// Reads the current state, and adds what has changed to `updates`.
    fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) -> impl Future<Output = ()> + Send;
}

/// Events to be sent.
#[derive(Default)]
pub(crate) struct SseUpdates(Vec<Event>);

impl SseUpdates {
    /// Replaces the contents of an element, if they differ from `before`.
    pub(crate) fn put(&mut self, element: &'static str, page: &impl Template, before: &mut String) {
        let Ok(html) = page.render() else { return };
        // A carriage return would end a line of the event stream.
        let html = html.replace('\r', " ");
        if html != *before {
            before.clone_from(&html);
            self.0.insert(0, Event::default().event(element).data(html));
        }
    }

    /// Appends to an element.
    pub(crate) fn add(&mut self, element: &'static str, page: &impl Template) {
        if let Ok(html) = page.render() {
            self.0
                .insert(0, Event::default().event(element).data(html.replace('\r', " ")));
        }
    }
}

struct EventStream<S> {
    request: PageRequest,
    source: S,
    checked_at: Instant,
    has_started: bool,
    updates: SseUpdates,
    summaries: watch::Receiver<Option<ClusterSummary>>,
    /// The banner as last sent.
    banner: String,
    _permit: OwnedSemaphorePermit,
}

/// Reason for sending an update.
enum Wakeup {
    /// The stream ends.
    End,
    Source,
    Banner,
}

#[derive(Template)]
#[template(path = "banner.html")]
struct BannerPage<'a> {
    banner: &'a Banner,
}

/// Sends the updates of a source, and those of the banner. Ends when the server stops, the user is logged out, or the
/// source ends.
pub(crate) fn stream(request: PageRequest, source: impl Source) -> Response {
    let limit = Arc::clone(&request.console.live);
    open_stream(request, source, &limit)
}

/// Like [`stream()`], for pages on which only the banner changes. They have a limit of their own, because there are many
/// of them.
pub(crate) fn stream_banner(request: PageRequest, source: impl Source) -> Response {
    let limit = Arc::clone(&request.console.banners);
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
        checked_at: Instant::now(),
        has_started: false,
        updates: SseUpdates(vec![Event::default().retry(RETRY_DELAY)]),
        _permit: permit,
    };
    let locale = Locale::current();
    let events = stream::unfold(stream, move |mut stream| {
        locale.clone().scope(async move {
            let event = stream.next().await?;
            Some((Ok::<_, Infallible>(event), stream))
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
            let banner = Banner::of(&summary);
            self.updates
                .put("banner", &BannerPage { banner: &banner }, &mut self.banner);
        }
    }

    /// Waits for the next reason to send an update.
    async fn wait(&mut self) -> Wakeup {
        loop {
            let check = tokio::time::sleep_until(self.checked_at + LOGIN_CHECK_INTERVAL);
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
            self.checked_at = Instant::now();
        }
    }

    async fn is_logged_in(&self) -> bool {
        let (actor, token) = (self.request.actor(), &self.request.user.token);
        let Some(address) = actor.address() else { return false };
        let found = self
            .request
            .services()
            .subsystem::<Logins>()
            .find(token, address, false)
            .await;
        // If the database does not answer, the user stays logged in.
        found.map_or(true, |found| found.is_some_and(|login| login.actor == *actor))
    }
}
