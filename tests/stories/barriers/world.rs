//! Fixture in which Alice, a local or remote stranger, messages Bob. Both are in Carol's semi-anonymous room.

use ops::{
    Actor, Services,
    integrations::{SetHook, SetRule},
};
use protocol::Stanza;
use router::{NewAccountLimits, SenderQueues, TrustSettings};
use serde_json::{Value, json};
use storage::{ArchiveFilter, LogOwner, PageEnd, StrangerPolicy};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_rooms::{RoomHarness, join},
    test_router::{Client, Harness, jid},
};
use testkit_ops::Parts;
use tests::support::receiver::Receiver;
use tokio::sync::oneshot;

use super::{Barrier, Origin, Outcome, Shape};

pub(super) const BOB: &str = "bob@localhost";
pub(super) const BOB_DESK: &str = "bob@localhost/desk";
pub(super) const ROOM: &str = "garden@conference.localhost";

pub(super) struct World {
    pub(super) origin: Origin,
    pub(super) attempts: usize,
    pub(super) alice: Client,
    pub(super) bob: Client,
    pub(super) carol: Client,
    pub(super) server: RoomHarness,
    pub(super) hook: Option<Receiver>,
    second_device: Option<Client>,
    /// Entry point for stanzas arriving over s2s.
    federation: SenderQueues,
    services: Services,
    /// Stores the rules and hooks, which must exist before the router under test does.
    _configuration: Harness,
}

impl World {
    pub(super) async fn open(origin: Origin) -> Self {
        let configuration = Harness::open().await;
        let services = Parts::new(configuration.router.storage(), &configuration.authenticator).services();
        let server = RoomHarness::from_harness(Harness::with_feature(services.integrations.clone()).await).await;
        let _others = FakeRemoteServers::attach(&server.harness.router);
        server.harness.newly_registered_account("alice@localhost").await;
        let carol = server.owner("carol@localhost/desk", &format!("{ROOM}/C")).await;
        let bob = server.occupant(BOB_DESK, &format!("{ROOM}/B")).await;

        let mut world = Self {
            origin,
            attempts: 0,
            alice: server.online("alice@localhost/desk").await,
            bob,
            carol,
            hook: None,
            second_device: None,
            federation: SenderQueues::new(&server.harness.router, |task| drop(tokio::spawn(task))),
            server,
            services,
            _configuration: configuration,
        };
        world.limit_remote_strangers(0);
        world.send(&join(&format!("{ROOM}/A"))).await;
        world
    }

