//! Publishes session and cluster membership events for webhooks and feeds.
//!
//! Other events are stored in the database transaction that causes them. These events have no such transaction, so they
//! are written together with the next batch of messages.

use std::sync::Arc;

use base::hash::HashMap;
use cluster::{Cluster, Event};
use parking_lot::Mutex;
use router::{Context, Feature, Providers, Router, Session, SessionEntry, async_trait};
use storage::events::{EventData, EventType, ServerData, SessionData};

use crate::Integrations;

#[async_trait]
impl Feature for Integrations {
    fn name(&self) -> &'static str {
        "integrations"
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.policy = Some(self);
    }

    async fn session_bound(&self, _cx: &Context, session: &Arc<Session>, _data: Option<&storage::SessionData>) {
        self.publish_session(EventType::SessionStarted, EventData::SessionStarted, session);
    }

    async fn session_ended(&self, _cx: &Context, session: &Arc<Session>) {
        self.publish_session(EventType::SessionEnded, EventData::SessionEnded, session);
    }

    async fn sessions_lost(&self, cx: &Context, lost: &[Arc<SessionEntry>]) {
        if !cx.has_lowest_node_id() || !self.storage.events().has_subscribers(EventType::SessionEnded) {
            return;
        }
        for entry in lost {
            let data = SessionData {
                jid: entry.jid.to_string(),
                ip: None,
                software: None,
                server: None,
            };
            self.publish(entry.jid.domain(), &EventData::SessionEnded(data));
        }
    }
}

impl Integrations {
    fn publish(&self, host: &str, data: &EventData) {
        self.storage.log().publish(self.storage.events().create(host, data));
    }

    fn publish_session(&self, kind: EventType, event: fn(SessionData) -> EventData, session: &Session) {
        if self.storage.events().has_subscribers(kind) && !session.account.is_self_test {
            let data = SessionData {
                jid: session.jid.to_string(),
                ip: Some(session.address().ip().to_canonical().to_string()),
                software: session.client.software.as_deref().map(str::to_owned),
                server: Some(self.node_name.clone()),
            };
            self.publish(session.jid.domain(), &event(data));
        }
    }

    /// Publishes `server.started` and begins publishing cluster membership events. Each node reports its own join, and
    /// one of the remaining nodes reports a departure.
    pub fn watch_cluster(self: &Arc<Self>, router: &Arc<Router>, cluster: &Cluster) {
        let name = Some(self.node_name.clone());
        let cx = router.context();
        self.publish("", &EventData::NodeStarted(ServerData { name, node: cx.node() }));
        // Cache node names by ID, because a departed node may have re-registered under a new ID by the time we look it
        // up.
        let this = Arc::downgrade(self);
        let names = Arc::new(Mutex::new(HashMap::default()));
        let router = Arc::downgrade(router);
        cluster.subscribe("events", move |event| {
            let parts = this.upgrade().zip(router.upgrade());
            let names = names.clone();
            async move {
                if let Some((this, router)) = parts {
                    this.publish_membership(&router.context(), &event, &names).await;
                }
                Ok(())
            }
        });
    }

    async fn publish_membership(&self, cx: &Context, event: &Event, names: &Mutex<HashMap<u64, String>>) {
        match *event {
            Event::JoinedCluster { node, is_self: true } => {
                let name = Some(self.node_name.clone());
                let node = node.0;
                self.publish("", &EventData::ClusterJoined(ServerData { name, node }));
            }
            Event::JoinedCluster { .. } if self.storage.events().has_subscribers(EventType::ClusterLeft) => {
                self.refresh_node_names(names).await;
            }
            Event::LeftCluster { node, is_self: false }
                if self.storage.events().has_subscribers(EventType::ClusterLeft) =>
            {
                self.refresh_node_names(names).await;
                let name = names.lock().remove(&node.0);
                let node = node.0;
                // The remaining node with the lowest ID reports the departure.
                if cx.is_active()
                    && !cx.is_standalone()
                    && cx.nodes().iter().all(|other| *other == node || *other > cx.node())
                {
                    self.publish("", &EventData::ClusterLeft(ServerData { name, node }));
                }
            }
            _ => {}
        }
    }

    async fn refresh_node_names(&self, names: &Mutex<HashMap<u64, String>>) {
        // Bound the query, since other cluster event listeners are blocked until this one returns.
        let nodes = self.storage.cluster();
        if let Ok(Ok(nodes)) = tokio::time::timeout(crate::stream::RETRY_DELAY, nodes.nodes()).await {
            names.lock().extend(nodes.into_iter().map(|node| (node.id, node.name)));
        }
    }
}
