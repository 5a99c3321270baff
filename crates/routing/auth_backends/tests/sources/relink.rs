//! Linking accounts to their first identity after an upgrade, and relinking them with an owner's approval.

use auth_backends::Identity;
use protocol::Jid;
use serde_json::json;
use storage::Role;

use crate::{
    fake_backend::FakeBackend,
    fake_provider::FakeProvider,
    sso::start,
    world::{HOST, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, expect, problems},
};

fn jid(name: &str) -> Jid {
    Jid::from_parts(Some(name), HOST, None).unwrap()
}

async fn role(world: &World, name: &str) -> Option<Role> {
    let account = world.account(name).await.id;
    world.storage.administrators().role(account).await.unwrap()
}

fn set_user(backend: &FakeBackend, name: &str, id: &str) {
    backend.set(name, Some("secret"));
    backend.edit(name, |user| user.identity = Identity::from_id(id));
}

#[tokio::test]
async fn upgrade_links_existing_users_but_not_successors() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    for (name, data, has_left) in [
        ("admin", r#"{"name":"Admin@hearth.test","subjects":{}}"#, false),
        ("imported", "", false),
        ("resting", r#"{"name":"resting"}"#, true),
        ("gone", r#"{"name":"gone"}"#, true),
    ] {
        world.add_legacy_account(name, data, has_left).await;
    }
    world.make_owner("admin").await;
    world.make_owner("imported").await;
    set_user(&staff, "Admin@hearth.test", "1");
    set_user(&staff, "Imported", "2");
    world.check("admin", "secret", Ok("admin")).await;

    // Only an entry that exists at the first sync is treated as the former user.
    for name in ["resting", "gone"] {
        staff.set(name, None);
        staff.edit(name, |user| user.identity = Identity::from_id(name));
        world.sync("staff").await;
        set_user(&staff, name, name);
    }
    world.check("imported", "secret", Ok("imported")).await;
    world.check("resting", "secret", Ok("resting")).await;
    world.check("gone", "secret", Err(NOT_AUTHORIZED)).await;

    set_user(&staff, "Admin@hearth.test", "3");
    world.check("admin", "secret", Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn relink_accepts_one_new_identity_and_revokes_old_tokens() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    set_user(&staff, "kim", "1");
    let login = world.plain("kim", "secret").await.unwrap();
    let token = world.fast_token(&login).await.unwrap();
    expect(&world.fast("kim", &token).await, Ok("kim"), "before");

    set_user(&staff, "kim", "2");
    world.backends.relink("staff", &jid("kim"), None).await.unwrap();
    world.check("kim", "secret", Ok("kim")).await;
    expect(&world.fast("kim", &token).await, Err(NOT_AUTHORIZED), "after");
    set_user(&staff, "kim", "3");
    world.check("kim", "secret", Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn relink_survives_concurrent_account_change() {
    let (world, _provider) = start(&[("linked_backends", "local")]).await;
    world.make_owner("romeo").await;
    let romeo = jid("romeo");

    let relink = |name| world.backends.relink("oidc", &romeo, Some(name));
    let results = tokio::join!(relink("romeo"), relink("Romeo"), relink("ROMEO"));
    assert_eq!(results, (Ok(()), Ok(()), Ok(())));
}

#[tokio::test]
async fn relink_to_twin_requires_exact_name() {
    const TWIN: &str = "romeo@hearth.test";
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    world.make_owner("romeo").await;
    set_user(&staff, TWIN, "1");
    world.backends.relink("staff", &jid("romeo"), None).await.unwrap_err();
    world.check("romeo", PASSWORD, Ok("romeo")).await;

    world.backends.relink("staff", &jid("romeo"), Some(TWIN)).await.unwrap();
    world.check("romeo", "secret", Ok("romeo")).await;
}

#[tokio::test]
async fn approval_links_administrator_to_sso_once_and_expires() {
    let (world, provider) = start(&[("linked_backends", "local")]).await;
    let sso_login = async |subject: &str, name: &str| {
        provider.update_user(json!({"sub": subject, "preferred_username": name}));
        provider.sso_login(&world).await
    };
    world.make_owner("romeo").await;
    world.backends.relink("oidc", &jid("romeo"), None).await.unwrap();
    world.advance_clock(storage::days(8));
    assert_eq!(world.backends.relink_all(HOST, "oidc", true).await, Ok(0));
    assert_contains(
        &sso_login("1", "romeo").await.unwrap_err(),
        "belongs to an administrator",
    );

    world.backends.relink("oidc", &jid("romeo"), None).await.unwrap();
    sso_login("2", "Romeo").await.unwrap_err();
    assert!(sso_login("1", "romeo").await.unwrap().has_role);
    sso_login("3", "romeo").await.unwrap_err();

    let before = world.account("romeo").await.credentials_version;
    world.backends.relink("oidc", &jid("romeo"), None).await.unwrap();
    let relinked = sso_login("3", "romeo").await.unwrap();
    assert!(relinked.has_role);
    assert!(relinked.account.credentials_version > before);
}

#[tokio::test]
async fn rebuilt_directory_keeps_users_and_can_be_relinked() {
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let build = |generation: u32| {
        for name in NAMES.into_iter().chain(["leaver"]) {
            set_user(&staff, name, &format!("{name}{generation}"));
        }
    };
    build(1);
    world.sync("staff").await;
    staff.remove("leaver");
    world.sync("staff").await;

    world.make_owner("a").await;
    build(2);
    assert_contains(&problems(&world.backends.sync(HOST, "staff").await), "--all");
    assert_eq!(world.active_users("staff").await, NAMES);
    world.check("a", "secret", Err(NOT_AUTHORIZED)).await;

    assert_eq!(world.backends.relink_all(HOST, "staff", false).await, Ok(6));
    assert_eq!(world.sync("staff").await.user_count, 6);
    world.check("a", "secret", Ok("a")).await;
    assert_eq!(role(&world, "a").await, Some(Role::Owner));
    world.check("leaver", "secret", Err(NOT_AUTHORIZED)).await;

    assert_eq!(world.backends.relink_all(HOST, "staff", true).await, Ok(7));
    world.check("leaver", "secret", Ok("leaver")).await;
}

#[tokio::test]
async fn missing_ids_fail_logins_without_deprovisioning() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    set_user(&staff, "kim", "1");
    world.check("kim", "secret", Ok("kim")).await;

    set_user(&staff, "kim", "");
    world.check("kim", "secret", Err(TEMPORARY_FAILURE)).await;
    assert_contains(
        &problems(&world.backends.sync(HOST, "staff").await),
        "no longer sends user IDs",
    );
    assert_eq!(world.active_users("staff").await, ["kim"]);
}

#[tokio::test]
async fn revalidation_ignores_role_from_different_subject() {
    let (world, provider) = start(&[("readers", "audit")]).await;
    let juliet = provider.sso_login(&world).await.unwrap().account.id;
    provider.update_user(json!({"sub": "id-2", "groups": ["audit"]}));
    world.sync("oidc").await;
    assert_eq!(world.storage.administrators().role(juliet).await.unwrap(), None);
    assert!(world.active_users("oidc").await.is_empty());
}

#[tokio::test]
async fn trusted_names_relax_spelling_but_not_identity_or_roles() {
    let (world, provider) = start(&[("linked_backends", "local"), ("trust_names", "true")]).await;
    world.add_account("boss").await;
    world.make_owner("boss").await;
    for (name, is_accepted) in [
        ("support", true),
        ("Romeo@hearth.test", true),
        ("romeo", false),
        ("boss", false),
    ] {
        provider.update_user(json!({"sub": name, "preferred_username": name}));
        assert_eq!(provider.sso_login(&world).await.is_ok(), is_accepted, "{name}");
    }
}

#[tokio::test]
async fn returning_last_owner_keeps_role_only_with_stable_id() {
    for (id, expected) in [("1", Some(Role::Owner)), ("", None)] {
        let world = World::new().await;
        let [staff] = world.fakes(["staff"]);
        set_user(&staff, "kim", id);
        set_user(&staff, "lee", "2");
        world.sync("staff").await;
        world.make_owner("kim").await;

        staff.remove("kim");
        world.sync("staff").await;
        assert_eq!(world.active_users("staff").await, ["lee"]);

        set_user(&staff, "kim", id);
        world.check("kim", "secret", Ok("kim")).await;
        assert_eq!(role(&world, "kim").await, expected, "ID {id:?}");
    }
}

#[tokio::test]
async fn expired_refresh_token_suspends_manually_granted_role() {
    let (world, provider) = start(&[]).await;
    provider.sso_login(&world).await.unwrap();
    world.make_owner("juliet").await;
    world.make_owner("romeo").await;
    let romeo = world.account("romeo").await.id;
    let administrators = world.storage.administrators();
    assert!(!administrators.is_last_owner(romeo).await.unwrap());

    provider.state.lock().refresh = Some(100);
    world.sync("oidc").await;
    assert!(world.active_users("oidc").await.is_empty());
    assert!(administrators.is_last_owner(romeo).await.unwrap());

    assert!(provider.sso_login(&world).await.unwrap().has_role);
    assert_eq!(role(&world, "juliet").await, Some(Role::Owner));
}

#[tokio::test]
async fn new_issuer_gets_neither_refresh_tokens_nor_administrators() {
    let (world, old) = start(&[]).await;
    old.sso_login(&world).await.unwrap();
    world.make_owner("juliet").await;

    let new = FakeProvider::start().await;
    world.configure(&[new.oidc(&[])]);
    assert_contains(
        &problems(&world.backends.sync(HOST, "oidc").await),
        "failed to decrypt a refresh token",
    );
    assert_contains(&new.sso_login(&world).await.unwrap_err(), "belongs to an administrator");

    world.backends.relink("oidc", &jid("juliet"), None).await.unwrap();
    assert!(new.sso_login(&world).await.unwrap().has_role);
}
