//! Device tracking and revocation (XEP-0494).

use storage::{AccountId, Credentials, Cutoff, Device, DeviceUse, Devices, NewToken};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    a_device_keeps_its_place_and_what_is_known,
    a_device_has_access_by_the_present_password_or_a_token,
    a_revoked_device_loses_its_tokens,
    the_number_of_devices_is_limited,
    old_devices_are_deleted,
    devices_of_deleted_accounts_are_left_out,
);

fn used(client: &str, at: i64) -> DeviceUse {
    DeviceUse {
        client: client.to_owned(),
        resource: format!("{client}-1"),
        software: None,
        name: None,
        credentials_version: None,
        at: storage::time(at),
    }
}

async fn list(g: &Fixture, account: AccountId) -> Vec<Device> {
    g.storage.devices().list(account).await.unwrap()
}

async fn clients(g: &Fixture, account: AccountId) -> Vec<String> {
    let devices = list(g, account).await;
    devices.into_iter().map(|device| device.client).collect()
}

async fn issue(g: &Fixture, account: AccountId, client: &str) {
    let token = NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![1; 32],
        expires_at: storage::time(START + SECOND),
        credentials_version: 0,
        revocations_version: 0,
    };
    let tokens = g.storage.tokens();
    assert!(tokens.issue(account, client, &token, None).await.unwrap());
}

async fn a_device_keeps_its_place_and_what_is_known(g: Fixture) {
    let devices = g.storage.devices();
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let first = DeviceUse {
        software: Some("Gajim".to_owned()),
        name: Some("Juliet's laptop".to_owned()),
        credentials_version: Some(0),
        ..used("a", START)
    };
    devices.record(&[(juliet, first.clone())]).await.unwrap();
    devices.record(&[(romeo, used("a", START))]).await.unwrap();
    devices.record(&[(juliet, used("A", START + 1))]).await.unwrap();
    let again = DeviceUse {
        resource: "other".to_owned(),
        ..used("a", START + 2)
    };
    devices.record(&[(juliet, again)]).await.unwrap();
    let found = list(&g, juliet).await;
    assert_eq!(found.len(), 2);
    let expected = Device {
        id: found[0].id,
        client: "a".to_owned(),
        resource: "other".to_owned(),
        software: first.software,
        name: first.name,
        knows_password: true,
        has_token: false,
        has_own_password: false,
        first_seen: storage::time(START),
        last_seen: storage::time(START + 2),
    };
    assert_eq!(found[0], expected);
    assert_eq!(devices.get(juliet, expected.id).await.unwrap(), Some(expected.clone()));
    assert_eq!(devices.get(romeo, expected.id).await.unwrap(), None);
}

async fn a_device_has_access_by_the_present_password_or_a_token(g: Fixture) {
    let devices = g.storage.devices();
    let juliet = g.account("juliet").await;
    let with_password = DeviceUse {
        credentials_version: Some(0),
        ..used("password", START)
    };
    devices.record(&[(juliet, with_password)]).await.unwrap();
    devices.record(&[(juliet, used("token", START))]).await.unwrap();
    issue(&g, juliet, "token").await;
    let access = |devices: Vec<Device>| -> Vec<(String, bool)> {
        let access = devices
            .into_iter()
            .map(|device| (device.client.clone(), device.has_access()));
        access.collect()
    };
    let both = [("token".to_owned(), true), ("password".to_owned(), true)];
    assert_eq!(access(list(&g, juliet).await), both);
    g.time.advance(SECOND);
    let expired = [("token".to_owned(), false), ("password".to_owned(), true)];
    assert_eq!(access(list(&g, juliet).await), expired);
    let accounts = g.storage.accounts();
    assert!(
        accounts
            .change_credentials(juliet, &Credentials::default())
            .await
            .unwrap()
    );
    assert!(list(&g, juliet).await.iter().all(|device| !device.has_access()));
}

async fn a_revoked_device_loses_its_tokens(g: Fixture) {
    let devices = g.storage.devices();
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let with_password = DeviceUse {
        credentials_version: Some(0),
        ..used("both", START)
    };
    devices.record(&[(juliet, with_password)]).await.unwrap();
    devices.record(&[(juliet, used("token", START + 1))]).await.unwrap();
    for client in ["both", "token", "other"] {
        issue(&g, juliet, client).await;
    }
    for device in list(&g, juliet).await.into_iter().filter(|it| it.client != "other") {
        assert_eq!(devices.revoke(romeo, device.id).await.unwrap(), None);
        assert_eq!(devices.revoke(juliet, device.id).await.unwrap(), Some(device));
    }
    let mut left = list(&g, juliet).await;
    left.retain(|it| it.client != "other");
    assert_eq!(left.len(), 1, "the device that knows the password should remain");
    assert_eq!((left[0].client.as_str(), left[0].has_token), ("both", false));
    let tokens = g.storage.tokens();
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

async fn the_number_of_devices_is_limited(g: Fixture) {
    let juliet = g.account("juliet").await;
    for number in 0..=Devices::MAX_PER_ACCOUNT {
        let used = used(&number.to_string(), START - number);
        g.storage.devices().record(&[(juliet, used)]).await.unwrap();
    }
    let found = clients(&g, juliet).await;
    assert_eq!(found.len(), 64);
    assert_eq!((found[0].as_str(), found[63].as_str()), ("0", "63"));
}

async fn old_devices_are_deleted(g: Fixture) {
    let devices = g.storage.devices();
    let juliet = g.account("juliet").await;
    for (client, at) in [("old", START), ("new", START + 1)] {
        devices.record(&[(juliet, used(client, at))]).await.unwrap();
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
    assert_eq!(clients(&g, juliet).await, ["new"]);
}

async fn devices_of_deleted_accounts_are_left_out(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    g.storage.accounts().delete(juliet).await.unwrap();
    let uses = [(juliet, used("late", START)), (romeo, used("kept", START))];
    g.storage.devices().record(&uses).await.unwrap();
    assert_eq!(clients(&g, romeo).await, ["kept"]);
    assert!(clients(&g, juliet).await.is_empty());
}
