//! The server-wide blocklist and shared blocklists.

use std::sync::Arc;
use testkit_ops::{Parts, list_definition};

use ops::{
    OpsError, Page, Role, Services,
    abuse::{
        Block, BlockAll, CheckBlocklist, Exempt, FollowBlocklist, ListBlocklist, ListSharedBlocklists,
        RemoveFromBlocklist, UnfollowBlocklist,
    },
    federation::UnblockDomain,
    properties::{SetProperty, ShowProperty},
};
use storage::AuditFilter;
use testkit::{
    test_cluster::ClusterHarness,
    test_router::{Harness, jid},
};

use crate::{administrator, local, reader, remote_servers::FakeServers};

const PROPERTY: &str = "s2s.blocked";

/// Builds the services for a running server or, if `is_running` is false, for a command without one.
fn open(harness: &Harness, is_running: bool) -> (Services, Arc<FakeServers>) {
    let servers = Arc::new(FakeServers::default());
    let parts = Parts {
        definitions: vec![list_definition(PROPERTY)],
        router: is_running.then(|| harness.router.clone()),
        ..Parts::new(harness.router.storage(), &harness.authenticator)
    };
    (
        Services {
            federation: servers.clone(),
            ..parts.services()
        },
        servers,
    )
}

async fn listed(fixture: &Services, after: &str) -> Vec<String> {
    let entries = fixture
        .call(
            &reader(),
            ListBlocklist {
                page: Page::after(after, 2),
            },
        )
        .await
        .unwrap()
        .entries;
    entries.into_iter().map(|entry| entry.jid).collect()
}

