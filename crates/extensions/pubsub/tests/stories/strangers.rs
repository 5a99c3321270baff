//! Limits on strangers, blocked users and remote servers.

use protocol::{Kind, Stanza, StanzaError, ns};
use pubsub::Settings;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_router::{Client, Harness},
};

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, change_settings, create, form, get, owner_get, owner_set, publish,
    send_iq, set,
};

const JULIET_BARE: &str = "juliet@localhost";

/// The server under test and simulated remote servers.
struct World {
    harness: Harness,
    others: FakeRemoteServers,
}

impl World {
    async fn open(settings: Settings) -> (Self, Client) {
        let harness = Harness::open().await;
        change_settings(&harness, settings).await;
        let others = FakeRemoteServers::attach(&harness.router);
        let juliet = harness.online(JULIET).await;
        (Self { harness, others }, juliet)
    }

    /// Sends a request from a remote JID. Returns the response as XML, or the error condition.
    async fn send_iq(&self, from: &str, request: &str) -> Result<String, &'static str> {
        self.harness
            .inject(&request.replacen(' ', &format!(" from='{from}' "), 1))
            .await;
        let response = self
            .others
            .take()
            .into_iter()
            .find(|stanza| matches!(stanza.kind, Kind::Iq(_)));
        let response = response.expect("request should get a response");
        StanzaError::from_stanza(&response).map_or_else(|| Ok(response.to_xml()), |error| Err(error.condition.as_str()))
    }

    /// Tries to subscribe `count` fabricated JIDs under `domain`, and returns how many succeed.
    async fn subscribe(&self, to: &str, domain: &str, count: usize) -> usize {
        let mut subscribed = 0;
        for number in 0..count {
            let jid = format!("u@{number}.{domain}");
            let request = set(to, &format!("<subscribe node='n' jid='{jid}'/>"));
            subscribed += usize::from(self.send_iq(&jid, &request).await.is_ok());
        }
        subscribed
    }
}

/// Creates PEP node `n` on Juliet's account.
async fn create_pep_node(juliet: &mut Client, fields: &[(&str, &str)]) {
    let form = form("node_config", fields);
    assert_succeeds(
        juliet,
        &set(JULIET_BARE, &format!("<create node='n'/><configure>{form}</configure>")),
    )
    .await;
}

fn publish_large(to: &str, id: &str, bytes: usize) -> String {
    let text = "x".repeat(bytes);
    set(
        to,
        &format!("<publish node='n'><item id='{id}'><p xmlns='urn:p'>{text}</p></item></publish>"),
    )
}

fn messages(client: &mut Client) -> Vec<Stanza> {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    stanzas
        .filter(|stanza| matches!(stanza.kind, Kind::Message(_)))
        .collect()
}

#[tokio::test]
async fn stranger_pep_subscriptions_are_limited_in_total_and_per_domain() {
    let settings = Settings {
        max_subscriptions: 240,
        ..Settings::default()
    };
    let (world, mut juliet) = World::open(settings).await;
    world.harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    juliet.skips();
    create_pep_node(&mut juliet, &[("access_model", "open")]).await;
    assert_eq!(world.subscribe(JULIET_BARE, "spam.example", 105).await, 100);
    assert_eq!(world.subscribe(JULIET_BARE, "junk.example", 25).await, 20);
    let mut romeo = world.harness.online(ROMEO).await;
    romeo.skips();
    assert_succeeds(
        &mut romeo,
        &set(JULIET_BARE, "<subscribe node='n' jid='romeo@localhost'/>"),
    )
    .await;
}

#[tokio::test]
async fn service_subscriptions_are_limited_per_domain() {
    let settings = Settings {
        max_subscriptions: 20,
        ..Settings::default()
    };
    let (world, mut juliet) = World::open(settings).await;
    create(&mut juliet, "n", &[]).await;
    for (number, expected) in [2, 2, 2, 2, 2, 0].into_iter().enumerate() {
        assert_eq!(
            world.subscribe(SERVICE, &format!("d{number}.example"), 3).await,
            expected
        );
    }
    crate::subscribe(&mut world.harness.online(ROMEO).await, "n").await;
}

#[tokio::test]
async fn mass_subscription_succeeds_but_approval_requests_are_limited() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("access_model", "authorize")]).await;
    assert_eq!(world.subscribe(SERVICE, "partner.example", 200).await, 200);
    assert_eq!(messages(&mut juliet).len(), 50);
}

#[tokio::test]
async fn stranger_cannot_flood_account_with_approval_requests() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create_pep_node(&mut juliet, &[("access_model", "authorize")]).await;
    for _ in 0..60 {
        world.subscribe(JULIET_BARE, "spam.example", 1).await;
        let unsubscribe = set(JULIET_BARE, "<unsubscribe node='n' jid='u@0.spam.example'/>");
        let _ = world.send_iq("u@0.spam.example", &unsubscribe).await;
    }
    assert_eq!(messages(&mut juliet).len(), 50);
    assert_eq!(world.subscribe(JULIET_BARE, "partner.example", 1).await, 1);
}

