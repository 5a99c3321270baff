//! A test client that drives a session directly, without a connection.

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

/// A bound session for which the test plays the role of the connection.
pub struct Client {
    router: Arc<Router>,
    /// The server-side session.
    pub session: Arc<Session>,
    /// Received stanzas that the test has not read yet.
    unread: VecDeque<Delivery>,
    /// Stanzas that the test has read but not acknowledged.
    unacked: Vec<Delivery>,
    /// Stanza ID of the most recently read stanza.
    stanza_id: Option<LogId>,
    close_error: Option<StreamError>,
    /// Number of stanzas sent, or `None` if acks are disabled.
    sent_count: Option<u32>,
    /// Whether each action also waits for background tasks.
    waits_for_tasks: bool,
    /// The cluster that hosts this client when the test runs under `across_nodes!`, or `None` in a single-node run.
    cluster: Option<Arc<StoryCluster>>,
}

impl Client {
    pub(super) fn new(router: Arc<Router>, session: Arc<Session>, cluster: Option<Arc<StoryCluster>>) -> Self {
        Self {
            router,
            session,
            unread: VecDeque::new(),
            unacked: Vec::new(),
            stanza_id: None,
            close_error: None,
            sent_count: None,
            waits_for_tasks: false,
            cluster,
        }
    }

    /// Enables stream management acks (XEP-0198).
    #[must_use]
    pub fn with_acknowledgements(mut self) -> Self {
        self.sent_count = Some(0);
        self
    }

    /// Makes each action also wait for the services' background tasks. In a cluster, tasks on different nodes may wait
    /// for each other, so use [`ClusterHarness::settle`](crate::test_cluster::ClusterHarness::settle) instead.
    #[must_use]
    pub fn waiting_for_tasks(mut self) -> Self {
        self.waits_for_tasks = true;
        self
    }

    async fn wait_for_tasks(&self) {
        if let Some(cluster) = &self.cluster {
            cluster.settle().await;
        } else if self.waits_for_tasks {
            self.router.settled().await;
        }
    }

    /// Sends a stanza and waits until it has been fully processed.
    pub async fn sends(&mut self, xml: &str) {
        self.sends_without_waiting(xml).await;
        self.session.stanzas_handled().await;
        self.wait_for_tasks().await;
    }

    /// Sends a stanza and returns as soon as the router can accept another, even if processing is still pending.
    pub async fn sends_without_waiting(&mut self, xml: &str) {
        let stanza = stanza(xml).from(self.session.jid.clone());
        if let Some(sent) = &mut self.sent_count {
            *sent += 1;
        }
        self.router.accept(&self.session, stanza, self.sent_count).await;
    }

    /// Asserts that the next stanza matches `xml`, in which `*` stands for any attribute value or element content.
    ///
    /// # Panics
    /// If there is no unread stanza, or the next one does not match.
    #[track_caller]
    pub fn receives(&mut self, xml: &str) {
        match self.next_stanza() {
            Some(stanza) => assert!(
                matches_element(&stanza.to_element(), &element(xml)),
                "{} expected\n  {xml}\nbut received\n  {}",
                self.session.jid,
                stanza.to_xml()
            ),
            None => panic!("{} expected\n  {xml}\nbut received nothing", self.session.jid),
        }
    }

    /// Asserts that the next stanzas match `patterns`, in any order.
    ///
    /// # Panics
    /// If an expected stanza is missing or an unexpected one arrives.
    #[track_caller]
    pub fn receives_in_any_order(&mut self, patterns: &[&str]) {
        let mut expected: Vec<&str> = patterns.to_vec();
        for _ in patterns {
            let Some(stanza) = self.next_stanza() else {
                panic!(
                    "{} received nothing more but expected\n  {expected:#?}",
                    self.session.jid
                );
            };
            let found = expected
                .iter()
                .position(|xml| matches_element(&stanza.to_element(), &element(xml)));
            match found {
                Some(index) => expected.remove(index),
                None => panic!(
                    "{} received\n  {}\nbut expected\n  {expected:#?}",
                    self.session.jid,
                    stanza.to_xml()
                ),
            };
        }
    }

    /// Asserts that all stanzas have been read.
    ///
    /// # Panics
    /// If a stanza is unread, or could still be in flight between nodes.
    #[track_caller]
    pub fn receives_nothing(&mut self) {
        let is_quiet = self.cluster.as_deref().is_none_or(StoryCluster::is_quiet);
        assert!(is_quiet, "frames are in flight; call `Harness::settled` first");

        if let Some(stanza) = self.next_stanza() {
            panic!(
                "{} expected nothing but received\n  {}",
                self.session.jid,
                stanza.to_xml()
            );
        }
    }

    /// Sends a request and asserts that the next stanza matches `response`.
    ///
    /// # Panics
    /// If the response is missing or does not match.
    pub async fn requests(&mut self, request: &str, response: &str) {
        self.sends(request).await;
        self.receives(response);
    }

    /// Discards all received stanzas.
    pub fn skips(&mut self) {
        while self.next_stanza().is_some() {}
    }