#[tokio::test]
async fn block_applies_immediately_closes_connections_and_reports_removals() {
    let harness = Harness::open().await;
    let (fixture, servers) = open(&harness, true);
    harness.account("juliet@localhost").await;
    let message = "<message type='chat' from='eve@bücher.example' to='juliet@localhost'><body>Buy</body></message>";
    harness.inject(message).await;
    let result = fixture
        .call(
            &local(),
            Block {
                address: " XN--bcher-kva.example. ".to_owned(),
                reason: Some("spam".to_owned()),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        (result.jid.as_str(), result.messages, result.closed_connections),
        ("bücher.example", 1, 2)
    );
    assert!(result.is_finished && result.all_nodes_confirmed);
    assert!(harness.router.blocklist().blocks(&jid("eve@bücher.example")));
    fixture
        .call(
            &local(),
            Block {
                address: "Eve@verona.example".to_owned(),
                reason: Some(String::new()),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        *servers.closed.lock().unwrap(),
        ["bücher.example"],
        "blocking one JID should not disconnect its domain"
    );

    fixture
        .call(
            &local(),
            Exempt {
                address: "adam@bücher.example".to_owned(),
                reason: Some(String::new()),
            },
        )
        .await
        .unwrap();
    for (address, is_blocked, entry) in [
        ("eve@chat.bücher.example", true, Some("bücher.example")),
        ("adam@bücher.example", false, Some("adam@bücher.example")),
        ("adam@verona.example", false, None),
    ] {
        let check = fixture
            .call(
                &reader(),
                CheckBlocklist {
                    address: address.to_owned(),
                },
            )
            .await
            .unwrap();
        assert_eq!(
            (check.is_blocked, check.entry.as_deref()),
            (is_blocked, entry),
            "{address}"
        );
    }
    fixture
        .call(
            &local(),
            RemoveFromBlocklist {
                address: "BÜCHER.example".to_owned(),
                keeps_exemption: false,
            },
        )
        .await
        .unwrap();
    assert!(!harness.router.blocklist().blocks(&jid("eve@bücher.example")));
    assert!(matches!(
        fixture
            .call(
                &local(),
                RemoveFromBlocklist {
                    address: "bücher.example".to_owned(),
                    keeps_exemption: false
                }
            )
            .await,
        Err(OpsError::InvalidInput(_))
    ));
}

#[tokio::test]
async fn local_and_invalid_jids_cannot_be_blocked() {
    let harness = Harness::open().await;
    for is_running in [true, false] {
        let (fixture, _) = open(&harness, is_running);
        for (address, expected) in [
            ("Localhost.", "is a local domain"),
            ("pubsub.example.net", "is a local domain"),
            ("juliet@localhost", "lock it instead"),
            ("eve@spam.example/phone", "is not a valid JID"),
            ("COM.", "a public suffix"),
            ("co.uk", "a public suffix"),
            ("github.io", "a public suffix"),
            ("two words", "is not a valid JID"),
            ("", "is not a valid JID"),
        ] {
            let error = fixture
                .call(
                    &local(),
                    Block {
                        address: address.to_owned(),
                        reason: Some(String::new()),
                    },
                )
                .await
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{address}: {error}");
        }
        assert!(
            fixture
                .call(
                    &local(),
                    Block {
                        address: "spam.example".to_owned(),
                        reason: Some("x".repeat(501))
                    }
                )
                .await
                .is_err()
        );
        assert!(listed(&fixture, "").await.is_empty());
    }
}

#[tokio::test]
async fn bulk_block_stops_at_first_invalid_entry() {
    let harness = Harness::open().await;
    let (fixture, servers) = open(&harness, true);
    let addresses = ["Spam.co.uk", "spam@com", "192.0.2.1", "[2001:db8::1]"];
    let blocked = fixture
        .call(
            &local(),
            BlockAll {
                addresses: addresses.map(str::to_owned).into(),
            },
        )
        .await
        .unwrap();
    assert_eq!(blocked, addresses.map(str::to_lowercase));
    assert_eq!(servers.closed.lock().unwrap().len(), 3);
    let rejected = fixture
        .call(
            &local(),
            BlockAll {
                addresses: ["a.example", "org", "b.example"].map(str::to_owned).into(),
            },
        )
        .await;
    assert!(matches!(rejected, Err(OpsError::InvalidInput(_))));
    for (address, expected) in [("eve@a.example", true), ("eve@b.example", false), ("a@b.com", false)] {
        assert_eq!(harness.router.blocklist().blocks(&jid(address)), expected, "{address}");
    }
}

#[tokio::test]
async fn unblocking_domain_keeps_exemption() {
    let harness = Harness::open().await;
    let (fixture, _) = open(&harness, true);
    fixture
        .call(
            &local(),
            Block {
                address: "spam.example".to_owned(),
                reason: Some(String::new()),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            Exempt {
                address: "good.example".to_owned(),
                reason: Some(String::new()),
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            UnblockDomain {
                domain: "spam.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(
        fixture
            .call(
                &local(),
                UnblockDomain {
                    domain: "good.example".to_owned()
                }
            )
            .await
            .is_err()
    );
    assert_eq!(listed(&fixture, "").await, ["good.example"]);
}

#[tokio::test]
async fn blocklist_changes_are_owner_only_and_attempts_are_audited() {
    let harness = Harness::open().await;
    let (fixture, _) = open(&harness, true);
    let host_admin = administrator("chief@localhost", Role::Host("localhost".into()));
    for actor in [&reader(), &host_admin] {
        for outcome in [
            fixture
                .call(
                    actor,
                    Block {
                        address: "spam.example".to_owned(),
                        reason: Some(String::new()),
                    },
                )
                .await
                .map(drop),
            fixture
                .call(
                    actor,
                    Exempt {
                        address: "spam.example".to_owned(),
                        reason: Some(String::new()),
                    },
                )
                .await,
            fixture
                .call(
                    actor,
                    RemoveFromBlocklist {
                        address: "spam.example".to_owned(),
                        keeps_exemption: false,
                    },
                )
                .await,
            fixture
                .call(
                    actor,
                    FollowBlocklist {
                        service: "rtbl.example".to_owned(),
                        node: "bans".to_owned(),
                        host: Some(String::new()),
                    },
                )
                .await,
            fixture
                .call(
                    actor,
                    UnfollowBlocklist {
                        service: "rtbl.example".to_owned(),
                        node: "bans".to_owned(),
                    },
                )
                .await,
            fixture
                .call(&host_admin, ListBlocklist { page: Page::first(1) })
                .await
                .map(drop),
            fixture
                .call(
                    &host_admin,
                    CheckBlocklist {
                        address: "spam.example".to_owned(),
                    },
                )
                .await
                .map(drop),
            fixture.call(&host_admin, ListSharedBlocklists {}).await.map(drop),
        ] {
            assert!(matches!(outcome, Err(OpsError::PermissionDenied { .. })), "{outcome:?}");
        }
    }
    let entries = harness.router.storage().audit().list(&AuditFilter::default(), 50).await;
    assert_eq!(entries.unwrap().len(), 10);
}

#[tokio::test]
async fn blocklist_includes_domains_from_property() {
    let harness = Harness::open().await;
    let (fixture, _) = open(&harness, false);
    let value = "C.example,a.example";
    fixture.call(&local(), SetProperty::new(PROPERTY, value)).await.unwrap();
    for domain in ["b.example", "c.example"] {
        assert!(
            !fixture
                .call(
                    &local(),
                    Block {
                        address: domain.to_owned(),
                        reason: Some(String::new())
                    }
                )
                .await
                .unwrap()
                .is_finished
        );
    }
    assert_eq!(listed(&fixture, "").await, ["a.example", "b.example"]);
    assert_eq!(listed(&fixture, "b.example").await, ["c.example"]);
    for domain in ["a.example", "c.example"] {
        fixture
            .call(
                &local(),
                RemoveFromBlocklist {
                    address: domain.to_owned(),
                    keeps_exemption: false,
                },
            )
            .await
            .unwrap();
    }
    assert_eq!(listed(&fixture, "").await, ["b.example"]);
}

#[tokio::test]
async fn block_reports_unresponsive_node_without_changing_property() {
    let cluster = ClusterHarness::open(2).await;
    let (fixture, _) = open(cluster.harness(1), true);
    assert!(
        fixture
            .call(
                &local(),
                Block {
                    address: "a.example".to_owned(),
                    reason: Some(String::new())
                }
            )
            .await
            .unwrap()
            .all_nodes_confirmed
    );
    cluster.time_out_requests(2, 1);
    assert!(
        !fixture
            .call(
                &local(),
                Block {
                    address: "b.example".to_owned(),
                    reason: Some(String::new())
                }
            )
            .await
            .unwrap()
            .all_nodes_confirmed
    );
    let property = fixture
        .call(
            &local(),
            ShowProperty {
                name: PROPERTY.to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(property.value.as_list().unwrap().is_empty());
}

#[tokio::test]
async fn check_names_shared_list_that_blocks_jid() {
    let harness = Harness::open().await;
    let (fixture, _) = open(&harness, true);
    assert!(
        fixture
            .call(
                &local(),
                FollowBlocklist {
                    service: "rtbl.example".to_owned(),
                    node: "bans".to_owned(),
                    host: Some("nowhere.example".to_owned())
                }
            )
            .await
            .is_err()
    );
    fixture
        .call(
            &local(),
            FollowBlocklist {
                service: "RTBL.example".to_owned(),
                node: "bans".to_owned(),
                host: Some(String::new()),
            },
        )
        .await
        .unwrap();
    let stored = harness.router.storage().blocklist();
    let list = stored.shared_lists().await.unwrap().remove(0);
    assert_eq!(list.host, "localhost");
    let entry = antispam::rtbl::hash("spam.example");
    stored.update_shared_entries(list.id, &[], &[entry], 9).await.unwrap();
    let check = fixture
        .call(
            &reader(),
            CheckBlocklist {
                address: "eve@spam.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        check.service.zip(check.node),
        Some(("rtbl.example".to_owned(), "bans".to_owned()))
    );
    fixture
        .call(
            &local(),
            UnfollowBlocklist {
                service: "rtbl.example".to_owned(),
                node: "bans".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(!harness.router.blocklist().blocks(&jid("eve@spam.example")));
    assert!(
        fixture
            .call(
                &local(),
                UnfollowBlocklist {
                    service: "rtbl.example".to_owned(),
                    node: "bans".to_owned()
                }
            )
            .await
            .is_err()
    );
}