#[tokio::test]
async fn strangers_cannot_exhaust_owner_storage() {
    let settings = Settings {
        max_bytes: 40_000,
        ..Settings::default()
    };
    let (world, mut juliet) = World::open(settings).await;
    create_pep_node(&mut juliet, &[("publish_model", "open"), ("max_items", "max")]).await;
    for (from, is_accepted) in [
        ("a@spam.example", true),
        ("b@sub.spam.example", false),
        ("a@two.example", true),
        ("a@three.example", true),
        ("a@four.example", false),
    ] {
        assert_eq!(
            world
                .send_iq(from, &publish_large(JULIET_BARE, from, 9_000))
                .await
                .is_ok(),
            is_accepted,
            "{from}"
        );
    }
    juliet.skips();
    assert_succeeds(&mut juliet, &publish_large(JULIET_BARE, "own", 9_000)).await;
}

#[tokio::test]
async fn domain_flooding_full_node_evicts_its_own_items() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("publish_model", "open"), ("max_items", "4")]).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "n", "own")).await;
    for number in 0..10 {
        let request = publish(SERVICE, "n", &number.to_string());
        world
            .send_iq(&format!("u{number}@spam.example"), &request)
            .await
            .unwrap();
    }
    let items = send_iq(&mut juliet, &get(SERVICE, "<items node='n'/>")).await;
    let kept = ["own", "6", "7", "9"].map(|id| items.contains(&format!("id='{id}'")));
    assert_eq!(kept, [true, false, true, true], "{items}");
}

#[tokio::test]
async fn remote_publisher_is_charged_for_notifications() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("publish_model", "open")]).await;
    // The subscribers are offline, which keeps the test cheap, but each item still uses up minutes of the rate limit.
    let entries: String = (0..1_000)
        .map(|number| format!("<subscription jid='u{number}@localhost' subscription='subscribed'/>"))
        .collect();
    assert_succeeds(
        &mut juliet,
        &owner_set(SERVICE, &format!("<subscriptions node='n'>{entries}</subscriptions>")),
    )
    .await;
    for (from, is_accepted) in [
        ("a@spam.example", true),
        ("b@spam.example", false),
        ("a@partner.example", true),
    ] {
        assert_eq!(
            world
                .send_iq(from, &publish_large(SERVICE, from, 200_000))
                .await
                .is_ok(),
            is_accepted,
            "{from}"
        );
    }
}

#[tokio::test]
async fn blocked_user_cannot_bypass_block_through_service() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    let mut romeo = world.harness.online(ROMEO).await;
    let last_item = ("send_last_published_item", "on_sub_and_presence");
    create(&mut juliet, "wall", &[("publish_model", "open"), last_item]).await;
    create(&mut juliet, "club", &[("access_model", "authorize")]).await;
    crate::subscribe(&mut juliet, "wall").await;
    let entry = |state| format!("<subscription jid='{JULIET_BARE}' subscription='{state}'/>");
    let change = |node, state| {
        owner_set(
            SERVICE,
            &format!("<subscriptions node='{node}'>{}</subscriptions>", entry(state)),
        )
    };
    for node in ["his", "insult"] {
        create(&mut romeo, node, &[]).await;
        assert_succeeds(&mut romeo, &change(node, "subscribed")).await;
    }
    juliet.skips();
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>";
    juliet.sends(block).await;
    for request in [
        publish(SERVICE, "his", "1"),
        publish(SERVICE, "wall", "1"),
        change("insult", "none"),
    ] {
        assert_succeeds(&mut romeo, &request).await;
    }
    crate::subscribe(&mut romeo, "club").await;
    let mut phone = world.harness.client("juliet@localhost/phone").await;
    phone.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty() && messages(&mut phone).is_empty());
    let his = send_iq(&mut romeo, &owner_get(SERVICE, "<subscriptions node='his'/>")).await;
    assert!(
        !his.contains(JULIET_BARE),
        "blocking should cancel the subscription: {his}"
    );
    assert_succeeds(&mut juliet, &publish(SERVICE, "wall", "2")).await;
    assert_eq!(messages(&mut juliet).len(), 1, "her own subscription should remain");
}

