//! Routing to, and discovery of, services that have their own domain, such as MUC.

use std::sync::Arc;

use im::{PubsubSettings, SearchSettings, Settings};
use protocol::{Condition, Jid, StanzaError, xep::disco::Item};
use router::{Context, DomainTaken, RoutingState, Service, async_trait};
use testkit::test_router::{Client, Harness, jid};
use tokio::sync::Semaphore;

const ROMEO: &str = "romeo@localhost/orchard";

/// Sends every stanza back to its sender.
struct Echo;

#[async_trait]
impl Service for Echo {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let mut stanza = flow.take_stanza();
        std::mem::swap(&mut stanza.from, &mut stanza.to);
        cx.send(stanza).await;
        Ok(())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        (host == "localhost").then(|| Item {
            jid: jid(domain),
            node: None,
            name: Some("Echo".to_owned()),
        })
    }
}

#[tokio::test]
async fn search_yields_its_domain_while_another_service_is_registered() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let mut disco_info = async || {
        harness.announce_settings().await;
        let query = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
        let request = format!("<iq type='get' id='i' to='search.localhost'>{query}</iq>");
        romeo.sends(&request).await;
        romeo.next_stanza().expect("a response").to_xml()
    };
    assert!(disco_info().await.contains("category='directory'"));
    let registration = harness.router.services().register("search.localhost", Arc::new(Echo));
    assert!(
        disco_info().await.contains("type='get'"),
        "the echo service should handle the query"
    );
    drop(registration);
    assert!(disco_info().await.contains("category='directory'"));
}

#[tokio::test]
async fn service_receives_stanzas_for_its_domain_while_registered() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await;
    let registration = harness.router.services().register("echo.localhost", Arc::new(Echo));
    for to in ["echo.localhost", "a@echo.localhost", "a@echo.localhost/b"] {
        for (name, content) in [("message", "type='chat'"), ("presence", ""), ("iq", "type='set'")] {
            let body = "<x xmlns='urn:x'/>";
            romeo
                .sends(&format!("<{name} {content} id='1' to='{to}'>{body}</{name}>"))
                .await;
            romeo.receives(&format!(
                "<{name} {content} id='1' from='{to}' to='{ROMEO}'>{body}</{name}>"
            ));
        }
    }
    drop(registration);
    romeo
        .sends("<message type='chat' id='2' to='echo.localhost'><body>hi</body></message>")
        .await;
    romeo.receives(&format!(
        "<message type='error' id='2' from='echo.localhost' to='{ROMEO}'><error type='cancel'>\
         <remote-server-not-found xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>\
         <text xml:lang='en' xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'>*</text></error></message>"
    ));
}

#[tokio::test]
async fn domain_cannot_be_registered_twice() {
    let harness = Harness::open().await;
    let services = harness.router.services();
    let taken = |domain: &str| DomainTaken(domain.to_owned());
    assert_eq!(
        services.register("localhost", Arc::new(Echo)).err(),
        Some(taken("localhost"))
    );
    let first = services
        .register("echo.localhost", Arc::new(Echo))
        .expect("the domain is free");
    assert_eq!(
        services.register("echo.localhost", Arc::new(Echo)).err(),
        Some(taken("echo.localhost"))
    );
    drop(first);
    assert!(services.register("echo.localhost", Arc::new(Echo)).is_ok());
}

#[tokio::test]
async fn host_lists_its_services() {
    let pubsub = PubsubSettings {
        service: String::new(),
        ..PubsubSettings::default()
    };
    let harness = Harness::with_settings(Settings {
        pubsub,
        search: SearchSettings { is_enabled: false },
        ..Settings::default()
    })
    .await;
    let mut romeo = harness.client(ROMEO).await;
    let request = "<iq type='get' id='i' to='localhost'><query xmlns='http://jabber.org/protocol/disco#items'/></iq>";
    let response = |items: &str| {
        format!(
            "<iq type='result' id='i' from='localhost' to='{ROMEO}'>\
             <query xmlns='http://jabber.org/protocol/disco#items'>{items}</query></iq>"
        )
    };
    let _registration = harness.router.services().register("echo.localhost", Arc::new(Echo));
    romeo
        .requests(request, &response("<item jid='echo.localhost' name='Echo'/>"))
        .await;
    drop(_registration);
    romeo.requests(request, &response("")).await;
}

