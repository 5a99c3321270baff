//! Load-generating clients. Senders track which messages the server acked, and recipients track which ones arrived.

use std::{
    collections::{BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, ensure};
use protocol::{Element, ns};
use testkit::{
    client::Connect,
    wire::{Wire, WireEvent},
};
use tests::support::{process::DOMAIN, random::Random};
use tokio::sync::Semaphore;

use crate::{PASSWORD, Progress};

const CONCURRENT_LOGINS: usize = 16;
/// Maximum number of unacknowledged messages per sender.
const WINDOW: usize = 16;
/// Maximum number of elements that a stalling recipient reads before it stops.
const MAX_READ: usize = 20;
/// How long a recipient waits before concluding that no more messages are coming.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn sender(number: usize) -> String {
    format!("sender{number}")
}

pub(crate) fn recipient(number: usize) -> String {
    format!("recipient{number}")
}

/// Runs `work` for each item, with limited concurrency. Returns the results in the same order.
pub(crate) async fn map_concurrently<T, R, F>(items: Vec<T>, work: impl Fn(T) -> F) -> Result<Vec<R>>
where
    F: Future<Output = Result<R>> + Send + 'static,
    R: Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONCURRENT_LOGINS));
    let tasks: Vec<_> = items
        .into_iter()
        .map(|item| {
            let permits = permits.clone();
            let work = work(item);
            tokio::spawn(async move {
                let _permit = permits.acquire_owned().await?;
                work.await
            })
        })
        .collect();
    let mut results = Vec::with_capacity(tasks.len());
    for task in tasks {
        results.push(task.await??);
    }
    Ok(results)
}

/// A bound stream with stream management.
pub(crate) struct Stream {
    wire: Wire,
    /// Number of stanzas received.
    received: u32,
    /// Number of stanzas acknowledged.
    acknowledged: u32,
}

/// Logs in and enables stream management.
pub(crate) async fn log_in(address: SocketAddr, name: &str) -> Stream {
    let account = format!("{name}@{DOMAIN}").parse().expect("JID should be valid");
    let login = Connect::DirectTls(address).log_in(&account, PASSWORD).await;
    let bound = login.expect("login should succeed").bind("load").await;
    let mut client = bound.expect("bind should succeed");
    client.send("<enable xmlns='urn:xmpp:sm:3'/>").await;
    client.receive(|it| it.is("enabled", ns::STREAM_MANAGEMENT)).await;
    Stream {
        wire: client.wire,
        received: 0,
        acknowledged: 0,
    }
}

impl Stream {
    /// Returns the next element, or `None` once the stream has ended.
    async fn next(&mut self) -> Option<Element> {
        match self.wire.next().await {
            WireEvent::Element(element) => {
                let is_stanza = matches!(element.name.as_str(), "message" | "presence" | "iq");
                self.received += u32::from(is_stanza);
                Some(element)
            }
            _ => None,
        }
    }

    /// Acknowledges all received stanzas except the last `except` ones.
    async fn acknowledge(&mut self, except: u32) {
        let h = self.received - except;
        self.acknowledged = h;
        self.wire.send(format!("<a xmlns='urn:xmpp:sm:3' h='{h}'/>")).await;
    }
}

/// A client that sends numbered messages to the recipient with the same number.
pub(crate) struct Sender {
    pub(crate) number: usize,
    /// Number of messages sent, across all server restarts.
    pub(crate) sent: u32,
    /// Messages that the server has acknowledged.
    pub(crate) acknowledged: BTreeSet<u32>,
}

impl Sender {
    pub(crate) fn new(number: usize) -> Self {
        Self {
            number,
            sent: 0,
            acknowledged: BTreeSet::new(),
        }
    }

