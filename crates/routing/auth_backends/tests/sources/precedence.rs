//! Backend precedence, and the backend checks applied to passwordless logins.

use auth::{ClientIdentity, ConnectionInfo, PasswordError};
use auth_backends::BackendConfig;
use protocol::sasl::Mechanism;
use storage::Role;

use crate::world::{
    DISABLED, HOST, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, connection, expect, outcome,
    skip_reason,
};

#[tokio::test]
async fn backend_is_usable_without_tls_only_from_plaintext_networks() {
    let world = World::new().await;
    let [_staff] = world.fakes(["staff"]);
    for (allows_plaintext, expected) in [(false, &[][..]), (true, &[Mechanism::Plain])] {
        let connection = ConnectionInfo {
            encrypted: false,
            allows_plaintext,
            ..connection()
        };
        assert_eq!(world.authenticator.offered_mechanisms(&connection), expected);
    }
}

#[tokio::test]
async fn first_matching_backend_decides_and_alone_receives_password() {
    let world = World::new().await;
    let [staff, shop] = world.fakes(["staff", "shop"]);
    assert_eq!(world.mechanisms(), ["PLAIN"]);
    staff.set("juliet", Some("capulet"));
    staff.set("tybalt", None);
    for name in ["juliet", "tybalt", "nurse"] {
        shop.set(name, Some("shopping"));
    }
    for (name, password, expected) in [
        ("juliet", "shopping", Err(NOT_AUTHORIZED)),
        ("Juliet", "capulet", Ok("juliet")),
        ("juliet", "shopping", Err(NOT_AUTHORIZED)),
        ("tybalt", "shopping", Err(NOT_AUTHORIZED)),
        ("nurse", "shopping", Ok("nurse")),
        ("romeo", PASSWORD, Ok("romeo")),
        ("nobody", "secret", Err(NOT_AUTHORIZED)),
    ] {
        world.check(name, password, expected).await;
    }
    assert_eq!(
        staff.state.lock().seen_passwords,
        ["shopping", "capulet", "shopping", "shopping"]
    );
    assert_eq!(shop.state.lock().seen_passwords, ["shopping"]);

    let report = world.sync("shop").await;
    for name in ["juliet", "tybalt"] {
        assert_contains(&skip_reason(&report, name), "belongs to the backend staff");
    }
    staff.remove("juliet");
    world.sync("staff").await;
    world.sync("shop").await;
    world.check("juliet", "shopping", Err(NOT_AUTHORIZED)).await;
    assert_eq!(
        world.active_users("shop").await,
        ["nurse"],
        "a name must not pass to a later backend"
    );
}

#[tokio::test]
async fn earlier_backend_adopts_account_and_revokes_logins() {
    let world = World::new().await;
    let [staff, shop] = world.fakes(["staff", "shop"]);
    let local = world.plain("romeo", PASSWORD).await.unwrap();
    let token = world.fast_token(&local).await.unwrap();
    expect(&world.fast("romeo", &token).await, Ok("romeo"), "token before");

    shop.set("romeo", Some("shopping"));
    world.check("romeo", PASSWORD, Err(NOT_AUTHORIZED)).await;
    assert_eq!(
        world.plain("romeo", "shopping").await.unwrap().account_id,
        local.account_id
    );
    expect(&world.fast("romeo", &token).await, Err(NOT_AUTHORIZED), "token after");
    let changed = world
        .authenticator
        .change_password(local.account_id.unwrap(), "another long one")
        .await;
    assert!(
        matches!(&changed, Err(PasswordError::ManagedByBackend(name)) if name == "shop"),
        "{changed:?}"
    );

    staff.set("romeo", Some("montague"));
    assert_eq!(world.sync("staff").await.adopted_count, 1);
    staff.remove("romeo");
    for password in [PASSWORD, "shopping", "montague"] {
        world.check("romeo", password, Err(NOT_AUTHORIZED)).await;
    }

    world.configure(&[]);
    world.check("romeo", PASSWORD, Ok("romeo")).await;
}

#[tokio::test]
async fn removing_backend_does_not_restore_deprovisioned_users() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("romeo", None);
    world.sync("staff").await;
    world.configure(&[]);
    world.check("romeo", PASSWORD, Err(DISABLED)).await;

    let romeo = world.account("romeo").await.id;
    world
        .authenticator
        .change_password(romeo, "another long one")
        .await
        .unwrap();
    world.check("romeo", "another long one", Ok("romeo")).await;
}

