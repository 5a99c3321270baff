//! Revocation when a backend reports a new password, removes a user, or is itself removed.

use auth::DeviceSecret;
use protocol::Jid;
use storage::{DevicePassword, PushDevice, Role};
use testkit::client::Connect;

use crate::world::{HOST, REFUSED, World, source};

/// Issues a web client device password to Ann and checks that it works.
async fn open_web_chat(world: &World) -> DeviceSecret {
    let secret = DeviceSecret::new(&[7; 32]);
    let ann = world.account("ann").await;
    let expires_at = storage::later(world.storage.now(), storage::days(1));
    let authenticator = &world.authenticator;
    let added =
        authenticator.add_device_password(&ann, DevicePassword::OWN_SOURCE, "Browser", &secret, Some(expires_at));
    added.await.unwrap();
    world.check("ann", secret.reveal(), Ok("ann")).await;
    secret
}

async fn check_password_reset(notice: impl AsyncFn(&World)) {
    let (world, server) = World::with_server().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("stolen"));
    let jid = Jid::from_parts(Some("ann"), HOST, None).unwrap();
    let login = Connect::DirectTls(server.direct_tls).log_in_plain(&jid, "stolen").await;
    let mut thief = login.unwrap().bind("desk").await.unwrap();
    let web_chat = open_web_chat(&world).await;
    let ann = world.account("ann").await.id;
    let push = world.storage.push_services();
    push.enable(ann, "push.example", "node", &PushDevice::default(), None)
        .await
        .unwrap();
    world.compare("staff").await;
    thief.all().await;
    assert_eq!(push.list(ann).await.unwrap().len(), 1);

    staff.set("ann", Some("replaced"));
    notice(&world).await;
    assert_eq!(push.list(ann).await.unwrap(), []);
    assert!(thief.end().await.is_some());
    world.check("ann", web_chat.reveal(), Err(REFUSED)).await;
}

#[tokio::test]
async fn password_reset_ends_access_at_the_next_sync() {
    check_password_reset(async |world: &World| _ = world.compare("staff").await).await;
}

#[tokio::test]
async fn password_reset_ends_access_at_the_next_login() {
    check_password_reset(async |world: &World| world.check("ann", "replaced", Ok("ann")).await).await;
}

#[tokio::test]
async fn role_survives_an_outage_but_not_the_departure() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("ann", Some("secret"));
    staff.set("ben", Some("secret"));
    world.compare("staff").await;
    let ann = world.account("ann").await.id;
    let ben = world.account("ben").await.id;
    let administrators = world.storage.administrators();
    for account in [ann, ben] {
        administrators.grant(account, Role::Owner, "a test").await.unwrap();
    }

    staff.remove("ann");
    world.compare("staff").await;
    staff.state.lock().is_away = true;
    world.sources.compare(HOST, "staff").await;
    assert_eq!(administrators.role(ben).await.unwrap(), Some(Role::Owner));
    assert_eq!(administrators.role(ann).await.unwrap(), None);
}

#[tokio::test]
async fn web_chat_login_ends_with_its_backend() {
    let world = World::new().await;
    let config = source("http", &[]);
    let [staff] = world.fakes([config.name.as_str()]);
    staff.set("ann", Some("secret"));
    world.compare(&config.name).await;
    let web_chat = open_web_chat(&world).await;

    world.configure(&[]);
    world.sources.forget(&config).await.unwrap();
    world.check("ann", web_chat.reveal(), Err(REFUSED)).await;
}
