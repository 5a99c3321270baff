//! A client without a connection.

use std::{
    collections::VecDeque,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use protocol::{Child, Element, Jid, Stanza, StreamError, element::Node, ns, xep::stanza_id::StanzaId};
use router::{Delivery, InboxEvent, Router, Session};
use storage::LogId;
use tokio::time::timeout;

use super::{element, matches_element, stanza};
use crate::{test_cluster::across_nodes::StoryCluster, wire::DEADLINE};

/// A client's session. The test sends and receives in place of the connection.
pub struct Client {
    harness: Arc<Router>,
    /// The session.
    pub session: Arc<Session>,
    /// Received stanzas that the test has not read yet.
    arrived: VecDeque<Delivery>,
    /// Stanzas that the test has read but not acknowledged.
    received: Vec<Delivery>,
    /// Stanza id of the last stanza that was looked at.
    stanza_id: Option<LogId>,
    close: Option<StreamError>,
    /// Number of stanzas sent, if the stream has acknowledgements.
    sent: Option<u32>,
    /// Whether effects that happen in other tasks are waited for, too.
    waits_for_tasks: bool,
    /// Set if the story runs across nodes.
    cluster: Option<Arc<StoryCluster>>,
}

impl Client {
    pub(super) fn new(harness: Arc<Router>, session: Arc<Session>, cluster: Option<Arc<StoryCluster>>) -> Self {
        Self {
            harness,
            session,
            arrived: VecDeque::new(),
            received: Vec::new(),
            stanza_id: None,
            close: None,
            sent: None,
            waits_for_tasks: false,
            cluster,
        }
    }

    /// Turns stream acknowledgements (XEP-0198) on.
    #[must_use]
    pub fn with_acknowledgements(mut self) -> Self {
        self.sent = Some(0);
        self
    }

    /// Waits for the tasks of services, too, whenever the client does something. Not for nodes of a cluster, whose
    /// tasks may wait for each other: see [`ClusterHarness::settle`](crate::test_cluster::ClusterHarness::settle).
    #[must_use]
    pub fn waiting_for_tasks(mut self) -> Self {
        self.waits_for_tasks = true;
        self
    }

    async fn wait_for_tasks(&self) {
        if let Some(cluster) = &self.cluster {
            cluster.settle().await;
        } else if self.waits_for_tasks {
            self.harness.settled().await;
        }
    }

    /// Sends a stanza. When this returns, all of its effects have happened.
    pub async fn sends(&mut self, xml: &str) {
        self.sends_at_once(xml).await;
        self.session.stanzas_handled().await;
        self.wait_for_tasks().await;
    }

    /// Sends a stanza. When this returns, the client can send the next one. This one may still wait for something.
    pub async fn sends_at_once(&mut self, xml: &str) {
        let stanza = stanza(xml).from(self.session.jid.clone());
        if let Some(sent) = &mut self.sent {
            *sent += 1;
        }
        self.harness.accept(&self.session, stanza, self.sent).await;
    }

    /// Asserts that the next stanza is this one. `*` matches any value of an attribute and any content of an element.
    ///
    /// # Panics
    /// If the next stanza is another one, or there is none.
    #[track_caller]
    pub fn receives(&mut self, xml: &str) {
        match self.next_stanza() {
            Some(stanza) => assert!(
                matches_element(&stanza.to_element(), &element(xml)),
                "{} expected\n  {xml}\nand received\n  {}",
                self.session.jid,
                stanza.to_xml()
            ),
            None => panic!("{} expected\n  {xml}\nand received nothing", self.session.jid),
        }
    }

    /// Asserts that the next stanzas are these, in any order.
    ///
    /// # Panics
    /// If one of them is missing or another one arrives.
    #[track_caller]
    pub fn receives_in_any_order(&mut self, xmls: &[&str]) {
        let mut expected: Vec<&str> = xmls.to_vec();
        for _ in xmls {
            let Some(stanza) = self.next_stanza() else {
                panic!(
                    "{} received nothing more, and expected\n  {expected:#?}",
                    self.session.jid
                );
            };
            let found = expected
                .iter()
                .position(|xml| matches_element(&stanza.to_element(), &element(xml)));
            match found {
                Some(at) => expected.remove(at),
                None => panic!(
                    "{} received\n  {}\nand expected\n  {expected:#?}",
                    self.session.jid,
                    stanza.to_xml()
                ),
            };
        }
    }

    /// Asserts that there is no further stanza.
    ///
    /// # Panics
    /// If there is one, or if the story runs across nodes and one could still be in flight.
    #[track_caller]
    pub fn receives_nothing(&mut self) {
        let is_quiet = self.cluster.as_deref().is_none_or(StoryCluster::is_quiet);
        assert!(is_quiet, "frames are in flight; call `Harness::settled` first");

        if let Some(stanza) = self.next_stanza() {
            panic!(
                "{} expected nothing and received\n  {}",
                self.session.jid,
                stanza.to_xml()
            );
        }
    }

    /// Sends a request and asserts that the next stanza is this response.
    ///
    /// # Panics
    /// If the response is another one, or there is none.
    pub async fn asks(&mut self, request: &str, response: &str) {
        self.sends(request).await;
        self.receives(response);
    }

    /// Discards all received stanzas.
    pub fn skips(&mut self) {
        while self.next_stanza().is_some() {}
    }

    /// The next received stanza, without the stanza id of the client's own account: see [`Client::stanza_id`].
    ///
    /// # Panics
    /// If a stored message has another id than its row in the message log, or any other stanza has one. One that archives
    /// do not keep may have none.
    #[track_caller]
    pub fn next_stanza(&mut self) -> Option<Stanza> {
        self.poll_inbox();
        let delivery = self.arrived.pop_front()?;
        let mut stanza = delivery.stanza.as_ref().clone();
        let ids = take_ids(&mut stanza, &self.session.account.jid);
        // The row of a sent message belongs to the archive, and not to the copies of it. The row of a message that waits
        // for another client belongs to that client.
        let is_waiting_elsewhere = stanza.has("received", ns::CARBONS) && delivery.log_id.is_none();
        let copied = protocol::xep::carbons::copied(&stanza);
        let is_for_archives = router::should_archive(copied.as_ref().map_or(&stanza, |(_, message)| message));
        if !stanza.has("sent", ns::CARBONS) && !is_waiting_elsewhere && (is_for_archives || !ids.is_empty()) {
            let row = delivery.log_id.or_else(|| requested_row(&stanza));
            let expected: Vec<LogId> = row.into_iter().collect();
            assert_eq!(ids, expected, "{}", delivery.stanza.to_xml());
        }
        self.stanza_id = ids.first().copied();
        self.received.push(delivery);
        Some(stanza)
    }

    /// Id that the account gave to the last received stanza (XEP-0359), or to the message of which it is a copy; `None`
    /// if that was not stored.
    #[must_use]
    pub fn stanza_id(&self) -> Option<LogId> {
        self.stanza_id
    }

    /// The stream error with which the server has closed the client's stream.
    pub fn close_error(&mut self) -> Option<StreamError> {
        self.poll_inbox();
        self.close.clone()
    }

    /// Waits for a stanza that the test has not read yet. Only for stanzas that come from another server.
    ///
    /// # Panics
    /// If none comes in time.
    pub async fn waits(&mut self) {
        let arrival = poll_fn(|cx| {
            self.poll_inbox_with(cx);
            match self.arrived.is_empty() {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }
        });
        timeout(DEADLINE, arrival).await.expect("a stanza arrives in time");
    }

    fn poll_inbox(&mut self) {
        self.poll_inbox_with(&mut Context::from_waker(Waker::noop()));
    }

    fn poll_inbox_with(&mut self, cx: &mut Context<'_>) {
        let mut found = VecDeque::new();
        while let Poll::Ready(event) = self.session.inbox.poll(cx, &mut found) {
            self.arrived.append(&mut found);
            match event {
                InboxEvent::Stanzas => {}
                InboxEvent::Rows => self.harness.read_overflow(&self.session),
                InboxEvent::Close(error) => self.close = Some(error),
            }
        }
    }

    /// Number of the client's stanzas that the server may acknowledge.
    #[must_use]
    pub fn handled(&self) -> u32 {
        self.session.pending_acks.count(self.sent.unwrap_or_default())
    }

    /// Acknowledges all stanzas that the test has read.
    pub fn acknowledges(&mut self) {
        let account = &self.session.account;
        for delivery in self.received.drain(..) {
            self.session.confirm(&delivery);
            if let Some(row) = delivery.log_id {
                self.harness.storage().log().acknowledge(account.id, [row]);
                self.session.release_message(row);
            }
        }
    }

    /// Closes the stream after acknowledging the stanzas that the test has read.
    pub async fn leaves(mut self) {
        self.poll_inbox();
        self.acknowledges();
        let arrived = std::mem::take(&mut self.arrived);
        self.harness.end(&self.session, arrived).await;
        self.wait_for_tasks().await;
    }

    /// Loses the connection. The server does not know what the client has received.
    pub async fn drop_connection(mut self) {
        self.poll_inbox();
        let received = std::mem::take(&mut self.received).into_iter();
        let undelivered = received.chain(std::mem::take(&mut self.arrived)).collect();
        self.harness.end(&self.session, undelivered).await;
        self.wait_for_tasks().await;
    }
}

/// Row of an offline message that the client has asked for (XEP-0013 §2.4).
fn requested_row(stanza: &Stanza) -> Option<LogId> {
    let mark = stanza.find("offline", ns::OFFLINE)?.to_element();
    mark.find("item", ns::OFFLINE)?.get("node")?.parse().ok()
}

/// Removes the stanza ids of an account from a stanza, and from the message of which it is a copy.
fn take_ids(stanza: &mut Stanza, account: &Jid) -> Vec<LogId> {
    let mut ids = Vec::new();
    stanza.children.retain(|child| match StanzaId::parse(child) {
        Some(id) if id.by == *account => {
            ids.push(id.id.parse().expect("it is the id of a row"));
            false
        }
        _ => true,
    });
    for child in stanza.children.iter_mut().filter(|child| child.is_in(ns::CARBONS)) {
        let mut copy = child.to_element();
        take_nested_ids(&mut copy, account, &mut ids);
        *child = Child::from_element(&copy);
    }
    ids
}

fn take_nested_ids(element: &mut Element, account: &Jid, ids: &mut Vec<LogId>) {
    element.nodes.retain_mut(|node| {
        let Node::Element(inner) = node else { return true };
        if inner.is("stanza-id", ns::STANZA_IDS) && inner.get("by") == Some(account.as_str()) {
            let id = inner.get("id").and_then(|id| id.parse().ok());
            ids.push(id.expect("it is the id of a row"));
            return false;
        }
        take_nested_ids(inner, account, ids);
        true
    });
}
