//! An XMPP test client over direct TLS. A background task reads the connection, so every element is timestamped on
//! arrival.

use std::{
    collections::{HashMap, HashSet},
    net::SocketAddr,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use protocol::{Element, Jid, ns};
use testkit::{
    client::{Connect, authenticate},
    wire::{Wire, WireEvent},
};
use tests::support::process::DOMAIN;
use tokio::sync::mpsc;

use crate::TIMEOUT;

/// Password of all accounts.
pub(crate) const PASSWORD: &str = "star-crossed";
/// Capacity of the outgoing queue, in writes.
const SEND_QUEUE_CAPACITY: usize = 16;

/// A logged-in user with a bound resource and a history of everything received.
pub(crate) struct TestUser {
    pub(crate) jid: Jid,
    outgoing: mpsc::Sender<String>,
    incoming: mpsc::UnboundedReceiver<Received>,
    history: Vec<Received>,
    /// Set once the stream has closed: the stream error, or a note that there was none.
    close_reason: Option<String>,
}

/// An element that was received, or the end of the stream.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    pub(crate) at: Instant,
    /// `None` marks the end of the stream.
    pub(crate) element: Option<Element>,
    /// Whether an expectation has already consumed this entry.
    is_read: bool,
}

/// A position in a client's history.
#[derive(Clone, Copy)]
pub(crate) struct Mark(usize);

impl Mark {
    /// The start of the history.
    pub(crate) const START: Self = Self(0);
}

impl TestUser {
    /// Logs in and binds a resource, without sending presence.
    pub(crate) async fn log_in(address: SocketAddr, name: &str, resource: &str) -> Result<Self> {
        let full_jid = format!("{name}@{DOMAIN}/{resource}");
        let account = format!("{name}@{DOMAIN}").parse::<Jid>()?;
        let resource = resource.to_owned();
        // The testkit client panics on failure. Running it in a separate task turns the panic into an error.
        let login = tokio::spawn(async move {
            let unbound = Connect::DirectTls(address).log_in(&account, PASSWORD).await?;
            unbound.bind(&resource).await
        });
        let bound = login
            .await
            .map_err(|error| anyhow!("failed to log in as {full_jid}: {error}"))?;
        let client = bound.map_err(|rejection| anyhow!("login as {full_jid} was rejected: {}", rejection.to_xml()))?;
        Ok(Self::from_wire(client.jid, client.wire))
    }

    /// Logs in over a BOSH or WebSocket connection and binds a resource.
    pub(crate) async fn log_in_over_http(
        connecting: impl Future<Output = Wire> + Send + 'static,
        name: &str,
    ) -> Result<Self> {
        let account = format!("{name}@{DOMAIN}").parse::<Jid>()?;
        // The testkit client panics on failure. Running it in a separate task turns the panic into an error.
        let login = tokio::spawn(async move {
            let mut wire = connecting.await;
            wire.open(DOMAIN).await;
            authenticate(wire, &account, PASSWORD).await?.bind("web").await
        });
        let client = login
            .await?
            .map_err(|rejection| anyhow!("login as {name} was rejected: {}", rejection.to_xml()))?;
        Ok(Self::from_wire(client.jid, client.wire))
    }

    /// Wraps a connection that already has a bound resource.
    pub(crate) fn from_wire(jid: Jid, wire: Wire) -> Self {
        let (outgoing, batches) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let (received, incoming) = mpsc::unbounded_channel();
        tokio::spawn(run_client(wire, batches, received));
        Self {
            jid,
            outgoing,
            incoming,
            history: Vec::new(),
            close_reason: None,
        }
    }

    /// Logs in, requests the roster and sends presence.
    pub(crate) async fn go_online(address: SocketAddr, name: &str, resource: &str) -> Result<Self> {
        Self::log_in(address, name, resource).await?.become_available().await
    }

