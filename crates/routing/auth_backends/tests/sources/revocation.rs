//! Revocation when a backend reports a new password, removes a user, or is itself removed.

use auth::DeviceSecret;
use protocol::Jid;
use storage::{DevicePassword, PushDevice, Role};
use testkit::client::Connect;

use crate::world::{HOST, NOT_AUTHORIZED, World, backend_config};

/// Issues a web client device password to Ann and checks that it works.
async fn open_web_client(world: &World) -> DeviceSecret {
    let secret = DeviceSecret::new(&[7; 32]);
    let ann = world.account("ann").await;
    let expires_at = storage::later(world.storage.now(), storage::days(1));
    let authenticator = &world.authenticator;
    let added =
        authenticator.add_device_password(&ann, DevicePassword::NO_BACKEND, "Browser", &secret, Some(expires_at));
    added.await.unwrap();
    world.check("ann", secret.reveal(), Ok("ann")).await;
    secret
}

async fn check_password_reset(detect_change: impl AsyncFn(&World)) {
    let (world, server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("stolen"));
    let jid = Jid::from_parts(Some("ann"), HOST, None).unwrap();
    let login = Connect::DirectTls(server.direct_tls).log_in_plain(&jid, "stolen").await;
    let mut thief = login.unwrap().bind("desk").await.unwrap();
    let web_client = open_web_client(&world).await;
    let ann = world.account("ann").await.id;
    let push = world.storage.push_registrations();
    push.enable(ann, "push.example", "node", &PushDevice::default(), None)
        .await
        .unwrap();
    world.sync("staff").await;
    thief.receive_all().await;
    assert_eq!(push.list(ann).await.unwrap().len(), 1);

    staff.set("ann", Some("replaced"));
    detect_change(&world).await;
    assert_eq!(push.list(ann).await.unwrap(), []);
    assert!(thief.wait_for_close().await.is_some());
    world.check("ann", web_client.reveal(), Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn password_reset_revokes_access_at_next_sync() {
    check_password_reset(async |world: &World| _ = world.sync("staff").await).await;
}

#[tokio::test]
async fn password_reset_revokes_access_at_next_login() {
    check_password_reset(async |world: &World| world.check("ann", "replaced", Ok("ann")).await).await;
}

#[tokio::test]
async fn role_survives_outage_but_not_departure() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.set("ben", Some("secret"));
    world.sync("staff").await;
    let ann = world.account("ann").await.id;
    let ben = world.account("ben").await.id;
    let administrators = world.storage.administrators();
    for account in [ann, ben] {
        administrators.grant(account, Role::Owner, "a test").await.unwrap();
    }

    staff.remove("ann");
    world.sync("staff").await;
    staff.state.lock().is_unavailable = true;
    world.backends.sync(HOST, "staff").await;
    assert_eq!(administrators.role(ben).await.unwrap(), Some(Role::Owner));
    assert_eq!(administrators.role(ann).await.unwrap(), None);
}

#[tokio::test]
async fn web_client_login_is_revoked_with_its_backend() {
    let world = World::new().await;
    let config = backend_config("http", &[]);
    let [staff] = world.fakes([config.name.as_str()]);
    staff.set("ann", Some("secret"));
    world.sync(&config.name).await;
    let web_client = open_web_client(&world).await;

    world.configure(&[]);
    world.backends.revoke_backend_access(&config).await.unwrap();
    world.check("ann", web_client.reveal(), Err(NOT_AUTHORIZED)).await;
}
