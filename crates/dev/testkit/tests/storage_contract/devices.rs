//! Device tracking and revocation (XEP-0494).

use storage::{AccountId, Credentials, Cutoff, Device, DeviceActivity, Devices, NewToken};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    update_preserves_device_identity_and_metadata,
    device_access_requires_current_password_or_token,
    revoked_device_loses_tokens,
    devices_per_account_are_limited,
    listing_token_holders_evicts_surplus_devices,
    old_devices_are_deleted,
    devices_of_deleted_accounts_are_skipped,
);

fn device_use(client: &str, at: i64) -> DeviceActivity {
    DeviceActivity {
        client: client.to_owned(),
        resource: format!("{client}-1"),
        software: None,
        name: None,
        credentials_version: None,
        at: storage::time(at),
    }
}

async fn list(fx: &Fixture, account: AccountId) -> Vec<Device> {
    fx.storage.devices().list(account).await.unwrap()
}

async fn clients(fx: &Fixture, account: AccountId) -> Vec<String> {
    let devices = list(fx, account).await;
    devices.into_iter().map(|device| device.client).collect()
}

async fn issue_token(fx: &Fixture, account: AccountId, client: &str) {
    let token = NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![1; 32],
        expires_at: storage::time(START + SECOND),
        credentials_version: 0,
        revocations_version: 0,
    };
    let tokens = fx.storage.tokens();
    assert!(tokens.issue(account, client, &token, None).await.unwrap());
}

async fn update_preserves_device_identity_and_metadata(fx: Fixture) {
    let devices = fx.storage.devices();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let first = DeviceActivity {
        software: Some("Gajim".to_owned()),
        name: Some("Juliet's laptop".to_owned()),
        credentials_version: Some(0),
        ..device_use("a", START)
    };
    devices.record(&[(juliet, first.clone())]).await.unwrap();
    devices.record(&[(romeo, device_use("a", START))]).await.unwrap();
    devices.record(&[(juliet, device_use("A", START + 1))]).await.unwrap();
    let again = DeviceActivity {
        resource: "other".to_owned(),
        ..device_use("a", START + 2)
    };
    devices.record(&[(juliet, again)]).await.unwrap();
    let found = list(&fx, juliet).await;
    assert_eq!(found.len(), 2);
    let expected = Device {
        id: found[0].id,
        client: "a".to_owned(),
        resource: "other".to_owned(),
        software: first.software,
        name: first.name,
        knows_password: true,
        has_token: false,
        has_device_password: false,
        first_seen: storage::time(START),
        last_seen: storage::time(START + 2),
    };
    assert_eq!(found[0], expected);
    assert_eq!(devices.get(juliet, expected.id).await.unwrap(), Some(expected.clone()));
    assert_eq!(devices.get(romeo, expected.id).await.unwrap(), None);
}

async fn device_access_requires_current_password_or_token(fx: Fixture) {
    let devices = fx.storage.devices();
    let juliet = fx.account("juliet").await;
    let with_password = DeviceActivity {
        credentials_version: Some(0),
        ..device_use("password", START)
    };
    devices.record(&[(juliet, with_password)]).await.unwrap();
    devices.record(&[(juliet, device_use("token", START))]).await.unwrap();
    issue_token(&fx, juliet, "token").await;
    let access = |devices: Vec<Device>| -> Vec<(String, bool)> {
        let access = devices
            .into_iter()
            .map(|device| (device.client.clone(), device.has_access()));
        access.collect()
    };
    let both = [("token".to_owned(), true), ("password".to_owned(), true)];
    assert_eq!(access(list(&fx, juliet).await), both);
    fx.time.advance(SECOND);
    let expired = [("token".to_owned(), false), ("password".to_owned(), true)];
    assert_eq!(access(list(&fx, juliet).await), expired);
    let accounts = fx.storage.accounts();
    assert!(
        accounts
            .change_credentials(juliet, &Credentials::default())
            .await
            .unwrap()
    );
    assert!(list(&fx, juliet).await.iter().all(|device| !device.has_access()));
}

