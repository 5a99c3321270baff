//! Per-device passwords issued after single sign-on.

use std::time::Duration;

use auth::{DeviceSecret, PasswordError};
use serde_json::json;
use storage::Account;

use crate::{
    sso::start,
    world::{HOST, NOT_AUTHORIZED, PASSWORD, World, connection, expect},
};

async fn add_device(world: &World, account: &Account, number: u8) -> DeviceSecret {
    let secret = DeviceSecret::new(&[number; 32]);
    world
        .authenticator
        .add_device_password(account, "oidc", "Phone", &secret, None)
        .await
        .unwrap();
    secret
}

/// Tries a password with each mechanism.
async fn check(world: &World, name: &str, password: &str, expected: Result<&str, &str>) {
    world.check(name, password, expected).await;
    for mechanism in ["SCRAM-SHA-1", "SCRAM-SHA-256"] {
        expect(&world.scram(mechanism, name, password).await, expected, mechanism);
    }
}

#[tokio::test]
async fn device_password_works_until_revoked() {
    let (world, provider) = start(&[]).await;
    let juliet = provider.sso_login(&world).await.unwrap().account;
    let phone = add_device(&world, &juliet, 1).await;
    let tablet = add_device(&world, &juliet, 2).await;
    for device in [&phone, &tablet] {
        check(&world, "juliet", device.reveal(), Ok("juliet")).await;
        check(&world, "romeo", device.reveal(), Err(NOT_AUTHORIZED)).await;
    }
    check(
        &world,
        "juliet",
        DeviceSecret::new(&[3; 32]).reveal(),
        Err(NOT_AUTHORIZED),
    )
    .await;
    check(&world, "juliet", PASSWORD, Err(NOT_AUTHORIZED)).await;
    check(&world, "romeo", PASSWORD, Ok("romeo")).await;

    let login = world.scram("SCRAM-SHA-256", "juliet", phone.reveal()).await.unwrap();
    assert_eq!(login.device, Some(phone.client_id()));
    assert!(!world.authenticator.is_device_revoked(&login).await.unwrap());
    let devices = world.storage.devices().list(juliet.id).await.unwrap();
    let device = devices
        .iter()
        .find(|device| device.client == phone.client_id())
        .unwrap();
    world.storage.devices().revoke(juliet.id, device.id).await.unwrap();
    assert!(world.authenticator.is_device_revoked(&login).await.unwrap());
    check(&world, "juliet", phone.reveal(), Err(NOT_AUTHORIZED)).await;
    check(&world, "juliet", tablet.reveal(), Ok("juliet")).await;
}

#[tokio::test]
async fn device_password_is_chat_only_and_revoked_with_its_backend() {
    let (world, provider) = start(&[]).await;
    let phone = add_device(&world, &provider.sso_login(&world).await.unwrap().account, 1).await;
    let login = world.plain("juliet", phone.reveal()).await.unwrap();
    assert_eq!(
        world.fast_token(&login).await,
        None,
        "a FAST token would outlive the device password"
    );
    let at_console = world
        .authenticator
        .check_password(HOST, "juliet", phone.reveal(), connection().address);
    assert!(at_console.await.is_err());

    world.configure(&[provider.jwt(&[("hide_scram", "false")])]);
    check(&world, "juliet", phone.reveal(), Err(NOT_AUTHORIZED)).await;
    world.backends.revoke_backend_access(&provider.oidc(&[])).await.unwrap();
    world.configure(&[provider.oidc(&[])]);
    check(&world, "juliet", phone.reveal(), Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn deprovisioning_permanently_revokes_device_passwords() {
    let (world, provider) = start(&[]).await;
    let juliet = provider.sso_login(&world).await.unwrap().account;
    let phone = add_device(&world, &juliet, 1).await;
    world.sync("oidc").await;
    check(&world, "juliet", phone.reveal(), Ok("juliet")).await;

    let user = provider.state.lock().user.take();
    world.sync("oidc").await;
    check(&world, "juliet", phone.reveal(), Err(NOT_AUTHORIZED)).await;
    let late = world
        .authenticator
        .add_device_password(&juliet, "oidc", "Late", &phone, None)
        .await;
    assert!(matches!(late, Err(PasswordError::OutdatedLogin)), "{late:?}");

    provider.state.lock().user = user;
    provider.sso_login(&world).await.unwrap();
    check(&world, "juliet", phone.reveal(), Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn local_password_works_alongside_device_passwords() {
    let (world, provider) = start(&[("linked_backends", "local")]).await;
    provider.update_user(json!({"preferred_username": "romeo"}));
    let phone = add_device(&world, &provider.sso_login(&world).await.unwrap().account, 1).await;
    check(&world, "romeo", phone.reveal(), Ok("romeo")).await;
    check(&world, "romeo", PASSWORD, Ok("romeo")).await;

    let token = world
        .fast_token(&world.plain("romeo", PASSWORD).await.unwrap())
        .await
        .unwrap();
    provider.state.lock().user = None;
    world.sync("oidc").await;
    expect(
        &world.fast("romeo", &token).await,
        Ok("romeo"),
        "device that used the local password",
    );
    check(&world, "romeo", phone.reveal(), Err(NOT_AUTHORIZED)).await;
    check(&world, "romeo", PASSWORD, Ok("romeo")).await;
}

#[tokio::test]
async fn browser_password_expires() {
    let (world, provider) = start(&[]).await;
    let juliet = provider.sso_login(&world).await.unwrap().account;
    let secret = DeviceSecret::new(&[1; 32]);
    let expires_at = storage::later(world.storage.now(), Duration::from_hours(1));
    world
        .authenticator
        .add_device_password(&juliet, "oidc", "Browser", &secret, Some(expires_at))
        .await
        .unwrap();
    world.check("juliet", secret.reveal(), Ok("juliet")).await;
    world.advance_clock(Duration::from_hours(1));
    world.check("juliet", secret.reveal(), Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn device_password_is_never_sent_to_backend() {
    let world = World::new().await;
    let [directory] = world.fakes(["directory"]);
    directory.set("juliet", Some("capulet"));
    world.check("juliet", "capulet", Ok("juliet")).await;
    world
        .check("juliet", DeviceSecret::new(&[1; 32]).reveal(), Err(NOT_AUTHORIZED))
        .await;
    assert_eq!(directory.state.lock().seen_passwords, ["capulet"]);
}