    /// Requests the roster and sends presence.
    pub(crate) async fn become_available(mut self) -> Result<Self> {
        let id = unique();
        self.send(format!(
            "<iq type='get' id='{id}'><query xmlns='jabber:iq:roster'/></iq><presence/>"
        ))
        .await;
        let is_response = |it: &Element| it.name == "iq" && it.get("id") == Some(&id);
        self.expect("the roster", TIMEOUT, is_response).await?;
        let own = self.jid.clone();
        self.expect("self-presence", TIMEOUT, is_available(&own)).await?;
        Ok(self)
    }

    /// Sends raw XML.
    pub(crate) async fn send(&mut self, xml: impl Into<String>) {
        // A closed stream is reported by the next read.
        let _ = self.outgoing.send(xml.into()).await;
    }

    /// Returns the first matching unread element, waiting for one if necessary, and marks it as read.
    pub(crate) async fn expect(
        &mut self,
        what: &str,
        time_limit: Duration,
        matches: impl Fn(&Element) -> bool,
    ) -> Result<Received> {
        let is_match = |received: &Received| !received.is_read && received.element.as_ref().is_some_and(&matches);
        let deadline = tokio::time::Instant::now() + time_limit;
        let mut index = self.history.iter().position(is_match);
        while index.is_none() {
            if let Some(end) = &self.close_reason {
                bail!("{} expected {what}, but the stream ended: {end}", self.jid);
            }
            let Ok(received) = tokio::time::timeout_at(deadline, self.incoming.recv()).await else {
                bail!(
                    "{} did not receive {what} within {time_limit:?}; {}",
                    self.jid,
                    self.describe_unread()
                );
            };
            let received = received.context("client task exited without reporting the end of the stream")?;
            let matched = is_match(&received);
            self.record(received);
            index = matched.then(|| self.history.len() - 1);
        }
        let received = &mut self.history[index.expect("the loop exits only on a match")];
        received.is_read = true;
        Ok(received.clone())
    }

    /// Waits for unavailable presence from each session in `lost` and returns the latest arrival time.
    async fn expect_all_unavailable(&mut self, lost: &[Jid]) -> Result<Option<Instant>> {
        let mut missing: HashSet<_> = lost.iter().map(Jid::to_string).collect();
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let mut next = 0;
        let mut last = None;
        while !missing.is_empty() {
            if next == self.history.len() {
                ensure!(
                    self.close_reason.is_none(),
                    "{} was disconnected: {:?}",
                    self.jid,
                    self.close_reason
                );
                let Ok(Some(received)) = tokio::time::timeout_at(deadline, self.incoming.recv()).await else {
                    bail!(
                        "{} did not receive unavailable presence from {missing:?}; {}",
                        self.jid,
                        self.describe_unread()
                    );
                };
                self.record(received);
            }
            let received = &mut self.history[next];
            next += 1;
            let sender = received.element.as_ref().and_then(unavailable_sender);
            if !received.is_read && sender.is_some_and(|from| missing.remove(from)) {
                received.is_read = true;
                last = last.max(Some(received.at));
            }
        }
        Ok(last)
    }