#[tokio::test]
async fn stranger_cannot_bypass_policy_by_subscribing_user() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    let router = &world.harness.router;
    let storage = router.storage();
    let host = router.hosts().id("localhost").expect("host should exist");
    let policies = storage.stranger_policies();
    let set = policies.set_for_host(host, storage::StrangerPolicy::Reject).await;
    set.expect("failed to store policy");
    router.replace_hosts(storage.hosts().list().await.expect("failed to list hosts"));
    let mut romeo = world.harness.online(ROMEO).await;
    create(
        &mut romeo,
        "spam",
        &[("send_last_published_item", "on_sub_and_presence")],
    )
    .await;
    create(&mut romeo, "news", &[]).await;
    crate::subscribe(&mut juliet, "news").await;
    juliet.skips();
    let entry = format!(
        "<subscriptions node='spam'><subscription jid='{JULIET_BARE}' subscription='subscribed'/></subscriptions>"
    );
    assert_succeeds(&mut romeo, &owner_set(SERVICE, &entry)).await;
    assert_succeeds(&mut romeo, &publish(SERVICE, "spam", "1")).await;
    let mut phone = world.harness.client("juliet@localhost/phone").await;
    phone.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty() && messages(&mut phone).is_empty());
    assert_succeeds(&mut romeo, &publish(SERVICE, "news", "1")).await;
    assert_eq!(
        messages(&mut juliet).len(),
        1,
        "her own subscription should still deliver"
    );
}

#[tokio::test]
async fn deferred_last_item_obeys_stranger_policy() {
    use storage::StrangerPolicy::{Deliver, Reject};
    for (policy, first) in [(Deliver, "node='spam'"), (Reject, "node='news'")] {
        let bounds = router::Settings {
            inbox_stanzas: 100,
            ..router::Settings::default()
        };
        let harness = Harness::with_router_settings(Default::default(), bounds).await;
        let mut juliet = harness.online(JULIET).await;
        let mut romeo = harness.online(ROMEO).await;
        for node in ["spam", "news"] {
            create(&mut romeo, node, &[("send_last_published_item", "on_sub_and_presence")]).await;
            assert_succeeds(&mut romeo, &publish(SERVICE, node, "1")).await;
        }
        crate::subscribe(&mut juliet, "news").await;
        let entry = format!("<subscription jid='{JULIET_BARE}' subscription='subscribed'/>");
        let change = format!("<subscriptions node='spam'>{entry}</subscriptions>");
        assert_succeeds(&mut romeo, &owner_set(SERVICE, &change)).await;

        let router = &harness.router;
        let host = router.hosts().id("localhost").unwrap();
        let policies = router.storage().stranger_policies();
        policies.set_for_host(host, policy).await.unwrap();
        router.replace_hosts(router.storage().hosts().list().await.unwrap());

        let mut phone = harness.client("juliet@localhost/phone").await;
        for _ in 0..60 {
            let filler = Stanza::iq(protocol::IqType::Result).id("filler");
            router.context().send_to_session(&phone.session, filler);
        }
        phone.sends("<presence/>").await;
        assert!(messages(&mut phone).is_empty(), "both items are deferred");
        phone.waits_for_stanza().await;
        let received = messages(&mut phone)[0].to_xml();
        assert!(received.contains(first), "{policy:?}: {received}");
    }
}

/// XEP-0060 §6.5.4.
#[tokio::test]
async fn long_lists_are_truncated_for_remote_servers() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[]).await;
    for id in ["1", "2", "3", "4", "5"] {
        assert_succeeds(&mut juliet, &publish_large(SERVICE, id, 50_000)).await;
    }
    let title = "t".repeat(1_000);
    for number in 0..70 {
        create(&mut juliet, &format!("{number:01000}"), &[("title", &title)]).await;
    }
    let nodes = format!(
        "<iq type='get' id='d' to='{SERVICE}'><query xmlns='{}'/></iq>",
        ns::DISCO_ITEMS
    );
    for request in [
        get(SERVICE, "<items node='n'/>"),
        get(SERVICE, "<items node='n' max_items='4'/>"),
        nodes,
    ] {
        let truncated = world.send_iq("remy@far.example/a", &request).await.unwrap();
        assert!(
            (100_000..128 * 1024).contains(&truncated.len()) && truncated.contains(ns::RSM),
            "{request}: {}",
            truncated.len()
        );
        assert!(!send_iq(&mut juliet, &request).await.contains(ns::RSM), "{request}");
    }
}

