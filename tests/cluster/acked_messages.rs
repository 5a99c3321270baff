//! Helpers for checking that a message is never lost once the server has acknowledged it (XEP-0198).

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use anyhow::{Context as _, Result};
use protocol::{Element, Jid, ns};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    person::{Mark, Person, body, chat, groupchat, unique},
};

/// Body prefix that identifies tracked messages.
const PREFIX: &str = "letter";

/// A client with stream management that tracks which of its messages were acked, and acks those it receives.
pub(crate) struct AckClient {
    pub(crate) person: Person,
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
    pub(crate) async fn go_online(address: SocketAddr, who: &str, resource: &str) -> Result<Self> {
        Self::over(Person::go_online(address, who, resource).await?).await
    }

    /// Enables stream management on an existing session. Stanzas sent earlier are not counted.
    pub(crate) async fn over(mut person: Person) -> Result<Self> {
        person
            .send(format!("<enable xmlns='{}'/>", ns::STREAM_MANAGEMENT))
            .await;
        let is_enabled = |it: &Element| it.is("enabled", ns::STREAM_MANAGEMENT);
        person.expect("stream management", TIMEOUT, is_enabled).await?;
        Ok(Self {
            person,
            sent: Vec::new(),
        })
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
    pub(crate) async fn say(&mut self, room: &Jid) -> Result<String> {
        let text = self.send_as(room, groupchat).await;
        let is_own = |it: &Element| body(it).as_ref() == Some(&text);
        self.person.expect("the reflected message", TIMEOUT, is_own).await?;
        Ok(text)
    }

    /// Sends a tracked message built by `write` and returns its body.
    async fn send_as(&mut self, to: &Jid, write: fn(&Jid, &str) -> String) -> String {
        let text = format!("{PREFIX} {}", unique());
        let request = format!("<r xmlns='{}'/>", ns::STREAM_MANAGEMENT);
        self.person.send(write(to, &text) + &request).await;
        self.sent.push(TrackedMessage {
            from: self.person.jid.to_string(),
            to: to.to_bare().to_string(),
            text: text.clone(),
        });
        text
    }

    /// Returns the bodies of all acknowledged messages.
    pub(crate) fn acknowledged_texts(&mut self) -> impl Iterator<Item = &str> {
        let acknowledged = self.acknowledged();
        self.sent.iter().take(acknowledged).map(|message| message.text.as_str())
    }

    /// Returns the number of acknowledged messages.
    pub(crate) fn acknowledged(&mut self) -> usize {
        let last = self.person.since(Mark::START).filter_map(acknowledges).last();
        last.unwrap_or(0)
    }

    /// Waits until all sent messages are acknowledged.
    pub(crate) async fn expect_acknowledged(&mut self, within: Duration) -> Result<()> {
        let all = self.sent.len();
        if self.acknowledged() < all {
            let is_last = |it: &Element| acknowledges(it) == Some(all);
            self.person.expect("the ack", within, is_last).await?;
        }
        Ok(())
    }
}

/// Returns the `h` counter if `element` is an ack.
fn acknowledges(element: &Element) -> Option<usize> {
    let is_acknowledgement = element.is("a", ns::STREAM_MANAGEMENT);
    is_acknowledgement.then(|| element.get("h")?.parse().ok()).flatten()
}

/// Records acknowledged and received messages so that the two can be reconciled.
#[derive(Default)]
pub(crate) struct Deliveries {
    acknowledged: BTreeSet<TrackedMessage>,
    /// Pairs of recipient bare JID and message body.
    add_received: Vec<(String, String)>,
}

impl Deliveries {
    /// Records the messages that the server acknowledged to `writer`, whose stream may already be closed.
    pub(crate) fn add_acknowledged(&mut self, writer: &mut AckClient) {
        let acknowledged = writer.acknowledged();
        self.acknowledged.extend(writer.sent.iter().take(acknowledged).cloned());
    }

    /// Records all messages that a client has received.
    pub(crate) fn add_received(&mut self, person: &mut Person) {
        let reader = person.jid.to_bare().to_string();
        let texts = person.since(Mark::START).filter_map(body);
        self.add_received.extend(texts.map(|text| (reader.clone(), text)));
    }

    /// Logs each recipient in on node `at` to drain its offline queue, and fails if an acknowledged message is still
    /// missing. Returns the number of acknowledged messages and the number of duplicates.
    pub(crate) async fn verify(&mut self, fleet: &Fleet, at: usize) -> Result<(usize, usize)> {
        let recipients: BTreeSet<_> = self.acknowledged.iter().map(|message| message.to.clone()).collect();
        for recipient in recipients {
            let jid: Jid = recipient.parse()?;
            let name = jid.local().context("recipient JID has no localpart")?;
            let mut reader = AckClient::go_online(fleet.address(at)?, name, "late").await?.person;
            for message in self.missing(&recipient) {
                let matches = |it: &Element| body(it).as_ref() == Some(&message.text);
                let add_received = reader.expect("an acknowledged message", TIMEOUT, matches).await;
                add_received.with_context(|| format!("{message:?} was acknowledged"))?;
            }
            self.add_received(&mut reader);
            reader.leave().await?;
        }
        let messages = self.add_received.iter().filter(|(_, text)| text.starts_with(PREFIX));
        let (count, different) = messages.fold((0, BTreeSet::new()), |(count, mut different), message| {
            different.insert(message);
            (count + 1, different)
        });
        Ok((self.acknowledged.len(), count - different.len()))
    }

    fn missing(&self, recipient: &str) -> Vec<TrackedMessage> {
        let expected = self.acknowledged.iter().filter(|message| message.to == recipient);
        let is_read = |message: &TrackedMessage| {
            let mut texts = self.add_received.iter().filter(|(reader, _)| reader == recipient);
            texts.any(|(_, text)| *text == message.text)
        };
        expected.filter(|message| !is_read(message)).cloned().collect()
    }
}
