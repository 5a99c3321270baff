//! A stand-in for federation that captures the stanzas a router sends to remote domains.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use protocol::{Stanza, StanzaError, ns};
use router::{Context, Router, RoutingState, Service, async_trait};

use crate::{
    test_cluster::across_nodes::{self, StoryCluster},
    test_router::{element, matches_element},
};

/// JID of the fake push service (XEP-0357).
const PUSH_SERVICE: &str = "push.example";
/// Number of times to yield so that background tasks can send their notifications. No timers are involved.
const YIELD_ROUNDS: usize = 20;

/// Builds a request that registers a device with the fake push service. See [`FakeRemoteServers::accept_pushes`].
#[must_use]
pub fn enable_push(node: &str) -> String {
    format!("<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='{PUSH_SERVICE}' node='{node}'/></iq>")
}

/// A queue of unread stanzas addressed to remote servers. Clones share the queue.
#[derive(Clone, Default)]
pub struct FakeRemoteServers(Arc<Mutex<VecDeque<Stanza>>>);

impl FakeRemoteServers {
    /// Starts capturing all stanzas that `router` sends to remote servers.
    #[must_use]
    pub fn attach(router: &Router) -> Self {
        let remote = Self::default();
        match StoryCluster::containing(router) {
            Some(cluster) => cluster.set_remote_servers(&remote),
            None => router.services().set_remote(Arc::new(remote.clone())),
        }
        remote
    }

    /// Asserts that the next stanza matches `xml`, in which `*` stands for any attribute value or element content.
    ///
    /// # Panics
    /// If the queue is empty or the stanza does not match.
    #[track_caller]
    pub fn receive(&self, xml: &str) {
        match self.0.lock().pop_front() {
            Some(stanza) => assert!(
                matches_element(&stanza.to_element(), &element(xml)),
                "remote servers expected\n  {xml}\nbut received\n  {}",
                stanza.to_xml()
            ),
            None => panic!("remote servers expected\n  {xml}\nbut received nothing"),
        }
    }

    /// Asserts that all stanzas have been read.
    ///
    /// # Panics
    /// If the queue is not empty.
    #[track_caller]
    pub fn receive_nothing(&self) {
        if let Some(stanza) = self.0.lock().pop_front() {
            panic!("remote servers expected nothing but received\n  {}", stanza.to_xml());
        }
    }

    /// Removes and returns all unread stanzas.
    #[must_use]
    pub fn take(&self) -> Vec<Stanza> {
        self.0.lock().drain(..).collect()
    }

    /// Removes and returns all unread stanzas. Equivalent to `take`.
    #[must_use]
    pub fn take_all(&self) -> Vec<Stanza> {
        self.0.lock().drain(..).collect()
    }

    /// Acknowledges pending push notifications and returns the PubSub nodes they were published to. Other stanzas
    /// remain queued.
    pub async fn accept_pushes(&self, router: &Arc<Router>) -> Vec<String> {
        let mut nodes = Vec::new();
        for _ in 0..YIELD_ROUNDS {
            // A device's next notification is not sent until the previous response has been stored.
            router.settled().await;
            across_nodes::settle(router).await;
            tokio::task::yield_now().await;
            let is_push = |stanza: &Stanza| stanza.to.as_ref().is_some_and(|to| to.as_str() == PUSH_SERVICE);
            let (notifications, others): (Vec<_>, Vec<_>) = self.take().into_iter().partition(is_push);
            self.0.lock().extend(others);
            for notification in notifications {
                let request = notification.find("pubsub", ns::PUBSUB).map(protocol::Child::to_element);
                let publish = request.as_ref().and_then(|request| request.find("publish", ns::PUBSUB));
                nodes.extend(publish.and_then(|publish| publish.get("node")).map(str::to_owned));
                router.route(notification.result(None)).await;
            }
        }
        nodes
    }

    /// Discards all stanzas.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

#[async_trait]
impl Service for FakeRemoteServers {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        self.0.lock().push_back(flow.take_stanza());
        Ok(())
    }
}