#[tokio::test]
async fn directed_presence_reaches_service_and_ends_with_session() {
    let harness = Harness::open().await;
    let (seen, mut presence) = tokio::sync::mpsc::unbounded_channel();
    let _registration = harness.router.services().register("log.localhost", Arc::new(Log(seen)));
    let mut romeo = harness.online(ROMEO).await;
    romeo.sends("<presence to='room@log.localhost/romeo'/>").await;
    romeo.leaves().await;
    let to: Jid = jid("room@log.localhost/romeo");
    for kind in ["available", "unavailable"] {
        let (recipient, heard) = presence.recv().await.expect("service should receive presence");
        assert_eq!((recipient, heard), (Some(to.clone()), kind));
    }
}

/// A service that always panics.
struct Broken;

#[async_trait]
impl Service for Broken {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        panic!("intentional test panic");
    }
}

#[tokio::test]
async fn stanza_whose_handler_panics_is_bounced_and_acked() {
    let harness = Harness::open().await;
    let mut romeo = harness.client(ROMEO).await.with_acknowledgements();
    let _registration = harness.router.services().register("broken.localhost", Arc::new(Broken));
    for handled in 1..=2 {
        romeo
            .sends("<message id='1' to='broken.localhost'><no-store xmlns='urn:xmpp:hints'/></message>")
            .await;
        let response = romeo.next_stanza().expect("an error");
        let error = StanzaError::from_stanza(&response).expect("an error");
        assert_eq!(error.condition, Condition::InternalServerError);
        assert_eq!(romeo.handled(), handled);
    }
    // The panic must also be contained for a stanza from a remote server.
    harness
        .inject("<message from='mercutio@verona.lit' to='broken.localhost'><body>hi</body></message>")
        .await;
}

/// Like [`Echo`], but handles a stanza with the ID `slow` only when the test allows it.
struct Slow(Arc<Semaphore>);

#[async_trait]
impl Service for Slow {
    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        if flow.stanza.id.as_deref() == Some("slow") {
            let _turn = self.0.acquire().await.expect("the semaphore is never closed");
        }
        Echo.receive(cx, flow).await
    }
}

/// Waits for the next stanza, and returns its ID.
async fn next_id(client: &mut Client) -> String {
    loop {
        if let Some(stanza) = client.next_stanza() {
            return stanza.id.map_or_default(|id| id.to_string());
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn slow_stanza_blocks_only_later_ones_to_same_recipient() {
    let harness = Harness::open().await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online(ROMEO).await.with_acknowledgements();
    let turns = Arc::new(Semaphore::new(0));
    let slow = Arc::new(Slow(turns.clone()));
    let _registration = harness.router.services().register("slow.localhost", slow);
    for (id, to) in [
        ("slow", "a@slow.localhost"),
        ("next", "a@slow.localhost"),
        ("hi", "juliet@localhost"),
    ] {
        let message = format!("<message id='{id}' to='{to}'><body>hi</body></message>");
        romeo.sends_without_waiting(&message).await;
    }
    romeo
        .sends_without_waiting("<iq type='get' id='ping' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>")
        .await;
    assert_eq!(next_id(&mut juliet).await, "hi");
    assert_eq!(next_id(&mut romeo).await, "ping");
    assert_eq!(romeo.handled(), 0);
    turns.add_permits(1);
    assert_eq!([next_id(&mut romeo).await, next_id(&mut romeo).await], ["slow", "next"]);
    romeo.session.stanzas_handled().await;
    romeo.session.pending_acks.all_settled().await;
    assert_eq!(romeo.handled(), 4);
}

#[tokio::test]
async fn client_with_outbound_backlog_still_receives_stanzas() {
    let harness = Harness::open().await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online(ROMEO).await;
    let turns = Arc::new(Semaphore::new(0));
    let slow = Arc::new(Slow(turns.clone()));
    let _registration = harness.router.services().register("slow.localhost", slow);
    while !romeo.session.has_too_many_pending_stanzas() {
        // Sending must not block, or it would stall the client's connection and anything these stanzas are waiting for.
        romeo
            .sends_without_waiting("<message id='slow' to='a@slow.localhost'><body>hi</body></message>")
            .await;
    }
    juliet
        .sends("<message id='hi' to='romeo@localhost'><body>hi</body></message>")
        .await;
    assert_eq!(next_id(&mut romeo).await, "hi");
    turns.add_permits(1);
    romeo.session.stanzas_handled().await;
    assert!(!romeo.session.has_too_many_pending_stanzas());
}

/// A service that reports the recipient and type of each presence it receives.
struct Log(tokio::sync::mpsc::UnboundedSender<(Option<Jid>, &'static str)>);

#[async_trait]
impl Service for Log {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let kind = flow.stanza.kind.type_str().unwrap_or("available");
        self.0
            .send((flow.stanza.to.clone(), kind))
            .expect("receiver should be open");
        Ok(())
    }
}
