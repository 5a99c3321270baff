//! Push notification registrations (XEP-0357).

use std::time::Duration;

use storage::{AccountId, Credentials, DeviceActivity, PushDevice, PushRegistration, PushRegistrations, StorageError};

use crate::Fixture;

on_every_database!(
    registration_replaces_previous_for_same_node,
    registrations_are_deleted_by_node_or_by_service,
    registration_is_removed_after_repeated_rejections_or_week_of_failures,
    registration_count_and_size_are_limited,
    registrations_are_removed_when_device_loses_access,
);

const SERVICE: &str = "push.example";

fn device(resource: &str) -> PushDevice<'_> {
    PushDevice { resource, client: "id" }
}

async fn list(fx: &Fixture, account: AccountId) -> Vec<PushRegistration> {
    fx.storage.push_registrations().list(account).await.unwrap()
}

async fn nodes(fx: &Fixture, account: AccountId) -> Vec<String> {
    let services = list(fx, account).await;
    services
        .into_iter()
        .map(|found| format!("{}/{}", found.service, found.node))
        .collect()
}

async fn registration_replaces_previous_for_same_node(fx: Fixture) {
    let services = fx.storage.push_registrations();
    let juliet = fx.account("juliet").await;
    services
        .enable(juliet, SERVICE, "a", &device("old"), Some(b"<x/>"))
        .await
        .unwrap();
    let old = list(&fx, juliet).await.remove(0);
    assert_eq!(old.options.as_deref(), Some(&b"<x/>"[..]));
    services
        .enable(juliet, SERVICE, "A", &device("tablet"), None)
        .await
        .unwrap();
    services
        .enable(juliet, SERVICE, "a", &device("new"), None)
        .await
        .unwrap();
    let found = list(&fx, juliet).await;
    let resources: Vec<&str> = found.iter().map(|found| found.resource.as_str()).collect();
    assert_eq!(resources, ["tablet", "new"]);
    assert_eq!(found[1].options, None);
    // A late error for the old registration must not affect the new one.
    services.record_failure(old.id, true, "forbidden").await.unwrap();
    assert_eq!(list(&fx, juliet).await, found);
    services.set_resource(found[1].id, "newer").await.unwrap();
    let found = list(&fx, juliet).await;
    assert_eq!(
        [&found[0].resource, &found[1].resource, &found[1].client],
        ["tablet", "newer", "id"]
    );
}

async fn registrations_are_deleted_by_node_or_by_service(fx: Fixture) {
    let services = fx.storage.push_registrations();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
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
        nodes(&fx, juliet).await,
        ["push.example/b", "other.example/a", "push.example/c"]
    );
    services.disable(juliet, SERVICE, None).await.unwrap();
    assert_eq!(nodes(&fx, juliet).await, ["other.example/a"]);
    assert_eq!(nodes(&fx, romeo).await.len(), 4);
}

async fn registration_is_removed_after_repeated_rejections_or_week_of_failures(fx: Fixture) {
    let services = fx.storage.push_registrations();
    let juliet = fx.account("juliet").await;
    services
        .enable(juliet, SERVICE, "a", &device("phone"), None)
        .await
        .unwrap();
    let fail = async |times, is_rejection| {
        let id = list(&fx, juliet).await[0].id;
        for _ in 0..times {
            services.record_failure(id, is_rejection, "forbidden").await.unwrap();
        }
        list(&fx, juliet).await.pop()
    };
    let max = PushRegistrations::MAX_FAILURES;
    let state = async || {
        let state = services.states(juliet).await.unwrap().remove(0);
        (state.notified_at, state.error, state.failures.cast_signed())
    };
    assert_eq!(state().await, (None, None, 0));
    assert!(fail(max, false).await.unwrap().is_failing);
    assert_eq!(
        state().await,
        (Some(fx.storage.now()), Some("forbidden".to_owned()), max)
    );
    fx.time
        .advance_by(PushRegistrations::MAX_OUTAGE.saturating_sub(Duration::from_micros(1)));
    services
        .record_success(fail(max - 1, true).await.unwrap().id)
        .await
        .unwrap();
    assert!(!list(&fx, juliet).await[0].is_failing);
    assert_eq!(state().await, (Some(fx.storage.now()), None, 0));

    // The success has reset both the failure counters and the one-week timer.
    fx.time.advance(1);
    assert!(fail(1, true).await.is_some());
    fx.time.advance_by(PushRegistrations::MAX_OUTAGE);
    assert!(fail(max - 2, false).await.is_some());
    assert_eq!(fail(1, false).await, None);
    services
        .enable(juliet, SERVICE, "a", &device("phone"), None)
        .await
        .unwrap();
    assert_eq!(fail(max, true).await, None);
}

async fn registration_count_and_size_are_limited(fx: Fixture) {
    let services = fx.storage.push_registrations();
    let juliet = fx.account("juliet").await;
    for number in 0..=PushRegistrations::MAX_PER_ACCOUNT {
        let node = number.to_string();
        services
            .enable(juliet, SERVICE, &node, &device("phone"), None)
            .await
            .unwrap();
    }
    let found = nodes(&fx, juliet).await;
    assert_eq!(found.len(), 16);
    assert_eq!(found[0], "push.example/1");
    let long = "x".repeat(PushRegistrations::OPTIONS_MAX_BYTES + 1);
    for (node, options) in [(&long[..1024], None), ("a", Some(long.as_bytes()))] {
        let rejected = services.enable(juliet, SERVICE, node, &device("phone"), options).await;
        assert!(matches!(rejected, Err(StorageError::TooLarge { .. })), "{rejected:?}");
    }
}

async fn registrations_are_removed_when_device_loses_access(fx: Fixture) {
    let services = fx.storage.push_registrations();
    let accounts = fx.storage.accounts();
    let devices = fx.storage.devices();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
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
            let node = node.to_string();
            let device = PushDevice { resource, client };
            services.enable(account, SERVICE, &node, &device, None).await.unwrap();
        }
    }

    let remaining = async || {
        list(&fx, juliet)
            .await
            .into_iter()
            .map(|it| it.node)
            .collect::<String>()
    };
    for ((resource, client), expected) in [(all[0], "2345"), (all[2], "345")] {
        let usage = DeviceActivity {
            client: client.to_owned(),
            resource: resource.to_owned(),
            software: None,
            name: None,
            credentials_version: None,
            at: storage::time(1),
        };
        devices.record(&[(juliet, usage)]).await.unwrap();
        let id = devices.list(juliet).await.unwrap()[0].id;
        devices.revoke(juliet, id).await.unwrap();
        assert_eq!(remaining().await, expected);
    }

    let keys = accounts.credentials(juliet).await.unwrap().unwrap();
    assert!(accounts.upgrade_credentials(juliet, &keys, &keys).await.unwrap());
    assert_eq!(remaining().await, "345");
    let keys = Credentials::default();
    let desk = PushDevice {
        resource: "desk",
        client: "d",
    };
    accounts.change_own_credentials(juliet, 0, &desk, &keys).await.unwrap();
    assert_eq!(remaining().await, "4");
    accounts.change_credentials(juliet, &keys).await.unwrap();
    assert_eq!(remaining().await, "");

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

    assert_eq!(list(&fx, romeo).await.len(), all.len());
    accounts.set_lock(romeo, Some(&storage::Lock::default())).await.unwrap();
    assert_eq!(list(&fx, romeo).await, []);
}
