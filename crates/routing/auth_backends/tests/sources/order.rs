//! Backend precedence, and the backend checks applied to passwordless logins.

use auth::{ClientIdentity, ConnectionInfo, PasswordError};
use auth_backends::SourceConfig;
use storage::Role;

use crate::world::{
    DISABLED, HOST, NO_ANSWER, PASSWORD, REFUSED, World, assert_has, connection, expect, left_out, outcome,
};

#[tokio::test]
async fn the_first_source_that_knows_a_name_decides_and_only_it_sees_the_password() {
    let world = World::new().await;
    let [staff, shop] = world.fakes(["staff", "shop"]);
    assert_eq!(world.mechanisms(), ["PLAIN"]);
    staff.set("juliet", Some("capulet"));
    staff.set("tybalt", None);
    for name in ["juliet", "tybalt", "nurse"] {
        shop.set(name, Some("shopping"));
    }
    for (name, password, expected) in [
        ("juliet", "shopping", Err(REFUSED)),
        ("Juliet", "capulet", Ok("juliet")),
        ("juliet", "shopping", Err(REFUSED)),
        ("tybalt", "shopping", Err(REFUSED)),
        ("nurse", "shopping", Ok("nurse")),
        ("romeo", PASSWORD, Ok("romeo")),
        ("nobody", "secret", Err(REFUSED)),
    ] {
        world.check(name, password, expected).await;
    }
    assert_eq!(
        staff.state.lock().seen_passwords,
        ["shopping", "capulet", "shopping", "shopping"]
    );
    assert_eq!(shop.state.lock().seen_passwords, ["shopping"]);

    let report = world.compare("shop").await;
    for name in ["juliet", "tybalt"] {
        assert_has(&left_out(&report, name), "belongs to the source staff");
    }
    staff.remove("juliet");
    world.compare("staff").await;
    world.compare("shop").await;
    world.check("juliet", "shopping", Err(REFUSED)).await;
    assert_eq!(
        world.people_of("shop").await,
        ["nurse"],
        "a name must not pass to a later backend"
    );
}

#[tokio::test]
async fn an_earlier_source_takes_an_account_over_and_its_logins_end() {
    let world = World::new().await;
    let [staff, shop] = world.fakes(["staff", "shop"]);
    let own = world.plain("romeo", PASSWORD).await.unwrap();
    let token = world.fast_token(&own).await.unwrap();
    expect(&world.fast("romeo", &token).await, Ok("romeo"), "token before");

    shop.set("romeo", Some("shopping"));
    world.check("romeo", PASSWORD, Err(REFUSED)).await;
    assert_eq!(
        world.plain("romeo", "shopping").await.unwrap().account_id,
        own.account_id
    );
    expect(&world.fast("romeo", &token).await, Err(REFUSED), "token after");
    let changed = world
        .authenticator
        .change_password(own.account_id.unwrap(), "another long one")
        .await;
    assert!(
        matches!(&changed, Err(PasswordError::InSource(name)) if name == "shop"),
        "{changed:?}"
    );

    staff.set("romeo", Some("montague"));
    assert_eq!(world.compare("staff").await.taken_over_count, 1);
    staff.remove("romeo");
    for password in [PASSWORD, "shopping", "montague"] {
        world.check("romeo", password, Err(REFUSED)).await;
    }

    world.configure(&[]);
    world.check("romeo", PASSWORD, Ok("romeo")).await;
}

#[tokio::test]
async fn removing_a_source_lets_nobody_in_whom_it_has_dropped() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("romeo", None);
    world.compare("staff").await;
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
async fn no_source_takes_the_account_of_an_administrator() {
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
        let report = world.compare("shop").await;
        assert_has(
            &left_out(&report, "romeo"),
            password.map_or("disabled", |_| "this name belongs to an administrator"),
        );
        world.check("romeo", "shopping", Err(REFUSED)).await;
        world.check("romeo", PASSWORD, Ok("romeo")).await;
    }
}

#[tokio::test]
async fn people_log_in_with_their_name_or_with_its_escaped_form() {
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
    world.check("kim", "secret", Err(REFUSED)).await;
}

#[tokio::test]
async fn a_login_token_ends_with_the_password_at_the_source() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("juliet", Some("capulet"));
    let token = world
        .fast_token(&world.plain("juliet", "capulet").await.unwrap())
        .await
        .unwrap();
    let check = async |token: &str, expected, case| expect(&world.fast("juliet", token).await, expected, case);
    check(&token, Ok("juliet"), "same password").await;
    staff.state.lock().is_away = true;
    check(&token, Err(NO_ANSWER), "during outage").await;
    staff.state.lock().is_away = false;
    check(&token, Ok("juliet"), "after recovery").await;

    staff.set("juliet", Some("montague"));
    world.compare("staff").await;
    check(&token, Err(REFUSED), "new password").await;
    staff.set("juliet", Some("capulet"));
    check(&token, Err(REFUSED), "old password again").await;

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
async fn a_certificate_does_not_help_somebody_who_is_disabled() {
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
async fn an_administrator_stays_with_their_source_and_after_its_removal() {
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
    assert_has(
        &left_out(&world.compare("shop").await, "boss"),
        "this name belongs to an administrator",
    );
    world.check("boss", "evil", Err(REFUSED)).await;

    let [shop] = world.fakes(["shop"]);
    let removed = SourceConfig {
        name: "staff".to_owned(),
        ..SourceConfig::local(HOST)
    };
    world.sources.forget(&removed).await.unwrap();
    shop.set("boss", Some("evil"));
    world.check("boss", "evil", Err(REFUSED)).await;
    expect(
        &world.fast("boss", &token).await,
        Err(REFUSED),
        "token from a removed backend",
    );
}