    pub(super) fn sender(&self) -> &'static str {
        match self.origin {
            Origin::Local => "alice@localhost",
            Origin::Remote => "alice@far.example",
        }
    }

    pub(super) async fn enable_barrier(&mut self, barrier: Barrier) {
        let router = self.server.harness.router.clone();
        let storage = router.storage();
        let host = router.hosts().id("localhost").unwrap();
        let pair = json!({ "from": [self.sender()], "to": [BOB] });
        match barrier {
            Barrier::PairRule => self.set_rule("pair", pair).await,
            Barrier::WordRule => self.set_rule("words", json!({ "words": ["zebra"] })).await,
            Barrier::LinkRule => self.set_rule("links", json!({ "links": true })).await,
            Barrier::MaskRule => {
                self.set_rule("mask", json!({ "words": ["zebra"], "effect": "mask" }))
                    .await;
            }
            Barrier::PairHook => {
                let hook = Receiver::start(|_| Some((200, json!({ "decision": "refuse" }).to_string())));
                self.set_hook(hook.unwrap(), pair).await;
            }
            Barrier::SpamLimit => self.exhaust_spam_limit().await,
            Barrier::StrangerRejection => {
                let policies = storage.stranger_policies();
                policies.set_for_host(host, StrangerPolicy::Reject).await.unwrap();
            }
            Barrier::Compliance => {
                storage
                    .hosts()
                    .enable_compliance_archive(host, 0, "We record.", false)
                    .await
                    .unwrap();
            }
        }
        router.replace_hosts(storage.hosts().list().await.unwrap());
    }

    async fn set_rule(&self, name: &str, mut rule: Value) {
        rule["name"] = json!(name);
        rule["actions"] = json!(["message", "contact_request"]);
        let rule: SetRule = serde_json::from_value(rule).unwrap();
        self.services.call(&Actor::server(), rule).await.unwrap();
        self.services.integrations.load().await.unwrap();
    }

    pub(super) async fn set_hook(&mut self, receiver: Receiver, mut hook: Value) {
        hook["name"] = json!("hook");
        hook["actions"] = json!(["message", "contact_request"]);
        hook["url"] = json!(receiver.url);
        hook["on_failure"] = json!("allow");
        hook["timeout_ms"] = json!(10_000);
        let hook: SetHook = serde_json::from_value(hook).unwrap();
        self.services.call(&Actor::server(), hook).await.unwrap();
        self.services.integrations.load().await.unwrap();
        self.hook = Some(receiver);
    }

    /// Lowers Alice's hourly quotas to one and uses them up on Carol.
    async fn exhaust_spam_limit(&mut self) {
        let limits = NewAccountLimits::for_account("9000-01-01T00:00:00Z".parse().unwrap(), 1);
        self.alice.session.account.set_new_account_limits(Some(limits));
        self.limit_remote_strangers(1);
        for payload in ["<received xmlns='urn:xmpp:receipts' id='1'/>", "<body>hi</body>"] {
            self.send(&format!(
                "<message type='chat' to='carol@localhost'>{payload}</message>"
            ))
            .await;
        }
    }

    /// Sets the hourly message limit per remote domain, where 0 means unlimited.
    fn limit_remote_strangers(&self, stranger_messages_per_hour: u32) {
        self.server.harness.router.trust_policy().set_settings(TrustSettings {
            stranger_messages_per_hour,
            ..TrustSettings::default()
        });
    }

    /// Sends a unique string containing both a forbidden word and a link, and reports whether it reached Bob.
    pub(super) async fn attempt(&mut self, shape: Shape) -> Outcome {
        self.attempts += 1;
        let text = format!("https://zebra.example/{}/", self.attempts);
        Box::pin(shape.send(self, &text)).await;
        if !self.received().await.contains(&text) {
            return Outcome::Stopped;
        }

        match self.count_records(&text).await {
            0 => Outcome::Delivered,
            _ => Outcome::DeliveredAndRecorded,
        }
    }

    /// Counts the recent compliance records from Alice that contain `text`.
    pub(super) async fn count_records(&self, text: &str) -> usize {
        let router = &self.server.harness.router;
        let owner = LogOwner::Host(router.hosts().id("localhost").unwrap());
        let all = ArchiveFilter::default();
        let rows = router
            .storage()
            .log()
            .archived_messages(owner, &all, PageEnd::Newest, 10)
            .await
            .unwrap();
        rows.iter()
            .filter(|row| row.peer.as_str() == self.sender() && String::from_utf8_lossy(&row.stanza).contains(text))
            .count()
    }

    /// Sends a stanza as Alice and waits until it has been fully processed.
    pub(super) async fn send(&mut self, xml: &str) {
        match self.origin {
            Origin::Local => self.alice.sends(xml).await,
            Origin::Remote => self.inject_remote("alice@far.example/desk", xml).await,
        }
    }

    /// Injects a stanza from a remote server and waits until it has been fully processed.
    pub(super) async fn inject_remote(&self, from: &str, xml: &str) {
        let stanza = Stanza::parse(xml.as_bytes()).unwrap().from(jid(from));
        self.federation.push(stanza).await.unwrap();
        let (done, routed) = oneshot::channel();
        let marker = Box::pin(async move { done.send(()).unwrap() });
        self.federation.push_work(&jid(from), 0, marker).await.unwrap();
        routed.await.unwrap();
        self.server.harness.router.settled().await;
    }

    /// Brings another of Bob's devices online until the next [`Self::received`].
    pub(super) async fn connect_second_device(&mut self) {
        let mut phone = self
            .server
            .harness
            .client("bob@localhost/phone")
            .await
            .waiting_for_tasks();
        phone.sends("<presence/>").await;
        self.second_device = Some(phone);
    }

    /// Returns the XML that Bob's devices have received since the last call.
    pub(super) async fn received(&mut self) -> String {
        let mut xml = drain(&mut self.bob);
        if let Some(mut phone) = self.second_device.take() {
            xml += &drain(&mut phone);
            phone.leaves().await;
        }
        self.server.harness.router.storage().log().flush().await.unwrap();
        xml
    }
}

pub(super) fn drain(client: &mut Client) -> String {
    let xml = std::iter::from_fn(|| client.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    client.acknowledges();
    xml
}