#[tokio::test]
async fn private_vcard4_is_hidden_from_vcard_temp_and_search() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    world.harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    juliet.skips();
    let mut romeo = world.harness.online(ROMEO).await;
    let mut tybalt = world.harness.online("tybalt@localhost/street").await;
    let photo = "<PHOTO><TYPE>image/png</TYPE><BINVAL>AAAA</BINVAL></PHOTO>";
    let card = format!("<vCard xmlns='vcard-temp'><N><FAMILY>Capulet</FAMILY></N>{photo}</vCard>");
    assert_succeeds(&mut juliet, &format!("<iq type='set' id='v'>{card}</iq>")).await;
    let read = format!("<iq type='get' id='v' to='{JULIET_BARE}'><vCard xmlns='vcard-temp'/></iq>");
    let search = "<iq type='set' id='s' to='localhost'><query xmlns='jabber:iq:search'><last>cap</last></query></iq>";
    for (model, for_contacts, for_strangers) in [
        ("open", true, true),
        ("presence", true, false),
        ("whitelist", false, false),
    ] {
        let form = form("node_config", &[("access_model", model)]);
        assert_succeeds(
            &mut juliet,
            &owner_set(
                JULIET_BARE,
                &format!("<configure node='urn:xmpp:vcard4'>{form}</configure>"),
            ),
        )
        .await;
        for (client, is_shown) in [
            (&mut juliet, true),
            (&mut romeo, for_contacts),
            (&mut tybalt, for_strangers),
        ] {
            for request in [read.as_str(), search] {
                assert_eq!(
                    send_iq(client, request).await.contains("Capulet"),
                    is_shown,
                    "{model} {request}"
                );
            }
        }
        for from in ["remy@far.example/a", "room@muc.far.example/remy"] {
            let response = world.send_iq(from, &read).await.unwrap();
            assert_eq!(
                (response.contains("Capulet"), response.contains("PHOTO")),
                (for_strangers, true),
                "{model}"
            );
        }
    }
    assert_succeeds(
        &mut juliet,
        &owner_set(JULIET_BARE, "<delete node='urn:xmpp:avatar:data'/>"),
    )
    .await;
    assert_eq!(
        world.send_iq("remy@far.example/a", &read).await,
        Err("service-unavailable")
    );
    assert_succeeds(&mut juliet, &owner_set(JULIET_BARE, "<delete node='urn:xmpp:vcard4'/>")).await;
    assert!(!send_iq(&mut tybalt, &read).await.contains("Capulet"));
}

#[tokio::test]
async fn malformed_access_restriction_is_rejected() {
    let (_world, mut juliet) = World::open(Settings::default()).await;
    let field = |var: &str, inside: &str| format!("<field var='{var}'>{inside}</field>");
    let x = |kind: &str, fields: &str| format!("<x xmlns='jabber:x:data' {kind}>{fields}</x>");
    let submit = |fields: &str| x("type='submit'", fields);
    let private = "<value>whitelist</value>";
    let open = "<value>open</value>";
    let model = field("pubsub#access_model", private);
    let item = "<publish node='n'><item><p xmlns='urn:p'/></item></publish>";
    let mut requests = vec![
        format!("{item}<configure>{}</configure>", submit(&model)),
        format!(
            "{item}<publish-options xmlns='urn:x'>{}</publish-options>",
            submit(&model)
        ),
        format!("{item}{}", submit(&model)),
        format!(
            "<create node='n'/><publish-options>{}</publish-options>",
            submit(&model)
        ),
        format!("<create node='n'><configure>{}</configure></create>", submit(&model)),
        "<create node='n'/><configure access='whitelist'/>".to_owned(),
    ];
    for content in [
        x("", &model),
        x("type='cancel'", &model),
        format!("<x type='submit'>{model}</x>"),
        format!("{}{}", submit(""), submit(&model)),
        model.clone(),
        submit(&field("pubsub#access_model", "whitelist")),
        submit(&field("pubsub#access_model", "<value>private</value>")),
        submit(&field("pubsub#access_model", &format!("{open}{private}"))),
        submit(&format!("{model}{}", field("pubsub#access_model", open))),
        submit(&field("access-model", private)),
        submit(&field("pubsub#purge_offline", "<value>1</value>")),
    ] {
        requests.push(format!("{item}<publish-options>{content}</publish-options>"));
        requests.push(format!("<create node='n'/><configure>{content}</configure>"));
    }
    for request in requests {
        let response = send_iq(&mut juliet, &set(JULIET_BARE, &request)).await;
        assert!(
            response.starts_with("bad-request") || response.starts_with("not-acceptable"),
            "{request}: {response}"
        );
    }
    assert_eq!(
        send_iq(&mut juliet, &get(JULIET_BARE, "<items node='n'/>")).await,
        "item-not-found"
    );
    assert_succeeds(&mut juliet, &set(JULIET_BARE, item)).await;
    let configure = owner_set(
        JULIET_BARE,
        &format!("<configure node='n'>{}</configure>", x("", &model)),
    );
    assert_eq!(
        send_iq(&mut juliet, &configure).await,
        "bad-request text invalid-options"
    );
}

testkit::across_nodes![
    stranger_pep_subscriptions_are_limited_in_total_and_per_domain,
    service_subscriptions_are_limited_per_domain,
    blocked_user_cannot_bypass_block_through_service,
    private_vcard4_is_hidden_from_vcard_temp_and_search,
];