    /// Waits until the most recent presence from `other` shows it as available.
    pub(crate) async fn wait_until_available(&mut self, other: &Jid) -> Result<()> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let is_from_other = |it: &Element| is_available(other)(it) || is_unavailable(other)(it);
            let last = self.since(Mark::START).filter(|it| is_from_other(it)).last();
            if last.is_some_and(is_available(other)) {
                return Ok(());
            }
            ensure!(
                self.close_reason.is_none(),
                "{} was disconnected: {:?}",
                self.jid,
                self.close_reason
            );
            let Ok(Some(received)) = tokio::time::timeout_at(deadline, self.incoming.recv()).await else {
                bail!(
                    "{} did not receive available presence from {other}; {}",
                    self.jid,
                    self.describe_unread()
                );
            };
            self.record(received);
        }
    }

    /// Waits for the stream to close and returns the reason.
    pub(crate) async fn expect_end(&mut self, time_limit: Duration) -> Result<String> {
        let deadline = tokio::time::Instant::now() + time_limit;
        loop {
            if let Some(end) = &self.close_reason {
                return Ok(end.clone());
            }
            let Ok(Some(received)) = tokio::time::timeout_at(deadline, self.incoming.recv()).await else {
                bail!("{} is still connected after {time_limit:?}", self.jid);
            };
            self.record(received);
        }
    }

    /// Pings the server and waits for the response, which also flushes everything the server sent earlier.
    pub(crate) async fn expect_connected(&mut self) -> Result<()> {
        let id = unique();
        self.send(format!(
            "<iq type='get' id='{id}' to='{DOMAIN}'><ping xmlns='urn:xmpp:ping'/></iq>"
        ))
        .await;
        let is_response = |it: &Element| it.name == "iq" && it.get("id") == Some(&id);
        self.expect("the ping response", TIMEOUT, is_response).await?;
        Ok(())
    }

    /// Moves pending elements into the history and returns whether the stream has closed.
    pub(crate) fn has_ended(&mut self) -> bool {
        while let Ok(received) = self.incoming.try_recv() {
            self.record(received);
        }
        self.close_reason.is_some()
    }

    /// Sends a message to `other`, waits for its delivery and returns the latency. All earlier messages from this
    /// user's node will have arrived by then.
    pub(crate) async fn send_message_to(&mut self, other: &mut Self) -> Result<Duration> {
        let body = unique();
        let start_time = Instant::now();
        self.send(chat(&other.jid, &body)).await;
        let received = other
            .expect(&format!("a message from {}", self.jid), TIMEOUT, |it| {
                self::body(it).as_deref() == Some(&body)
            })
            .await?;
        Ok(received.at.saturating_duration_since(start_time))
    }

    /// Marks everything received so far as read.
    pub(crate) fn mark_all_read(&mut self) {
        self.has_ended();
        for received in &mut self.history {
            received.is_read = true;
        }
    }

    /// Returns a mark at the current end of the history.
    pub(crate) fn mark(&mut self) -> Mark {
        self.has_ended();
        Mark(self.history.len())
    }

    /// Returns all elements received since `mark`, whether read or not.
    pub(crate) fn since(&mut self, mark: Mark) -> impl Iterator<Item = &Element> {
        self.has_ended();
        self.history[mark.0..]
            .iter()
            .filter_map(|received| received.element.as_ref())
    }

    /// Blocks an account (XEP-0191).
    pub(crate) async fn block(&mut self, name: &str) -> Result<()> {
        let id = unique();
        self.send(format!(
            "<iq type='set' id='{id}'><block xmlns='urn:xmpp:blocking'><item jid='{name}@{DOMAIN}'/></block></iq>"
        ))
        .await;
        let response = self
            .expect("the block response", TIMEOUT, |it| it.get("id") == Some(&id))
            .await?;
        let kind = response.element.as_ref().and_then(|it| it.get("type"));
        ensure!(kind == Some("result"), "{} failed to block {name}", self.jid);
        Ok(())
    }

    /// Requests the first page of an account's or a room's archive (XEP-0313) and waits for the query to succeed.
    pub(crate) async fn query_archive(&mut self, archive: &Jid) -> Result<()> {
        let id = unique();
        self.send(format!(
            "<iq type='set' id='{id}' to='{archive}'><query xmlns='{}'/></iq>",
            ns::MAM
        ))
        .await;
        let is_result = |it: &Element| it.get("id") == Some(&id) && it.get("type") == Some("result");
        self.expect("an archive page", TIMEOUT, is_result).await.map(drop)
    }

    /// Sends a message to a user who has blocked this one and waits for the bounce.
    pub(crate) async fn expect_bounce_from(&mut self, other: &Self) -> Result<()> {
        self.send(chat(&other.jid, &unique())).await;
        let from = other.jid.to_string();
        let is_bounce = |it: &Element| it.get("type") == Some("error") && it.get("from") == Some(&from);
        self.expect("a bounce", TIMEOUT, is_bounce).await?;
        Ok(())
    }

    /// Counts the unavailable presences received from a session since `mark`.
    pub(crate) fn count_unavailable(&mut self, mark: Mark, from: &Jid) -> usize {
        self.since(mark).filter(|it| is_unavailable(from)(it)).count()
    }

    /// Asserts that, since `mark`, each session in `lost` went unavailable exactly once and no other session in `all`
    /// did.
    pub(crate) fn expect_lost_once(&mut self, mark: Mark, lost: &[Jid], all: &[Jid]) -> Result<()> {
        let lost: HashSet<_> = lost.iter().collect();
        let mut counts = HashMap::<_, usize>::new();
        for from in self.since(mark).filter_map(unavailable_sender) {
            *counts.entry(from.to_owned()).or_default() += 1;
        }
        for jid in all {
            let times = counts.get(&jid.to_string()).copied().unwrap_or_default();
            let expected = usize::from(lost.contains(jid));
            ensure!(
                times == expected,
                "{} received {times} unavailable presences from {jid}, expected {expected}",
                self.jid
            );
        }
        Ok(())
    }

    /// Closes the stream and waits for the server to close its side.
    pub(crate) async fn log_out(mut self) -> Result<()> {
        self.send("</stream:stream>").await;
        self.expect_end(TIMEOUT).await?;
        Ok(())
    }

    fn record(&mut self, received: Received) {
        match &received.element {
            Some(element) if element.is("error", ns::STREAM) => self.close_reason = Some(element.to_xml()),
            Some(_) => {}
            None => {
                _ = self
                    .close_reason
                    .get_or_insert_with(|| "without a stream error".to_owned());
            }
        }
        self.history.push(received);
    }

    fn describe_unread(&self) -> String {
        let unread = self.history.iter().rev().filter(|received| !received.is_read);
        let elements: Vec<_> = unread
            .filter_map(|received| received.element.as_ref())
            .take(10)
            .collect();
        let lines: Vec<_> = elements.iter().rev().map(|element| element.to_xml()).collect();
        format!("unread elements:\n{}", lines.join("\n"))
    }
}