    /// Sends messages as fast as they are acked, until the server is killed.
    pub(crate) async fn send_until_killed(
        mut self,
        mut stream: Stream,
        progress: Arc<Progress>,
        mut random: Random,
    ) -> Self {
        let mut unacknowledged = VecDeque::new();
        let mut last = 0u32;
        loop {
            if unacknowledged.len() < WINDOW / 2 {
                let batch = 1 + random.below(WINDOW - unacknowledged.len());
                stream.wire.send(self.batch(batch, &mut unacknowledged)).await;
            }
            let Some(element) = stream.next().await else {
                return self;
            };
            if !element.is("a", ns::STREAM_MANAGEMENT) {
                continue;
            }
            let h: u32 = element
                .get("h")
                .and_then(|h| h.parse().ok())
                .expect("ack should have an h attribute");
            let new = usize::try_from(h - last).expect("ack count should not decrease");
            last = h;
            self.acknowledged.extend(unacknowledged.drain(..new));
            progress.add(new);
        }
    }

    /// Builds the next `count` messages, followed by an ack request.
    fn batch(&mut self, count: usize, unacknowledged: &mut VecDeque<u32>) -> String {
        let to = recipient(self.number);
        let mut batch = String::new();
        for _ in 0..count {
            let body = self.sent;
            batch += &format!("<message to='{to}@{DOMAIN}' type='chat'><body>{body}</body></message>");
            unacknowledged.push_back(body);
            self.sent += 1;
        }
        batch + "<r xmlns='urn:xmpp:sm:3'/>"
    }
}

/// A client that receives numbered messages.
pub(crate) struct Recipient {
    number: usize,
    /// Messages received, across all server restarts.
    pub(crate) received_numbers: BTreeSet<u32>,
    /// Number of repeated deliveries.
    pub(crate) duplicates: usize,
}

impl Recipient {
    pub(crate) fn new(number: usize) -> Self {
        Self {
            number,
            received_numbers: BTreeSet::new(),
            duplicates: 0,
        }
    }

    /// Logs in and waits until every message in `expected` has been received.
    pub(crate) async fn collect(mut self, address: SocketAddr, expected: &BTreeSet<u32>) -> Result<(Self, Stream)> {
        let mut stream = log_in(address, &recipient(self.number)).await;
        stream.wire.send("<presence/>").await;
        while !expected.is_subset(&self.received_numbers) {
            let next = tokio::time::timeout(SILENCE_TIMEOUT, stream.next()).await;
            let Ok(Some(element)) = next else {
                let missing: Vec<_> = expected.difference(&self.received_numbers).collect();
                ensure!(
                    missing.is_empty(),
                    "{} of {} acknowledged messages of pair {} are missing: {missing:?}",
                    missing.len(),
                    expected.len(),
                    self.number
                );
                break;
            };
            self.record(&element);
            if element.is("r", ns::STREAM_MANAGEMENT) {
                stream.acknowledge(0).await;
            }
        }
        Ok((self, stream))
    }

    /// Receives messages until the server is killed, acking only some of them.
    ///
    /// At random, a recipient may instead disconnect immediately, or stop reading but stay connected. The stream is
    /// returned to keep it open.
    pub(crate) async fn receive_until_killed(
        mut self,
        mut stream: Stream,
        mut random: Random,
    ) -> Result<(Self, Option<Stream>)> {
        let mut remaining = match random.below(3) {
            0 => return Ok((self, None)),
            1 => random.below(MAX_READ),
            _ => usize::MAX,
        };
        while remaining > 0 {
            let Some(element) = stream.next().await else { break };
            remaining -= 1;
            self.record(&element);
            if element.is("r", ns::STREAM_MANAGEMENT) {
                // The ack count must never decrease.
                let unacknowledged = usize::try_from(stream.received - stream.acknowledged)?;
                stream
                    .acknowledge(u32::try_from(random.below(unacknowledged + 1))?)
                    .await;
            }
        }
        Ok((self, Some(stream)))
    }

    fn record(&mut self, element: &Element) {
        let body = element.find("body", ns::CLIENT).map(Element::own_text);
        if let Some(number) = body.and_then(|body| body.parse().ok()) {
            let is_new = self.received_numbers.insert(number);
            self.duplicates += usize::from(!is_new);
        }
    }
}
