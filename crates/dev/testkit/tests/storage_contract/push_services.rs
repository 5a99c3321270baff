//! Push notification registrations (XEP-0357).

use std::time::Duration;

use storage::{AccountId, Credentials, DeviceUse, PushDevice, PushService, PushServices, StorageError};

use crate::Fixture;

on_every_database!(
    a_registration_replaces_the_one_with_the_same_node,
    registrations_are_deleted_by_node_or_by_service,
    a_registration_ends_after_many_refusals_or_a_week_of_failures,
    the_number_and_size_of_registrations_are_limited,
    registrations_end_with_the_access_of_their_device,
);

const SERVICE: &str = "push.example";

fn device(resource: &str) -> PushDevice<'_> {
    PushDevice { resource, client: "id" }
}

async fn list(g: &Fixture, account: AccountId) -> Vec<PushService> {
    g.storage.push_services().list(account).await.unwrap()
}

async fn nodes(g: &Fixture, account: AccountId) -> Vec<String> {
    let services = list(g, account).await;
    services
        .into_iter()
        .map(|found| format!("{}/{}", found.service, found.node))
        .collect()
}

async fn a_registration_replaces_the_one_with_the_same_node(g: Fixture) {
    let services = g.storage.push_services();
    let juliet = g.account("juliet").await;
    services
        .enable(juliet, SERVICE, "a", &device("old"), Some(b"<x/>"))
        .await
        .unwrap();
    let old = list(&g, juliet).await.remove(0);
    assert_eq!(old.options.as_deref(), Some(&b"<x/>"[..]));
    services
        .enable(juliet, SERVICE, "A", &device("tablet"), None)
        .await
        .unwrap();
    services
        .enable(juliet, SERVICE, "a", &device("new"), None)
        .await
        .unwrap();
    let found = list(&g, juliet).await;
    let resources: Vec<&str> = found.iter().map(|found| found.resource.as_str()).collect();
    assert_eq!(resources, ["tablet", "new"]);
    assert_eq!(found[1].options, None);
    // A late error for the old registration must not affect the new one.
    services.failed(old.id, true, "forbidden").await.unwrap();
    assert_eq!(list(&g, juliet).await, found);
    services.set_resource(found[1].id, "newer").await.unwrap();
    let found = list(&g, juliet).await;
    assert_eq!(
        [&found[0].resource, &found[1].resource, &found[1].client],
        ["tablet", "newer", "id"]
    );
}

async fn registrations_are_deleted_by_node_or_by_service(g: Fixture) {
    let services = g.storage.push_services();
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    for account in [juliet, romeo] {
        for (service, node) in [(SERVICE, "a"), (SERVICE, "b"), ("other.example", "a"), (SERVICE, "c")] {
            services
                .enable(account, service, node, &device("phone"), None)
                .await
                .unwrap();
        }
    }
    services.disable(juliet, SERVICE, Some("a")).await.unwrap();
    assert_eq!(
        nodes(&g, juliet).await,
        ["push.example/b", "other.example/a", "push.example/c"]
    );
    services.disable(juliet, SERVICE, None).await.unwrap();
    assert_eq!(nodes(&g, juliet).await, ["other.example/a"]);
    assert_eq!(nodes(&g, romeo).await.len(), 4);
}

