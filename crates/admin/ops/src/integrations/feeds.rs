//! Reading events from a feed, by long polling or as server-sent events (SSE).
//!
//! A feed is a named, filtered view of the server's event stream. The server stores one cursor per feed, so a client
//! that reconnects resumes after the last event it acknowledged.

use std::{fmt::Write as _, time::Duration};

use base::limits::Permit;
use futures_util::{StreamExt, stream};
use integrations::Subscription;
use serde_json::Value;
use storage::{
    Integration, IntegrationKind,
    events::{Event, Filter},
};
use tokio::time::Instant;

use super::{Scope, change};
use crate::{Role, operation::prelude::*};

/// Maximum long-poll duration, which must stay below the 20-second request timeout.
const WAIT_MAX_SECS: u32 = 15;
/// An idle stream sends a keepalive at this interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Streamed events count as delivered if the stream is still open this long after they were sent.
const ACK_DELAY: Duration = Duration::from_secs(10);

/// Read the next events from a feed.
///
/// Requires a token with the scope `events:NAME`. Returns status 410 if events expired before they were read.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReadFeed {
    /// Name of the feed.
    pub name: String,
    /// Last cursor that the client has processed. The server saves it as the default for later requests.
    #[arg(long)]
    pub after: Option<String>,
    /// Seconds to wait for new events, up to 15. Default: 0.
    #[arg(long)]
    pub wait: Option<u32>,
}

/// A batch of events from a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FeedPage {
    /// Events, in order. May be empty.
    #[schema(value_type = Vec<Event>)]
    pub events: Vec<Value>,
    /// Cursor to pass as `after` in the next request.
    pub cursor: String,
}

impl Operation for ReadFeed {
    const NAME: &str = "feed.read";
    const ROUTE: Route = Route::get("/feeds/{name}/events");
    const PERMISSION: Permission = Permission::Scope;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::RevealsMetadata];
    type Output = FeedPage;

    async fn has_effect(&self, cx: Call<'_>, _: Effect) -> Result<bool, OpsError> {
        is_owner_managed_feed(cx, &self.name).await
    }

    async fn run(self, cx: Call<'_>) -> Result<FeedPage, OpsError> {
        let reader = Reader::open(cx, &self.name, self.after.as_deref()).await?;
        let wait = Duration::from_secs(self.wait.unwrap_or_default().min(WAIT_MAX_SECS).into());
        let page = cx.integrations.read(&reader.filter, reader.position, wait).await?;
        if let Some(expired) = page.expired {
            return Err(OpsError::EventsExpired(expired));
        }
        if !cx.is_still_valid(cx.actor, reader.token_created_at).await? {
            return Err(cx.actor.permission_denied(Text::untranslated(self.name)));
        }
        Ok(FeedPage {
            events: page
                .events
                .iter()
                .filter_map(|event| serde_json::from_str(&event.json).ok())
                .collect(),
            cursor: page.end.to_string(),
        })
    }
}

impl Command for ReadFeed {
    fn print(&self, page: &FeedPage) -> Printout {
        let lines: Printout = page.events.iter().map(Value::to_string).collect();
        lines.with_note(Some(format!("continue with --after {}", page.cursor)))
    }
}

/// Stream a feed's events in real time as server-sent events.
///
/// Each `data` field is a JSON Event, and each `id` is a cursor. Permissions and errors are the same as for polling.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StreamFeed {
    /// Name of the feed.
    pub name: String,
    /// Last cursor that the client has processed. Defaults to the cursor saved on the server.
    pub after: Option<String>,
}

impl Operation for StreamFeed {
    const NAME: &str = "feed.stream";
    const ROUTE: Route = Route::get("/feeds/{name}/stream").header("Last-Event-ID", "after");
    const PERMISSION: Permission = Permission::Scope;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::RevealsMetadata];
    type Output = Download;

    async fn has_effect(&self, cx: Call<'_>, _: Effect) -> Result<bool, OpsError> {
        is_owner_managed_feed(cx, &self.name).await
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let reader = Reader::open(cx, &self.name, self.after.as_deref()).await?;
        if let Some(expired) = cx.storage.events().backlog(reader.position).await?.last_expired {
            return Err(OpsError::EventsExpired(expired));
        }

        let first = format!("retry: 1000\nid: {}\n\n", reader.position);
        let stream = Box::new(EventStream {
            services: Services::clone(&cx),
            actor: cx.actor.clone(),
            unacked: (reader.position, Instant::now()),
            reader,
        });
        // On error, just end the stream. The client will reconnect and receive the error then.
        let rest = stream::unfold(stream, |mut stream| async {
            Some((stream.next().await.ok()??, stream))
        });
        Ok(stream::iter([first])
            .chain(rest)
            .map(|text| Ok(text.into_bytes()))
            .boxed())
    }
}

