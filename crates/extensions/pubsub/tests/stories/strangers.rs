//! Limits on strangers, blocked users and remote servers.

use protocol::{Kind, Stanza, StanzaError, ns};
use pubsub::Settings;
use testkit::{
    other_servers::OtherServers,
    test_router::{Client, Harness},
};

use crate::{
    JULIET, ROMEO, SERVICE, ask, change_settings, create, does, form, get, owner_get, owner_set, publish, set,
};

const HERS: &str = "juliet@localhost";

/// The server under test and simulated remote servers.
struct World {
    harness: Harness,
    others: OtherServers,
}

impl World {
    async fn open(settings: Settings) -> (Self, Client) {
        let harness = Harness::open().await;
        change_settings(&harness, settings).await;
        let (others, juliet) = (OtherServers::of(&harness.router), harness.online(JULIET).await);
        (Self { harness, others }, juliet)
    }

    /// Sends a request from a remote JID. Returns the response as XML, or the error condition.
    async fn ask(&self, from: &str, request: &str) -> Result<String, &'static str> {
        self.harness
            .arrives(&request.replacen(' ', &format!(" from='{from}' "), 1))
            .await;
        let answer = self
            .others
            .take()
            .into_iter()
            .find(|stanza| matches!(stanza.kind, Kind::Iq(_)));
        let answer = answer.expect("request should get a response");
        StanzaError::of(&answer).map_or_else(|| Ok(answer.to_xml()), |error| Err(error.condition.as_str()))
    }

    /// Tries to subscribe `count` fabricated JIDs under `domain`, and returns how many succeed.
    async fn subscribe(&self, to: &str, domain: &str, count: usize) -> usize {
        let mut subscribed = 0;
        for number in 0..count {
            let jid = format!("u@{number}.{domain}");
            let request = set(to, &format!("<subscribe node='n' jid='{jid}'/>"));
            subscribed += usize::from(self.ask(&jid, &request).await.is_ok());
        }
        subscribed
    }
}

/// Creates PEP node `n` on Juliet's account.
async fn create_own(juliet: &mut Client, fields: &[(&str, &str)]) {
    let form = form("node_config", fields);
    does(
        juliet,
        &set(HERS, &format!("<create node='n'/><configure>{form}</configure>")),
    )
    .await;
}

fn large(to: &str, id: &str, bytes: usize) -> String {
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
async fn strangers_get_a_part_of_the_subscriptions_to_an_account_and_a_domain_a_part_of_that() {
    let settings = Settings {
        max_subscriptions: 240,
        ..Settings::default()
    };
    let (world, mut juliet) = World::open(settings).await;
    world.harness.make_contacts(HERS, "romeo@localhost").await;
    juliet.skips();
    create_own(&mut juliet, &[("access_model", "open")]).await;
    assert_eq!(world.subscribe(HERS, "spam.example", 105).await, 100);
    assert_eq!(world.subscribe(HERS, "junk.example", 25).await, 20);
    let mut romeo = world.harness.online(ROMEO).await;
    romeo.skips();
    does(&mut romeo, &set(HERS, "<subscribe node='n' jid='romeo@localhost'/>")).await;
}

#[tokio::test]
async fn a_domain_gets_a_part_of_the_subscriptions_at_the_service() {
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
async fn hundreds_of_a_partner_subscribe_at_the_service_and_only_some_requests_reach_the_owner() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("access_model", "authorize")]).await;
    assert_eq!(world.subscribe(SERVICE, "partner.example", 200).await, 200);
    assert_eq!(messages(&mut juliet).len(), 50);
}

#[tokio::test]
async fn a_stranger_cannot_ask_an_account_for_approval_again_and_again() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create_own(&mut juliet, &[("access_model", "authorize")]).await;
    for _ in 0..60 {
        world.subscribe(HERS, "spam.example", 1).await;
        let unsubscribe = set(HERS, "<unsubscribe node='n' jid='u@0.spam.example'/>");
        let _ = world.ask("u@0.spam.example", &unsubscribe).await;
    }
    assert_eq!(messages(&mut juliet).len(), 50);
    assert_eq!(world.subscribe(HERS, "partner.example", 1).await, 1);
}

#[tokio::test]
async fn strangers_who_publish_leave_the_owner_space() {
    let settings = Settings {
        max_bytes: 40_000,
        ..Settings::default()
    };
    let (world, mut juliet) = World::open(settings).await;
    create_own(&mut juliet, &[("publish_model", "open"), ("max_items", "max")]).await;
    for (from, is_taken) in [
        ("a@spam.example", true),
        ("b@sub.spam.example", false),
        ("a@two.example", true),
        ("a@three.example", true),
        ("a@four.example", false),
    ] {
        assert_eq!(
            world.ask(from, &large(HERS, from, 9_000)).await.is_ok(),
            is_taken,
            "{from}"
        );
    }
    juliet.skips();
    does(&mut juliet, &large(HERS, "own", 9_000)).await;
}