/// Drives the connection: writes queued XML, forwards received elements and responds to ack requests (XEP-0198). Exits
/// when the stream closes or the client is dropped.
async fn run_client(mut wire: Wire, mut batches: mpsc::Receiver<String>, received: mpsc::UnboundedSender<Received>) {
    let mut count = 0_u32;
    loop {
        let event = tokio::select! {
            event = wire.read() => event,
            batch = batches.recv() => match batch {
                Some(batch) => {
                    wire.send(batch).await;
                    continue;
                }
                None => return,
            },
        };
        let element = match event {
            WireEvent::Element(element) => Some(element),
            WireEvent::Close | WireEvent::Disconnected => None,
            WireEvent::Open(_) | WireEvent::ErrorWithoutId => continue,
        };
        match &element {
            Some(it) if it.is("enabled", ns::STREAM_MANAGEMENT) => count = 0,
            Some(it) if it.is("r", ns::STREAM_MANAGEMENT) => {
                wire.send(format!("<a xmlns='{}' h='{count}'/>", ns::STREAM_MANAGEMENT))
                    .await;
            }
            Some(it) if ["message", "presence", "iq"].contains(&it.name.as_ref()) => count += 1,
            _ => {}
        }
        let is_closed = element.is_none();
        let entry = Received {
            at: Instant::now(),
            element,
            is_read: false,
        };
        if received.send(entry).is_err() || is_closed {
            return;
        }
    }
}

/// Builds a one-to-one chat message.
pub(crate) fn chat(to: &Jid, body: &str) -> String {
    format!("<message to='{to}' type='chat'><body>{body}</body></message>")
}

/// Builds a message to all occupants of a room.
pub(crate) fn groupchat(room: &Jid, body: &str) -> String {
    format!("<message to='{room}' type='groupchat'><body>{body}</body></message>")
}

/// Returns the body of a message, or `None` for bounces and other stanzas.
pub(crate) fn body(stanza: &Element) -> Option<String> {
    if stanza.name != "message" || stanza.get("type") == Some("error") {
        return None;
    }
    stanza.find("body", ns::CLIENT).map(Element::own_text)
}