#[tokio::test]
async fn backend_cannot_adopt_administrator_account() {
    let world = World::new().await;
    let [shop] = world.fakes(["shop"]);
    let romeo = world.account("romeo").await.id;
    world
        .storage
        .administrators()
        .grant(romeo, Role::Owner, "test")
        .await
        .unwrap();
    for password in [Some("shopping"), None] {
        shop.set("romeo", password);
        let report = world.sync("shop").await;
        assert_contains(
            &skip_reason(&report, "romeo"),
            password.map_or("disabled", |_| "this name belongs to an administrator"),
        );
        world.check("romeo", "shopping", Err(NOT_AUTHORIZED)).await;
        world.check("romeo", PASSWORD, Ok("romeo")).await;
    }
}

#[tokio::test]
async fn users_log_in_with_raw_or_escaped_name() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    for (name, localpart) in [
        ("o'brien", r"o\27brien"),
        ("jo anne", r"jo\20anne"),
        ("kim@corp.example", r"kim\40corp.example"),
        ("lee@hearth.test", "lee"),
        (r"a\27b", r"a\5c27b"),
    ] {
        staff.set(name, Some("secret"));
        world.check(localpart, "secret", Ok(localpart)).await;
        if !name.contains('\\') {
            world.check(name, "secret", Ok(localpart)).await;
        }
    }
    world.check("kim", "secret", Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn backend_password_change_revokes_fast_token() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("juliet", Some("capulet"));
    let token = world
        .fast_token(&world.plain("juliet", "capulet").await.unwrap())
        .await
        .unwrap();
    let check = async |token: &str, expected, case| expect(&world.fast("juliet", token).await, expected, case);
    check(&token, Ok("juliet"), "same password").await;
    staff.state.lock().is_unavailable = true;
    check(&token, Err(TEMPORARY_FAILURE), "during outage").await;
    staff.state.lock().is_unavailable = false;
    check(&token, Ok("juliet"), "after recovery").await;

    staff.set("juliet", Some("montague"));
    world.sync("staff").await;
    check(&token, Err(NOT_AUTHORIZED), "new password").await;
    staff.set("juliet", Some("capulet"));
    check(&token, Err(NOT_AUTHORIZED), "old password again").await;

    // The login that detects a password change still gets a valid token.
    let token = world
        .fast_token(&world.plain("juliet", "capulet").await.unwrap())
        .await
        .unwrap();
    check(&token, Ok("juliet"), "new token").await;
    staff.set("juliet", None);
    check(&token, Err(DISABLED), "disabled").await;
}

#[tokio::test]
async fn disabled_user_cannot_log_in_with_certificate() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let certified = ConnectionInfo {
        client_certificate: Some(ClientIdentity {
            xmpp_addresses: vec![format!("romeo@{HOST}")],
            fingerprint: [3; 32],
        }),
        ..connection()
    };
    for (password, expected) in [(Some("montague"), Ok("romeo")), (None, Err(DISABLED))] {
        staff.set("romeo", password);
        let login = outcome(world.authenticator.start(&certified, "EXTERNAL", Some(b"")).await);
        expect(&login, expected, "certificate");
    }
}

#[tokio::test]
async fn administrator_is_not_adopted_even_after_backend_removal() {
    let world = World::new().await;
    let [shop, staff] = world.fakes(["shop", "staff"]);
    staff.set("boss", Some("secret"));
    let boss = world.plain("boss", "secret").await.unwrap();
    let token = world.fast_token(&boss).await.unwrap();
    world
        .storage
        .administrators()
        .grant(boss.account_id.unwrap(), Role::Owner, "test")
        .await
        .unwrap();
    shop.set("boss", Some("evil"));
    assert_contains(
        &skip_reason(&world.sync("shop").await, "boss"),
        "this name belongs to an administrator",
    );
    world.check("boss", "evil", Err(NOT_AUTHORIZED)).await;

    let [shop] = world.fakes(["shop"]);
    let removed = BackendConfig {
        name: "staff".to_owned(),
        ..BackendConfig::local(HOST)
    };
    world.backends.revoke_backend_access(&removed).await.unwrap();
    shop.set("boss", Some("evil"));
    world.check("boss", "evil", Err(NOT_AUTHORIZED)).await;
    expect(
        &world.fast("boss", &token).await,
        Err(NOT_AUTHORIZED),
        "token from a removed backend",
    );
}
