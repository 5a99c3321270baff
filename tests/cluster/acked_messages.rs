//! Helpers for checking that a message is never lost once the server has acknowledged it (XEP-0198).

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use anyhow::{Context as _, Result};
use protocol::{Element, Jid, ns};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{Mark, TestUser, body, chat, groupchat, unique},
};

/// Body prefix that identifies tracked messages.
const PREFIX: &str = "letter";

/// A client with stream management that tracks which of its messages were acked, and acks those it receives.
pub(crate) struct AckClient {
    pub(crate) user: TestUser,
    /// All messages sent, in order.
    sent: Vec<TrackedMessage>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TrackedMessage {
    from: String,
    to: String,
    text: String,
}

impl AckClient {
    /// Logs in, sends presence and enables stream management.
    pub(crate) async fn go_online(address: SocketAddr, username: &str, resource: &str) -> Result<Self> {
        Self::enable(TestUser::go_online(address, username, resource).await?).await
    }

    /// Enables stream management on an existing session. Stanzas sent earlier are not counted.
    pub(crate) async fn enable(mut user: TestUser) -> Result<Self> {
        user.send(format!("<enable xmlns='{}'/>", ns::STREAM_MANAGEMENT)).await;
        let is_enabled = |it: &Element| it.is("enabled", ns::STREAM_MANAGEMENT);
        user.expect("stream management", TIMEOUT, is_enabled).await?;
        Ok(Self { user, sent: Vec::new() })
    }

    /// Sends a tracked chat message and requests an ack.
    pub(crate) async fn send_tracked(&mut self, to: &Jid) {
        self.send_as(to, chat).await;
    }

    /// Sends a tracked message to a chat room.
    pub(crate) async fn send_to_room(&mut self, room: &Jid) {
        self.send_as(room, groupchat).await;
    }

    /// Sends a tracked message to a room and waits for its reflection. Returns the body.
    pub(crate) async fn send_and_await_echo(&mut self, room: &Jid) -> Result<String> {
        let text = self.send_as(room, groupchat).await;
        let is_own = |it: &Element| body(it).as_ref() == Some(&text);
        self.user.expect("the reflected message", TIMEOUT, is_own).await?;
        Ok(text)
    }

    /// Sends a tracked message built by `build` and returns its body.
    async fn send_as(&mut self, to: &Jid, build: fn(&Jid, &str) -> String) -> String {
        let text = format!("{PREFIX} {}", unique());
        let request = format!("<r xmlns='{}'/>", ns::STREAM_MANAGEMENT);
        self.user.send(build(to, &text) + &request).await;
        self.sent.push(TrackedMessage {
            from: self.user.jid.to_string(),
            to: to.to_bare().to_string(),
            text: text.clone(),
        });
        text
    }

    /// Returns the bodies of all acknowledged messages.
    pub(crate) fn acknowledged_bodies(&mut self) -> impl Iterator<Item = &str> {
        let acknowledged = self.acknowledged();
        self.sent.iter().take(acknowledged).map(|message| message.text.as_str())
    }

    /// Returns the number of acknowledged messages.
    pub(crate) fn acknowledged(&mut self) -> usize {
        let last = self.user.since(Mark::START).filter_map(ack_count).last();
        last.unwrap_or(0)
    }

    /// Waits until all sent messages are acknowledged.
    pub(crate) async fn expect_acknowledged(&mut self, time_limit: Duration) -> Result<()> {
        let all = self.sent.len();
        if self.acknowledged() < all {
            let is_last = |it: &Element| ack_count(it) == Some(all);
            self.user.expect("the ack", time_limit, is_last).await?;
        }
        Ok(())
    }
}

/// Returns the `h` counter if `element` is an ack.
fn ack_count(element: &Element) -> Option<usize> {
    let is_ack = element.is("a", ns::STREAM_MANAGEMENT);
    is_ack.then(|| element.get("h")?.parse().ok()).flatten()
}

/// Records acknowledged and received messages so that the two can be reconciled.
#[derive(Default)]
pub(crate) struct Deliveries {
    acknowledged: BTreeSet<TrackedMessage>,
    /// Pairs of recipient bare JID and message body.
    received: Vec<(String, String)>,
}

impl Deliveries {
    /// Records the messages that the server acknowledged to `writer`, whose stream may already be closed.
    pub(crate) fn add_acknowledged(&mut self, writer: &mut AckClient) {
        let acknowledged = writer.acknowledged();
        self.acknowledged.extend(writer.sent.iter().take(acknowledged).cloned());
    }

    /// Records all messages that a client has received.
    pub(crate) fn add_received(&mut self, user: &mut TestUser) {
        let reader = user.jid.to_bare().to_string();
        let texts = user.since(Mark::START).filter_map(body);
        self.received.extend(texts.map(|text| (reader.clone(), text)));
    }

    /// Logs each recipient in on node `node` to drain its offline queue, and fails if an acknowledged message is still
    /// missing. Returns the number of acknowledged messages and the number of duplicates.
    pub(crate) async fn verify(&mut self, fleet: &Fleet, node: usize) -> Result<(usize, usize)> {
        let recipients: BTreeSet<_> = self.acknowledged.iter().map(|message| message.to.clone()).collect();
        for recipient in recipients {
            let jid: Jid = recipient.parse()?;
            let name = jid.local().context("recipient JID has no localpart")?;
            let mut reader = AckClient::go_online(fleet.address(node)?, name, "late").await?.user;
            for message in self.missing(&recipient) {
                let matches = |it: &Element| body(it).as_ref() == Some(&message.text);
                let received = reader.expect("an acknowledged message", TIMEOUT, matches).await;
                received.with_context(|| format!("{message:?} was acknowledged"))?;
            }
            self.add_received(&mut reader);
            reader.log_out().await?;
        }
        let messages = self.received.iter().filter(|(_, text)| text.starts_with(PREFIX));
        let (count, distinct) = messages.fold((0, BTreeSet::new()), |(count, mut distinct), message| {
            distinct.insert(message);
            (count + 1, distinct)
        });
        Ok((self.acknowledged.len(), count - distinct.len()))
    }

    fn missing(&self, recipient: &str) -> Vec<TrackedMessage> {
        let expected = self.acknowledged.iter().filter(|message| message.to == recipient);
        let was_received = |message: &TrackedMessage| {
            let mut texts = self.received.iter().filter(|(reader, _)| reader == recipient);
            texts.any(|(_, text)| *text == message.text)
        };
        expected.filter(|message| !was_received(message)).cloned().collect()
    }
}