#[tokio::test]
async fn a_domain_that_floods_a_full_node_pushes_out_its_own_items() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("publish_model", "open"), ("max_items", "4")]).await;
    does(&mut juliet, &publish(SERVICE, "n", "own")).await;
    for number in 0..10 {
        let request = publish(SERVICE, "n", &number.to_string());
        world.ask(&format!("u{number}@spam.example"), &request).await.unwrap();
    }
    let items = ask(&mut juliet, &get(SERVICE, "<items node='n'/>")).await;
    let kept = ["own", "6", "7", "9"].map(|id| items.contains(&format!("id='{id}'")));
    assert_eq!(kept, [true, false, true, true], "{items}");
}

#[tokio::test]
async fn a_remote_publisher_pays_for_the_notifications() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[("publish_model", "open")]).await;
    // The subscribers are offline, which keeps the test cheap, but each item still uses up minutes of the rate limit.
    let entries: String = (0..1_000)
        .map(|number| format!("<subscription jid='u{number}@localhost' subscription='subscribed'/>"))
        .collect();
    does(
        &mut juliet,
        &owner_set(SERVICE, &format!("<subscriptions node='n'>{entries}</subscriptions>")),
    )
    .await;
    for (from, is_taken) in [
        ("a@spam.example", true),
        ("b@spam.example", false),
        ("a@partner.example", true),
    ] {
        assert_eq!(
            world.ask(from, &large(SERVICE, from, 200_000)).await.is_ok(),
            is_taken,
            "{from}"
        );
    }
}

#[tokio::test]
async fn a_blocked_user_does_not_write_by_way_of_the_service() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    let mut romeo = world.harness.online(ROMEO).await;
    let last_item = ("send_last_published_item", "on_sub_and_presence");
    create(&mut juliet, "wall", &[("publish_model", "open"), last_item]).await;
    create(&mut juliet, "club", &[("access_model", "authorize")]).await;
    crate::subscribe(&mut juliet, "wall").await;
    let entry = |state| format!("<subscription jid='{HERS}' subscription='{state}'/>");
    let change = |node, state| {
        owner_set(
            SERVICE,
            &format!("<subscriptions node='{node}'>{}</subscriptions>", entry(state)),
        )
    };
    for node in ["his", "insult"] {
        create(&mut romeo, node, &[]).await;
        does(&mut romeo, &change(node, "subscribed")).await;
    }
    juliet.skips();
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>";
    juliet.sends(block).await;
    for request in [
        publish(SERVICE, "his", "1"),
        publish(SERVICE, "wall", "1"),
        change("insult", "none"),
    ] {
        does(&mut romeo, &request).await;
    }
    crate::subscribe(&mut romeo, "club").await;
    let mut phone = world.harness.client("juliet@localhost/phone").await;
    phone.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty() && messages(&mut phone).is_empty());
    let his = ask(&mut romeo, &owner_get(SERVICE, "<subscriptions node='his'/>")).await;
    assert!(!his.contains(HERS), "blocking should cancel the subscription: {his}");
    does(&mut juliet, &publish(SERVICE, "wall", "2")).await;
    assert_eq!(messages(&mut juliet).len(), 1, "her own subscription should remain");
}

#[tokio::test]
async fn a_stranger_gets_no_text_past_a_policy_by_subscribing_the_user() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    let router = &world.harness.router;
    let (storage, host) = (router.storage(), router.hosts().id("localhost").expect("host should exist"));
    let policies = storage.stranger_policies();
    let set = policies.set_for_host(host, storage::StrangerPolicy::Refuse).await;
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
    let entry =
        format!("<subscriptions node='spam'><subscription jid='{HERS}' subscription='subscribed'/></subscriptions>");
    does(&mut romeo, &owner_set(SERVICE, &entry)).await;
    does(&mut romeo, &publish(SERVICE, "spam", "1")).await;
    let mut phone = world.harness.client("juliet@localhost/phone").await;
    phone.sends("<presence/>").await;
    assert!(messages(&mut juliet).is_empty() && messages(&mut phone).is_empty());
    does(&mut romeo, &publish(SERVICE, "news", "1")).await;
    assert_eq!(messages(&mut juliet).len(), 1, "her own subscription should still deliver");
}

#[tokio::test]
async fn a_last_item_deferred_for_a_slow_client_obeys_the_stranger_policy() {
    use storage::StrangerPolicy::{Deliver, Refuse};
    for (policy, first) in [(Deliver, "node='spam'"), (Refuse, "node='news'")] {
        let bounds = router::Settings {
            inbox_stanzas: 100,
            ..router::Settings::default()
        };
        let harness = Harness::bounded(Default::default(), bounds).await;
        let mut juliet = harness.online(JULIET).await;
        let mut romeo = harness.online(ROMEO).await;
        for node in ["spam", "news"] {
            create(&mut romeo, node, &[("send_last_published_item", "on_sub_and_presence")]).await;
            does(&mut romeo, &publish(SERVICE, node, "1")).await;
        }
        crate::subscribe(&mut juliet, "news").await;
        let entry = format!("<subscription jid='{HERS}' subscription='subscribed'/>");
        let change = format!("<subscriptions node='spam'>{entry}</subscriptions>");
        does(&mut romeo, &owner_set(SERVICE, &change)).await;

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
        phone.waits().await;
        let received = messages(&mut phone)[0].to_xml();
        assert!(received.contains(first), "{policy:?}: {received}");
    }
}

