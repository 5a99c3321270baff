//! The block list of the server, and shared lists.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ops::{
    Applies, Audit, Blocklist, Catalogue, Check, Definition, Kind, OpsError, Pins, Properties, Role, Value, ValueScope,
};
use storage::AuditFilter;
use testkit::{
    test_cluster::ClusterHarness,
    test_router::{Harness, jid},
};
use text::StaticText;

use crate::{administrator, local, reader, remote_servers::FakeServers};

const PROPERTY: &str = "s2s.blocked";

/// The operations, as a running server has them or as a command without one does.
fn open(harness: &Harness, is_running: bool) -> (Blocklist, Properties, Arc<FakeServers>) {
    let any = Check {
        allowed: StaticText("anything"),
        is_allowed: |_| true,
    };
    let property = Definition {
        name: PROPERTY,
        doc: StaticText("Words."),
        kind: Kind::List(any),
        default: Value::List(Vec::new()),
        applies: Applies::Live,
        is_secret: false,
    };
    let (storage, catalogue) = (harness.router.storage(), Arc::new(Catalogue::new(vec![property])));
    let pins = Arc::new(ArcSwap::from_pointee(Pins::new()));
    let properties = Properties::new(storage.clone(), catalogue, pins, "node1".into());
    let (router, servers) = (
        is_running.then(|| harness.router.clone()),
        Arc::new(FakeServers::default()),
    );
    let audit = Audit::new(storage.clone(), "node1".into());
    let blocklist = Blocklist::new(storage.clone(), properties.clone(), router, servers.clone(), audit);
    (blocklist, properties, servers)
}

async fn listed(blocklist: &Blocklist, after: &str) -> Vec<String> {
    let entries = blocklist.list(&reader(), after, 2).await.unwrap();
    entries.into_iter().map(|entry| entry.jid).collect()
}

#[tokio::test]
async fn a_block_holds_at_once_closes_connections_and_says_what_it_removed() {
    let harness = Harness::open().await;
    let (blocklist, _, servers) = open(&harness, true);
    harness.account("juliet@localhost").await;
    let message = "<message type='chat' from='eve@bücher.example' to='juliet@localhost'><body>Buy</body></message>";
    harness.arrives(message).await;
    let result = blocklist
        .block(&local(), " XN--bcher-kva.example. ", "spam")
        .await
        .unwrap();
    assert_eq!(
        (result.jid.as_str(), result.removed.messages, result.connections),
        ("bücher.example", 1, 2)
    );
    assert!(result.is_finished && result.is_everywhere);
    assert!(harness.router.blocklist().blocks(&jid("eve@bücher.example")));
    blocklist.block(&local(), "Eve@verona.example", "").await.unwrap();
    assert_eq!(
        *servers.closed.lock().unwrap(),
        ["bücher.example"],
        "others at Verona stay connected"
    );

    blocklist.exempt(&local(), "adam@bücher.example", "").await.unwrap();
    for (address, is_blocked, entry) in [
        ("eve@chat.bücher.example", true, Some("bücher.example")),
        ("adam@bücher.example", false, Some("adam@bücher.example")),
        ("adam@verona.example", false, None),
    ] {
        let check = blocklist.check(&reader(), address).await.unwrap();
        assert_eq!(
            (check.is_blocked, check.entry.as_deref()),
            (is_blocked, entry),
            "{address}"
        );
    }
    blocklist.remove(&local(), "BÜCHER.example").await.unwrap();
    assert!(!harness.router.blocklist().blocks(&jid("eve@bücher.example")));
    assert!(matches!(
        blocklist.remove(&local(), "bücher.example").await,
        Err(OpsError::Field(_))
    ));
}

#[tokio::test]
async fn addresses_of_this_server_and_other_texts_are_refused() {
    let harness = Harness::open().await;
    for is_running in [true, false] {
        let (blocklist, ..) = open(&harness, is_running);
        for (address, why) in [
            ("Localhost.", "belongs to this server"),
            ("pubsub.example.net", "belongs to this server"),
            ("juliet@localhost", "lock it instead"),
            ("eve@spam.example/phone", "neither an address"),
            ("COM.", "an ending of domains"),
            ("co.uk", "an ending of domains"),
            ("github.io", "an ending of domains"),
            ("two words", "neither an address"),
            ("", "neither an address"),
        ] {
            let error = blocklist.block(&local(), address, "").await.unwrap_err().to_string();
            assert!(error.contains(why), "{address}: {error}");
        }
        assert!(
            blocklist
                .block(&local(), "spam.example", &"x".repeat(501))
                .await
                .is_err()
        );
        assert!(listed(&blocklist, "").await.is_empty());
    }
}