async fn revoked_device_loses_tokens(fx: Fixture) {
    let devices = fx.storage.devices();
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let with_password = DeviceActivity {
        credentials_version: Some(0),
        ..device_use("both", START)
    };
    devices.record(&[(juliet, with_password)]).await.unwrap();
    devices
        .record(&[(juliet, device_use("token", START + 1))])
        .await
        .unwrap();
    for client in ["both", "token", "other"] {
        issue_token(&fx, juliet, client).await;
    }
    for device in list(&fx, juliet).await.into_iter().filter(|it| it.client != "other") {
        assert_eq!(devices.revoke(romeo, device.id).await.unwrap(), None);
        assert_eq!(devices.revoke(juliet, device.id).await.unwrap(), Some(device));
    }
    let mut remaining = list(&fx, juliet).await;
    remaining.retain(|it| it.client != "other");
    assert_eq!(remaining.len(), 1, "the device that knows the password should remain");
    assert_eq!((remaining[0].client.as_str(), remaining[0].has_token), ("both", false));
    let tokens = fx.storage.tokens();
    let renewed = NewToken {
        mechanism: "HT-SHA-256-NONE".to_owned(),
        secret: vec![2; 32],
        expires_at: storage::time(START + SECOND),
        credentials_version: 0,
        revocations_version: 0,
    };
    assert!(
        !tokens.issue(juliet, "token", &renewed, None).await.unwrap(),
        "a login that predates the revocation should not get a new token"
    );
    assert_eq!(tokens.find(juliet, "token").await.unwrap().len(), 0);
    assert_eq!(tokens.find(juliet, "other").await.unwrap().len(), 1);
}

async fn devices_per_account_are_limited(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    for number in 0..=Devices::MAX_PER_ACCOUNT {
        let usage = device_use(&number.to_string(), START - number);
        fx.storage.devices().record(&[(juliet, usage)]).await.unwrap();
    }
    let found = clients(&fx, juliet).await;
    assert_eq!(found.len(), 64);
    assert_eq!((found[0].as_str(), found[63].as_str()), ("0", "63"));
}

/// Otherwise clients that obtain tokens but never bind a resource could add any number of devices.
async fn listing_token_holders_evicts_surplus_devices(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let uses = (0..Devices::MAX_PER_ACCOUNT).map(|number| (juliet, device_use(&number.to_string(), START - number)));
    fx.storage.devices().record(&uses.collect::<Vec<_>>()).await.unwrap();
    issue_token(&fx, juliet, "expiring").await;
    assert_eq!(clients(&fx, juliet).await.len(), 65, "token holders should be exempt");

    fx.database.execute("DELETE FROM tokens").await.unwrap();
    issue_token(&fx, juliet, "next").await;
    let found = clients(&fx, juliet).await;
    assert_eq!(found.len(), 65);
    assert!(!found.contains(&"63".to_owned()), "{found:?}");
}

async fn old_devices_are_deleted(fx: Fixture) {
    let devices = fx.storage.devices();
    let juliet = fx.account("juliet").await;
    for (client, at) in [("old", START), ("new", START + 1)] {
        devices.record(&[(juliet, device_use(client, at))]).await.unwrap();
    }
    assert_eq!(
        devices
            .delete_unused(Cutoff::for_test(storage::time(START)))
            .await
            .unwrap(),
        0
    );
    assert_eq!(
        devices
            .delete_unused(Cutoff::for_test(storage::time(START + 1)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(clients(&fx, juliet).await, ["new"]);
}

async fn devices_of_deleted_accounts_are_skipped(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    fx.storage.accounts().delete(juliet).await.unwrap();
    let uses = [(juliet, device_use("late", START)), (romeo, device_use("kept", START))];
    fx.storage.devices().record(&uses).await.unwrap();
    assert_eq!(clients(&fx, romeo).await, ["kept"]);
    assert!(clients(&fx, juliet).await.is_empty());
}