/// Returns whether the feed is visible to the actor and was set up by an owner. Only such feeds carry message events.
async fn is_owner_managed_feed(cx: Call<'_>, name: &str) -> Result<bool, OpsError> {
    let feed = cx.storage.integrations().get(IntegrationKind::Feed, name).await?;
    Ok(feed.is_some_and(|feed| feed.is_set_by_owner && change::is_visible(cx.actor.role(), &feed)))
}

/// An API client's read position in a feed.
struct Reader {
    feed: Integration,
    filter: Filter,
    position: i64,
    /// Creation time of the reader's API token. Used to detect that the token was revoked and another was created under
    /// the same name.
    token_created_at: Option<Timestamp>,
    /// Counts toward the feed's limit on concurrent readers.
    _permit: Permit<String>,
}

impl Reader {
    /// Authorizes the reader and acknowledges all events up to `after`.
    async fn open(cx: Call<'_>, name: &str, after: Option<&str>) -> Result<Self, OpsError> {
        let no_scope = || OpsError::MissingScope(Scope::Events(name.to_owned()).to_string());
        let (role, has_scope) = match cx.actor.role() {
            Role::Scoped { base_role, scopes } if scopes.contains(&Scope::Events(name.to_owned())) => {
                (&**base_role, true)
            }
            Role::Scoped { .. } => return Err(no_scope()),
            role => (role, matches!(cx.actor, Actor::Local { .. })),
        };
        let feed = cx.storage.integrations().get(IntegrationKind::Feed, name).await?;
        let missing = || OpsError::IntegrationNotFound(name.to_owned());
        let feed = feed.filter(|feed| change::is_visible(role, feed)).ok_or_else(missing)?;
        let settings: Subscription = serde_json::from_str(&feed.settings).map_err(|_| missing())?;
        // Without the scope, an administrator may read only feeds that they manage and that omit message bodies.
        if !has_scope && (settings.include_bodies || !change::may_change(role, &feed)) {
            return Err(no_scope());
        }
        let _permit = cx.integrations.admit_reader(name).ok_or(OpsError::RateLimited)?;

        let mut position = feed.position;
        if let Some(after) = after.filter(|after| !after.is_empty()) {
            // If the database was restored from a backup, a genuine cursor can point past the last stored event.
            // Cursors are Unix times in microseconds, so reject only those that are also more than an hour in the
            // future.
            let last = cx.storage.events().last_position().await?;
            let max_cursor = last.max(storage::later(cx.now(), HOUR).as_microsecond());
            let cursor = after.parse().ok().filter(|cursor| *cursor <= max_cursor);
            position = feed.start_position.max(cursor.ok_or_else(|| OpsError::MalformedField {
                field: "after",
                reason: text!("Invalid cursor. Use the cursor from an event or a page, or omit it."),
            })?);
            if position.min(last) > feed.position {
                cx.storage.integrations().advance(&feed, position.min(last)).await?;
            }
        }

        let token = match cx.actor {
            Actor::Token { name, .. } => cx.storage.api_tokens().by_name(name).await?,
            Actor::Local { .. } | Actor::Account { .. } => None,
        };
        let filter = settings.filter(&feed);
        Ok(Self {
            feed,
            filter,
            position,
            token_created_at: token.map(|token| token.created_at),
            _permit,
        })
    }
}

/// State of an open SSE response.
struct EventStream {
    services: Services,
    actor: Actor,
    reader: Reader,
    /// A position that has been sent but not yet acknowledged, and when it was recorded.
    unacked: (i64, Instant),
}

impl EventStream {
    /// Returns the next chunk of the response, or `None` to end the stream.
    async fn next(&mut self) -> Result<Option<String>, OpsError> {
        let integrations = &self.services.integrations;
        let reader = &self.reader;
        let page = integrations
            .read(&reader.filter, reader.position, KEEPALIVE_INTERVAL)
            .await?;
        if page.expired.is_some() || integrations.is_stopping() || !self.revalidate().await? {
            return Ok(None);
        }
        let mut text = String::new();
        for event in &page.events {
            let _ = write!(text, "id: {}\ndata: {}\n\n", event.position, event.json);
        }
        self.reader.position = page.end;
        Ok(Some(if text.is_empty() {
            format!("id: {}\n\n", page.end)
        } else {
            text
        }))
    }

    /// Acknowledges events sent at least `ACK_DELAY` ago, and returns whether the feed and the token are unchanged.
    async fn revalidate(&mut self) -> Result<bool, OpsError> {
        let stored = self.services.storage.integrations();
        let feed = &self.reader.feed;
        if self.unacked.1.elapsed() >= ACK_DELAY {
            let (position, _) = std::mem::replace(&mut self.unacked, (self.reader.position, Instant::now()));
            stored.advance(feed, position).await?;
        }
        let is_same = stored
            .get(feed.kind, &feed.name)
            .await?
            .is_some_and(|current| current.version == feed.version);
        Ok(is_same
            && self
                .services
                .is_still_valid(&self.actor, self.reader.token_created_at)
                .await?)
    }
}