/// Matches available presence from `jid`.
pub(crate) fn is_available(jid: &Jid) -> impl Fn(&Element) -> bool {
    let from = jid.to_string();
    move |it| it.name == "presence" && it.get("type").is_none() && it.get("from") == Some(&from)
}

/// Matches unavailable presence from `jid`.
pub(crate) fn is_unavailable(jid: &Jid) -> impl Fn(&Element) -> bool {
    let from = jid.to_string();
    move |it| it.name == "presence" && it.get("type") == Some("unavailable") && it.get("from") == Some(&from)
}

/// Returns the sender if `stanza` is unavailable presence.
fn unavailable_sender(stanza: &Element) -> Option<&str> {
    let is_leaving = stanza.name == "presence" && stanza.get("type") == Some("unavailable");
    is_leaving.then(|| stanza.get("from")).flatten()
}

/// Creates mutual presence subscriptions between all the given users, logging them in to one node temporarily.
pub(crate) async fn make_contacts(address: SocketAddr, names: &[&str]) -> Result<()> {
    let mut users = Vec::new();
    for name in names {
        users.push(TestUser::go_online(address, name, "early").await?);
    }
    for requester in 0..users.len() {
        for contact in (0..users.len()).filter(|contact| *contact != requester) {
            let from = users[requester].jid.to_bare();
            let to = users[contact].jid.to_bare();
            let request = format!("<presence to='{to}' type='subscribe'/>");
            users[requester].send(request).await;
            users[contact]
                .expect("the subscription request", TIMEOUT, is_presence("subscribe", &from))
                .await?;
            let response = format!("<presence to='{from}' type='subscribed'/>");
            users[contact].send(response).await;
            users[requester]
                .expect("the subscription approval", TIMEOUT, is_presence("subscribed", &to))
                .await?;
        }
    }
    for user in users {
        user.log_out().await?;
    }
    Ok(())
}

fn is_presence(kind: &'static str, from: &Jid) -> impl Fn(&Element) -> bool {
    let from = from.to_string();
    move |it| it.name == "presence" && it.get("type") == Some(kind) && it.get("from") == Some(&from)
}

/// Sends a message from every user to every other and returns the highest latency.
pub(crate) async fn all_exchange_messages(users: &mut [TestUser]) -> Result<Duration> {
    let mut max_latency = Duration::ZERO;
    for sender in 0..users.len() {
        for recipient in (0..users.len()).filter(|it| *it != sender) {
            let [one, other] = users
                .get_disjoint_mut([sender, recipient])
                .context("indices must be distinct")?;
            max_latency = max_latency.max(one.send_message_to(other).await?);
        }
    }
    Ok(max_latency)
}

/// Waits until every user has received available presence from each of `others`, excluding their own session.
pub(crate) async fn all_see_available(users: &mut [TestUser], others: &[Jid]) -> Result<()> {
    for user in users {
        let own = user.jid.clone();
        for other in others.iter().filter(|other| **other != own) {
            user.wait_until_available(other).await?;
        }
    }
    Ok(())
}

/// Waits until every user has received unavailable presence from each of `lost`. Returns the time from `since` to the
/// last arrival.
pub(crate) async fn wait_until_all_unavailable(
    users: &mut [TestUser],
    lost: &[Jid],
    since: Instant,
) -> Result<Duration> {
    let mut max_latency = Duration::ZERO;
    for user in users {
        let last = user.expect_all_unavailable(lost).await?;
        max_latency = max_latency.max(last.unwrap_or(since).saturating_duration_since(since));
    }
    Ok(max_latency)
}

/// Asserts that every user is still connected and, since their mark, has seen only the `lost` sessions go unavailable,
/// once each.
pub(crate) async fn expect_only_lost(users: &mut [TestUser], marks: &[Mark], lost: &[Jid], all: &[Jid]) -> Result<()> {
    for (user, mark) in users.iter_mut().zip(marks) {
        user.expect_connected().await?;
        user.expect_lost_once(*mark, lost, all)?;
    }
    Ok(())
}

/// Returns a string that is unique within this process.
pub(crate) fn unique() -> String {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    format!("u{}", COUNTER.fetch_add(1, Ordering::Relaxed))
}