#[tokio::test]
async fn a_list_is_blocked_up_to_its_first_refused_address() {
    let harness = Harness::open().await;
    let (blocklist, _, servers) = open(&harness, true);
    let addresses = ["Spam.co.uk", "spam@com", "192.0.2.1", "[2001:db8::1]"];
    let blocked = blocklist.block_all(&local(), &addresses).await.unwrap();
    assert_eq!(blocked, addresses.map(str::to_lowercase));
    assert_eq!(servers.closed.lock().unwrap().len(), 3);
    let refused = blocklist.block_all(&local(), &["a.example", "org", "b.example"]).await;
    assert!(matches!(refused, Err(OpsError::Field(_))));
    for (address, expected) in [("eve@a.example", true), ("eve@b.example", false), ("a@b.com", false)] {
        assert_eq!(harness.router.blocklist().blocks(&jid(address)), expected, "{address}");
    }
}

#[tokio::test]
async fn to_unblock_a_domain_leaves_its_exemption() {
    let harness = Harness::open().await;
    let (blocklist, ..) = open(&harness, true);
    blocklist.block(&local(), "spam.example", "").await.unwrap();
    blocklist.exempt(&local(), "good.example", "").await.unwrap();
    blocklist.unblock(&local(), "spam.example").await.unwrap();
    assert!(blocklist.unblock(&local(), "good.example").await.is_err());
    assert_eq!(listed(&blocklist, "").await, ["good.example"]);
}

#[tokio::test]
async fn only_owners_change_the_lists_and_the_audit_log_has_the_attempts() {
    let harness = Harness::open().await;
    let (blocklist, ..) = open(&harness, true);
    let chief = administrator("chief@localhost", Role::Host("localhost".into()));
    for actor in [&reader(), &chief] {
        for outcome in [
            blocklist.block(actor, "spam.example", "").await.map(|_| ()),
            blocklist.exempt(actor, "spam.example", "").await,
            blocklist.remove(actor, "spam.example").await,
            blocklist.follow(actor, "rtbl.example", "bans", "").await,
            blocklist.unfollow(actor, "rtbl.example", "bans").await,
            blocklist.list(&chief, "", 1).await.map(|_| ()),
            blocklist.check(&chief, "spam.example").await.map(|_| ()),
            blocklist.shared_lists(&chief).await.map(|_| ()),
        ] {
            assert!(matches!(outcome, Err(OpsError::Denied { .. })), "{outcome:?}");
        }
    }
    let entries = harness.router.storage().audit().list(&AuditFilter::default(), 50).await;
    assert_eq!(entries.unwrap().len(), 10);
}

#[tokio::test]
async fn domains_of_the_property_are_entries_of_the_same_list() {
    let harness = Harness::open().await;
    let (blocklist, properties, _) = open(&harness, false);
    let value = "C.example,a.example";
    properties
        .set(&local(), ValueScope::Cluster, PROPERTY, value)
        .await
        .unwrap();
    for domain in ["b.example", "c.example"] {
        assert!(!blocklist.block(&local(), domain, "").await.unwrap().is_finished);
    }
    assert_eq!(listed(&blocklist, "").await, ["a.example", "b.example"]);
    assert_eq!(listed(&blocklist, "b.example").await, ["c.example"]);
    for domain in ["a.example", "c.example"] {
        blocklist.remove(&local(), domain).await.unwrap();
    }
    assert_eq!(listed(&blocklist, "").await, ["b.example"]);
}

#[tokio::test]
async fn a_node_that_does_not_know_the_list_gets_a_blocked_domain_by_the_property() {
    let cluster = ClusterHarness::open(2).await;
    let (blocklist, properties, _) = open(cluster.harness(1), true);
    assert!(blocklist.block(&local(), "a.example", "").await.unwrap().is_everywhere);
    cluster.leave_unanswered(2, 1);
    assert!(!blocklist.block(&local(), "b.example", "").await.unwrap().is_everywhere);
    let property = properties.get(&local(), PROPERTY).await.unwrap();
    assert_eq!(property.value.as_list().unwrap(), ["b.example"]);
}

#[tokio::test]
async fn the_check_names_the_shared_list_that_blocks_an_address() {
    let harness = Harness::open().await;
    let (blocklist, ..) = open(&harness, true);
    assert!(
        blocklist
            .follow(&local(), "rtbl.example", "bans", "nowhere.example")
            .await
            .is_err()
    );
    blocklist.follow(&local(), "RTBL.example", "bans", "").await.unwrap();
    let stored = harness.router.storage().blocklist();
    let list = stored.shared_lists().await.unwrap().remove(0);
    assert_eq!(list.host, "localhost");
    let entry = router::rtbl::hash("spam.example");
    stored.change_shared(list.id, &[], &[entry], 9).await.unwrap();
    let check = blocklist.check(&reader(), "eve@spam.example").await.unwrap();
    assert_eq!(check.list, Some(("rtbl.example".to_owned(), "bans".to_owned())));
    blocklist.unfollow(&local(), "rtbl.example", "bans").await.unwrap();
    assert!(!harness.router.blocklist().blocks(&jid("eve@spam.example")));
    assert!(blocklist.unfollow(&local(), "rtbl.example", "bans").await.is_err());
}
