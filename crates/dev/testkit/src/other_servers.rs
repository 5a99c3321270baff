//! All other servers, played by the test: it reads what a router sends to foreign domains.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use protocol::{Stanza, StanzaError, ns};
use router::{Context, Flow, Router, Service, async_trait};

use crate::{
    test_cluster::across_nodes::{self, StoryCluster},
    test_router::{element, matches_element},
};

/// Address of the push service (XEP-0357).
const PUSH_SERVICE: &str = "push.example";
/// Turns that the tasks get to send a notification. They do not wait for a clock.
const TURNS: usize = 20;

/// Request that registers a device with the push service, for [`OtherServers::woken`].
#[must_use]
pub fn enable_push(node: &str) -> String {
    format!("<iq type='set' id='e'><enable xmlns='urn:xmpp:push:0' jid='{PUSH_SERVICE}' node='{node}'/></iq>")
}

/// Stanzas for other servers that the test has not read yet. Clones share them.
#[derive(Clone, Default)]
pub struct OtherServers(Arc<Mutex<VecDeque<Stanza>>>);

impl OtherServers {
    /// Takes the place of all other servers for this router.
    #[must_use]
    pub fn of(router: &Router) -> Self {
        let others = Self::default();
        match StoryCluster::of(router) {
            Some(cluster) => cluster.set_other_servers(&others),
            None => router.services().set_remote(Arc::new(others.clone())),
        }
        others
    }

    /// Asserts that the next stanza is this one. `*` matches any value of an attribute and any content of an element.
    ///
    /// # Panics
    /// If the next stanza is another one, or there is none.
    #[track_caller]
    pub fn receive(&self, xml: &str) {
        match self.0.lock().pop_front() {
            Some(stanza) => assert!(
                matches_element(&stanza.to_element(), &element(xml)),
                "other servers expected\n  {xml}\nand received\n  {}",
                stanza.to_xml()
            ),
            None => panic!("other servers expected\n  {xml}\nand received nothing"),
        }
    }

    /// Asserts that there is no further stanza.
    ///
    /// # Panics
    /// If there is one.
    #[track_caller]
    pub fn receive_nothing(&self) {
        if let Some(stanza) = self.0.lock().pop_front() {
            panic!("other servers expected nothing and received\n  {}", stanza.to_xml());
        }
    }

    /// Takes all stanzas.
    #[must_use]
    pub fn take(&self) -> Vec<Stanza> {
        self.0.lock().drain(..).collect()
    }

    /// Takes all stanzas that the test has not read yet.
    #[must_use]
    pub fn take_all(&self) -> Vec<Stanza> {
        self.0.lock().drain(..).collect()
    }

    /// Accepts the notifications for the push service, and returns their nodes. Other stanzas stay.
    pub async fn woken(&self, router: &Arc<Router>) -> Vec<String> {
        let mut nodes = Vec::new();
        for _ in 0..TURNS {
            // The next notification of a device waits until the last answer is stored.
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
    pub fn skip(&self) {
        self.0.lock().clear();
    }
}

#[async_trait]
impl Service for OtherServers {
    async fn receive(&self, _cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        self.0.lock().push_back(flow.take_stanza());
        Ok(())
    }
}