/// XEP-0060 §6.5.4.
#[tokio::test]
async fn long_lists_are_cut_for_other_servers() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    create(&mut juliet, "n", &[]).await;
    for id in ["1", "2", "3", "4", "5"] {
        does(&mut juliet, &large(SERVICE, id, 50_000)).await;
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
        let cut = world.ask("remy@far.example/a", &request).await.unwrap();
        assert!(
            (100_000..128 * 1024).contains(&cut.len()) && cut.contains(ns::RSM),
            "{request}: {}",
            cut.len()
        );
        assert!(!ask(&mut juliet, &request).await.contains(ns::RSM), "{request}");
    }
}

#[tokio::test]
async fn a_private_vcard4_is_not_in_the_old_vcard_or_in_the_search() {
    let (world, mut juliet) = World::open(Settings::default()).await;
    world.harness.make_contacts(HERS, "romeo@localhost").await;
    juliet.skips();
    let mut romeo = world.harness.online(ROMEO).await;
    let mut tybalt = world.harness.online("tybalt@localhost/street").await;
    let photo = "<PHOTO><TYPE>image/png</TYPE><BINVAL>AAAA</BINVAL></PHOTO>";
    let card = format!("<vCard xmlns='vcard-temp'><N><FAMILY>Capulet</FAMILY></N>{photo}</vCard>");
    does(&mut juliet, &format!("<iq type='set' id='v'>{card}</iq>")).await;
    let read = format!("<iq type='get' id='v' to='{HERS}'><vCard xmlns='vcard-temp'/></iq>");
    let search = "<iq type='set' id='s' to='localhost'><query xmlns='jabber:iq:search'><last>cap</last></query></iq>";
    for (model, for_contacts, for_strangers) in [
        ("open", true, true),
        ("presence", true, false),
        ("whitelist", false, false),
    ] {
        let form = form("node_config", &[("access_model", model)]);
        does(
            &mut juliet,
            &owner_set(HERS, &format!("<configure node='urn:xmpp:vcard4'>{form}</configure>")),
        )
        .await;
        for (client, is_shown) in [
            (&mut juliet, true),
            (&mut romeo, for_contacts),
            (&mut tybalt, for_strangers),
        ] {
            for request in [read.as_str(), search] {
                assert_eq!(
                    ask(client, request).await.contains("Capulet"),
                    is_shown,
                    "{model} {request}"
                );
            }
        }
        for from in ["remy@far.example/a", "room@muc.far.example/remy"] {
            let answer = world.ask(from, &read).await.unwrap();
            assert_eq!(
                (answer.contains("Capulet"), answer.contains("PHOTO")),
                (for_strangers, true),
                "{model}"
            );
        }
    }
    does(&mut juliet, &owner_set(HERS, "<delete node='urn:xmpp:avatar:data'/>")).await;
    assert_eq!(world.ask("remy@far.example/a", &read).await, Err("service-unavailable"));
    does(&mut juliet, &owner_set(HERS, "<delete node='urn:xmpp:vcard4'/>")).await;
    assert!(!ask(&mut tybalt, &read).await.contains("Capulet"));
}

#[tokio::test]
async fn a_wish_for_protection_that_cannot_be_read_is_refused() {
    let (_world, mut juliet) = World::open(Settings::default()).await;
    let field = |var: &str, inside: &str| format!("<field var='{var}'>{inside}</field>");
    let x = |kind: &str, fields: &str| format!("<x xmlns='jabber:x:data' {kind}>{fields}</x>");
    let submit = |fields: &str| x("type='submit'", fields);
    let (private, open) = ("<value>whitelist</value>", "<value>open</value>");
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
        let answer = ask(&mut juliet, &set(HERS, &request)).await;
        assert!(
            answer.starts_with("bad-request") || answer.starts_with("not-acceptable"),
            "{request}: {answer}"
        );
    }
    assert_eq!(
        ask(&mut juliet, &get(HERS, "<items node='n'/>")).await,
        "item-not-found"
    );
    does(&mut juliet, &set(HERS, item)).await;
    let configure = owner_set(HERS, &format!("<configure node='n'>{}</configure>", x("", &model)));
    assert_eq!(ask(&mut juliet, &configure).await, "bad-request text invalid-options");
}

testkit::across_nodes![
    strangers_get_a_part_of_the_subscriptions_to_an_account_and_a_domain_a_part_of_that,
    a_domain_gets_a_part_of_the_subscriptions_at_the_service,
    a_blocked_user_does_not_write_by_way_of_the_service,
    a_private_vcard4_is_not_in_the_old_vcard_or_in_the_search,
];