async fn a_registration_ends_after_many_refusals_or_a_week_of_failures(g: Fixture) {
    let services = g.storage.push_services();
    let juliet = g.account("juliet").await;
    services
        .enable(juliet, SERVICE, "a", &device("phone"), None)
        .await
        .unwrap();
    let fail = async |times, is_refusal| {
        let id = list(&g, juliet).await[0].id;
        for _ in 0..times {
            services.failed(id, is_refusal, "forbidden").await.unwrap();
        }
        list(&g, juliet).await.pop()
    };
    let max = PushServices::FAILURES_MAX;
    let state = async || {
        let state = services.states(juliet).await.unwrap().remove(0);
        (state.notified_at, state.error, state.failures.cast_signed())
    };
    assert_eq!(state().await, (None, None, 0));
    assert!(fail(max, false).await.unwrap().is_failing);
    assert_eq!(
        state().await,
        (Some(g.storage.now()), Some("forbidden".to_owned()), max)
    );
    g.time
        .pass(PushServices::FAILING_MAX.saturating_sub(Duration::from_micros(1)));
    services.succeeded(fail(max - 1, true).await.unwrap().id).await.unwrap();
    assert!(!list(&g, juliet).await[0].is_failing);
    assert_eq!(state().await, (Some(g.storage.now()), None, 0));

    // The success has reset both the failure counters and the one-week timer.
    g.time.advance(1);
    assert!(fail(1, true).await.is_some());
    g.time.pass(PushServices::FAILING_MAX);
    assert!(fail(max - 2, false).await.is_some());
    assert_eq!(fail(1, false).await, None);
    services
        .enable(juliet, SERVICE, "a", &device("phone"), None)
        .await
        .unwrap();
    assert_eq!(fail(max, true).await, None);
}

async fn the_number_and_size_of_registrations_are_limited(g: Fixture) {
    let services = g.storage.push_services();
    let juliet = g.account("juliet").await;
    for number in 0..=PushServices::MAX_PER_ACCOUNT {
        let node = number.to_string();
        services
            .enable(juliet, SERVICE, &node, &device("phone"), None)
            .await
            .unwrap();
    }
    let found = nodes(&g, juliet).await;
    assert_eq!(found.len(), 16);
    assert_eq!(found[0], "push.example/1");
    let long = "x".repeat(PushServices::OPTIONS_MAX_BYTES + 1);
    for (node, options) in [(&long[..1024], None), ("a", Some(long.as_bytes()))] {
        let refused = services.enable(juliet, SERVICE, node, &device("phone"), options).await;
        assert!(matches!(refused, Err(StorageError::TooLarge { .. })), "{refused:?}");
    }
}

async fn registrations_end_with_the_access_of_their_device(g: Fixture) {
    let (services, accounts, devices) = (g.storage.push_services(), g.storage.accounts(), g.storage.devices());
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let all = [
        ("phone", "p"),
        ("former", "p"),
        ("old", ""),
        ("older", ""),
        ("desk", "d"),
        ("desk", "thief"),
    ];
    for account in [juliet, romeo] {
        for (node, (resource, client)) in all.into_iter().enumerate() {
            let (node, device) = (node.to_string(), PushDevice { resource, client });
            services.enable(account, SERVICE, &node, &device, None).await.unwrap();
        }
    }

    let left = async || list(&g, juliet).await.into_iter().map(|it| it.node).collect::<String>();
    for ((resource, client), expected) in [(all[0], "2345"), (all[2], "345")] {
        let used = DeviceUse {
            client: client.to_owned(),
            resource: resource.to_owned(),
            software: None,
            name: None,
            credentials_version: None,
            at: storage::time(1),
        };
        devices.record(&[(juliet, used)]).await.unwrap();
        let id = devices.list(juliet).await.unwrap()[0].id;
        devices.revoke(juliet, id).await.unwrap();
        assert_eq!(left().await, expected);
    }

    let keys = accounts.credentials(juliet).await.unwrap().unwrap();
    assert!(accounts.upgrade_credentials(juliet, &keys, &keys).await.unwrap());
    assert_eq!(left().await, "345");
    let (keys, desk) = (
        Credentials::default(),
        PushDevice {
            resource: "desk",
            client: "d",
        },
    );
    accounts.change_own_credentials(juliet, 0, &desk, &keys).await.unwrap();
    assert_eq!(left().await, "4");
    accounts.change_credentials(juliet, &keys).await.unwrap();
    assert_eq!(left().await, "");

    let outdated = storage::LoginVersions {
        credentials: 0,
        revocations: 0,
    };
    assert!(
        services
            .enable_for_login(juliet, Some(outdated), SERVICE, "late", &desk, None)
            .await
            .is_err()
    );

    assert_eq!(list(&g, romeo).await.len(), all.len());
    accounts.set_lock(romeo, Some(&storage::Lock::default())).await.unwrap();
    assert_eq!(list(&g, romeo).await, []);
}