    /// Returns the next unread stanza, stripped of the stanza ID assigned by the client's account. That ID is available
    /// from [`Client::stanza_id`].
    ///
    /// # Panics
    /// If a stored message's stanza ID does not match its message log row, or if any other stanza has a stanza ID.
    /// Messages that are not archived may omit the ID.
    #[track_caller]
    pub fn next_stanza(&mut self) -> Option<Stanza> {
        self.poll_inbox();
        let delivery = self.unread.pop_front()?;
        let mut stanza = delivery.stanza.as_ref().clone();
        let ids = take_ids(&mut stanza, &self.session.account.jid);

        // A stanza ID normally equals the ID of the message log row being delivered. Two kinds of carbon are exempt,
        // because they are delivered without a row of their own: a `<sent/>` carbon, whose ID refers to the sender's
        // archived copy, and a `<received/>` carbon of a message whose row is queued for another client.
        let is_queued_elsewhere = stanza.has("received", ns::CARBONS) && delivery.log_id.is_none();
        let carbon = protocol::xep::carbons::unwrap_carbon(&stanza);
        let is_archivable = router::should_archive(carbon.as_ref().map_or(&stanza, |(_, message)| message));
        if !stanza.has("sent", ns::CARBONS) && !is_queued_elsewhere && (is_archivable || !ids.is_empty()) {
            let row = delivery.log_id.or_else(|| retrieved_log_id(&stanza));
            let expected: Vec<LogId> = row.into_iter().collect();
            assert_eq!(ids, expected, "{}", delivery.stanza.to_xml());
        }

        self.stanza_id = ids.first().copied();
        self.unacked.push(delivery);
        Some(stanza)
    }

    /// Returns the stanza ID (XEP-0359) that the account assigned to the most recently read stanza or, for a carbon, to
    /// the forwarded message. Returns `None` if the message was not stored.
    #[must_use]
    pub fn stanza_id(&self) -> Option<LogId> {
        self.stanza_id
    }

    /// Returns the stream error if the server has closed the client's stream.
    pub fn close_error(&mut self) -> Option<StreamError> {
        self.poll_inbox();
        self.close_error.clone()
    }

    /// Waits until an unread stanza is available. Intended only for stanzas from a remote server.
    ///
    /// # Panics
    /// If the wait times out.
    pub async fn waits_for_stanza(&mut self) {
        let arrival = poll_fn(|cx| {
            self.poll_inbox_with(cx);
            match self.unread.is_empty() {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }
        });
        timeout(DEADLINE, arrival)
            .await
            .expect("timed out waiting for a stanza");
    }

    fn poll_inbox(&mut self) {
        self.poll_inbox_with(&mut Context::from_waker(Waker::noop()));
    }

    fn poll_inbox_with(&mut self, cx: &mut Context<'_>) {
        let mut found = VecDeque::new();
        while let Poll::Ready(event) = self.session.inbox.poll(cx, &mut found) {
            self.unread.append(&mut found);
            match event {
                InboxEvent::Stanzas => {}
                InboxEvent::NeedsRefill => self.router.read_overflow(&self.session),
                InboxEvent::Close(error) => self.close_error = Some(error),
            }
        }
    }

    /// Returns how many of the client's stanzas the server may acknowledge, that is, the `h` value of XEP-0198.
    #[must_use]
    pub fn handled(&self) -> u32 {
        self.session.pending_acks.count(self.sent_count.unwrap_or_default())
    }

    /// Acknowledges all stanzas that the test has read.
    pub fn acknowledges(&mut self) {
        let account = &self.session.account;
        for delivery in self.unacked.drain(..) {
            self.session.confirm(&delivery);
            if let Some(row) = delivery.log_id {
                self.router.storage().log().acknowledge(account.id, [row]);
                self.session.release_message(row);
            }
        }
    }

    /// Closes the stream after acknowledging the stanzas that the test has read.
    pub async fn leaves(mut self) {
        self.poll_inbox();
        self.acknowledges();
        let unread = std::mem::take(&mut self.unread);
        self.router.end(&self.session, unread).await;
        self.wait_for_tasks().await;
    }

    /// Simulates a lost connection, which leaves the server to treat all unacknowledged stanzas as undelivered.
    pub async fn drop_connection(mut self) {
        self.poll_inbox();
        let received = std::mem::take(&mut self.unacked).into_iter();
        let undelivered = received.chain(std::mem::take(&mut self.unread)).collect();
        self.router.end(&self.session, undelivered).await;
        self.wait_for_tasks().await;
    }
}

/// Returns the log ID of an offline message that the client explicitly retrieved (XEP-0013 §2.4).
fn retrieved_log_id(stanza: &Stanza) -> Option<LogId> {
    let mark = stanza.find("offline", ns::OFFLINE)?.to_element();
    mark.find("item", ns::OFFLINE)?.get("node")?.parse().ok()
}

/// Removes and returns the stanza IDs assigned by `account`, including those inside a carbon.
fn take_ids(stanza: &mut Stanza, account: &Jid) -> Vec<LogId> {
    let mut ids = Vec::new();
    stanza.children.retain(|child| match StanzaId::parse(child) {
        Some(id) if id.by == *account => {
            ids.push(id.id.parse().expect("stanza ID should be a log ID"));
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
            ids.push(id.expect("stanza ID should be a log ID"));
            return false;
        }
        take_nested_ids(inner, account, ids);
        true
    });
}
