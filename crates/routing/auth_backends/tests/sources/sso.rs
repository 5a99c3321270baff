//! Single sign-on: the OpenID Connect authorization code flow and periodic revalidation.

use auth_backends::{BackendConfig, SsoAttempt};
use futures_util::future::join_all;
use serde_json::json;
use storage::Role;

use crate::{
    fake_provider::{BAD_TOKENS, FakeProvider, Forge, HONEST, attempt, with},
    fake_web::{FAULTS, Fault},
    world::{HOST, PASSWORD, World, assert_contains, problems},
};

const OTHER_LOGIN: &str = "belongs to a different login";

pub(crate) async fn start(settings: &[(&str, &str)]) -> (World, FakeProvider) {
    let world = World::new().await;
    let provider = FakeProvider::start().await;
    world.configure(&[BackendConfig::local(HOST), provider.oidc(settings)]);
    (world, provider)
}

#[tokio::test]
async fn account_groups_and_role_sync_from_provider() {
    let (world, provider) = start(&[("groups_claim", "groups"), ("readers", "audit")]).await;
    provider.update_user(json!({"groups": ["audit", "verona"]}));
    let juliet = provider.sso_login(&world).await.unwrap();
    let role = async || world.storage.administrators().role(juliet.account.id).await.unwrap();
    assert_eq!((juliet.jid.local(), juliet.has_role), (Some("juliet"), true));
    assert_eq!(role().await, Some(Role::ReadOnly));
    assert_eq!(world.groups_of("juliet").await, ["audit", "verona"]);
    assert_contains(&world.vcard("juliet").await, "Juliet Capulet");

    provider.update_user(json!({"groups": ["verona"]}));
    // The provider accepts each refresh token once.
    for _ in 0..2 {
        assert_eq!(world.sync("oidc").await.user_count, 1);
    }
    assert_eq!(role().await, None);
    assert_eq!(world.groups_of("juliet").await, ["verona"]);

    let user = provider.state.lock().user.take();
    assert_eq!(world.sync("oidc").await.revoked, ["juliet@hearth.test"]);
    assert!(world.active_users("oidc").await.is_empty() && world.groups_of("juliet").await.is_empty());

    provider.state.lock().user = user;
    assert!(!provider.sso_login(&world).await.unwrap().has_role);
    assert_eq!(world.active_users("oidc").await, ["juliet"]);
    assert_eq!(world.groups_of("juliet").await, ["verona"]);
}

#[tokio::test]
async fn invalid_id_tokens_are_rejected() {
    const SSO_ONLY: &[(&str, Forge, &str)] = &[
        (
            "other nonce",
            |key, claims| key.sign(&with(claims, json!({"nonce": "other"}))),
            OTHER_LOGIN,
        ),
        (
            "no nonce",
            |key, claims| key.sign(&with(claims, json!({"nonce": null}))),
            OTHER_LOGIN,
        ),
        (
            "other client",
            |key, claims| key.sign(&with(claims, json!({"azp": "shop"}))),
            OTHER_LOGIN,
        ),
        (
            "other subject",
            |key, claims| key.sign(&with(claims, json!({"sub": "id-2"}))),
            OTHER_LOGIN,
        ),
        (
            "garbage",
            |_, _| "garbage".to_owned(),
            "signature format is not supported",
        ),
    ];
    let (world, provider) = start(&[]).await;
    // Run the cases concurrently so that they share key refetches.
    join_all(BAD_TOKENS.iter().chain(SSO_ONLY).map(async |(case, forge, error)| {
        let query = provider.authorize(&world, &attempt(case), *forge).await;
        assert_contains(&world.finish(&attempt(case), &query).await.expect_err(case), error);
    }))
    .await;
    assert!(world.active_users("oidc").await.is_empty());
    assert_eq!(world.outage("oidc"), "");
}

#[tokio::test]
async fn code_is_single_use_and_bound_to_browser() {
    let (world, provider) = start(&[]).await;
    let own = attempt("own");
    let query = provider.authorize(&world, &own, HONEST).await;
    let foreign = provider.authorize(&world, &attempt("foreign"), HONEST).await;
    let (code, state) = query.split_once('&').unwrap();
    let (foreign_code, _) = foreign.split_once('&').unwrap();
    let elsewhere = SsoAttempt {
        redirect_uri: "https://evil.example/".to_owned(),
        ..own.clone()
    };
    let no_provider = SsoAttempt {
        backend: "local".to_owned(),
        ..own.clone()
    };
    for (attempt, query, error) in [
        (&own, foreign.clone(), OTHER_LOGIN),
        (&own, code.to_owned(), OTHER_LOGIN),
        (&own, format!("{code}&state="), OTHER_LOGIN),
        (&own, format!("{query}&iss=https://evil.example"), OTHER_LOGIN),
        (&own, format!("{foreign_code}&{state}"), "rejected the code"),
        (&own, format!("code=x%26code%3Dcode0&{state}"), "rejected the code"),
        (
            &own,
            format!("error=access_denied&{state}"),
            "the provider returned an error: access_denied",
        ),
        (&elsewhere, query.clone(), OTHER_LOGIN),
        (&no_provider, query.clone(), "provider not found"),
    ] {
        assert_contains(&world.finish(attempt, &query).await.expect_err(&query), error);
    }
    assert!(world.active_users("oidc").await.is_empty());

    world.finish(&own, &query).await.unwrap();
    assert_contains(&world.finish(&own, &query).await.unwrap_err(), "has already been used");
}

#[tokio::test]
async fn faulty_provider_responses_fail_login() {
    let (world, provider) = start(&[]).await;
    for path in ["/token", "/userinfo"] {
        for (fault, error) in FAULTS {
            world.configure(&[provider.oidc(&[])]);
            let query = provider.authorize(&world, &attempt("own"), HONEST).await;
            world.configure(&[provider.oidc(&[fault.timeout()])]);
            provider.web.set_fault(path, Some(fault));
            assert_contains(&world.finish(&attempt("own"), &query).await.expect_err(error), error);
        }
    }
    provider.web.set_fault("", None);
    world.configure(&[provider.oidc(&[("client_secret", "wrong")])]);
    assert_contains(
        &provider.sso_login(&world).await.unwrap_err(),
        "check client_id and client_secret",
    );
    assert!(world.active_users("oidc").await.is_empty());
}

#[tokio::test]
async fn user_cannot_claim_another_users_account() {
    let (world, provider) = start(&[("required_claim", "groups=chat")]).await;
    assert_contains(&provider.sso_login(&world).await.unwrap_err(), "has not allowed you");
    provider.update_user(json!({"groups": ["chat"]}));
    provider.sso_login(&world).await.unwrap();
    for (name, error) in [
        ("Juliet", "this name used to belong to another user"),
        ("romeo", "belongs to the backend local"),
        ("romeo@hearth.test", "belongs to the backend local"),
        ("romeo ", "cannot be used in a chat address"),
        ("", "did not send the account name claim preferred_username"),
    ] {
        provider.update_user(json!({"sub": "id-2", "preferred_username": name}));
        assert_contains(&provider.sso_login(&world).await.expect_err(name), error);
    }
    world.check("romeo", PASSWORD, Ok("romeo")).await;
}

#[tokio::test]
async fn provider_can_authenticate_linked_backend_accounts() {
    let (world, provider) = start(&[("linked_backends", "local")]).await;
    provider.update_user(json!({"preferred_username": "romeo"}));
    assert_eq!(provider.sso_login(&world).await.unwrap().account.link.backend, None);
    assert_eq!(world.sync("oidc").await.user_count, 1);
    world.check("romeo", PASSWORD, Ok("romeo")).await;
    provider.update_user(json!({"sub": "id-2"}));
    assert_contains(
        &provider.sso_login(&world).await.unwrap_err(),
        "this name used to belong to another user",
    );
}

#[tokio::test]
async fn provider_outage_deprovisions_no_users() {
    let (world, provider) = start(&[]).await;
    provider.sso_login(&world).await.unwrap();
    world.advance_clock(storage::days(8));
    provider.web.set_fault("/token", Some(Fault::Html));
    assert_contains(
        &problems(&world.backends.sync(HOST, "oidc").await),
        "not the expected JSON",
    );
    assert_eq!(world.active_users("oidc").await, ["juliet"]);
}

#[tokio::test]
async fn access_expires_after_one_week_without_refresh_tokens() {
    let (world, provider) = start(&[]).await;
    provider.state.lock().refresh = None;
    provider.sso_login(&world).await.unwrap();
    world.advance_clock(storage::days(6));
    assert_contains(
        &problems(&world.backends.sync(HOST, "oidc").await),
        "allow offline_access",
    );
    assert_eq!(world.active_users("oidc").await, ["juliet"]);
    world.advance_clock(storage::days(2));
    world.sync("oidc").await;
    assert!(world.active_users("oidc").await.is_empty());
}

#[tokio::test]
async fn mass_rejection_by_provider_has_one_week_grace_period() {
    let (world, provider) = start(&[]).await;
    for name in ["a", "b", "c", "d", "e", "f"] {
        provider.update_user(json!({"sub": name, "preferred_username": name}));
        provider.sso_login(&world).await.unwrap();
    }
    provider.state.lock().user = None;
    assert_contains(
        &problems(&world.backends.sync(HOST, "oidc").await),
        "rejected every user",
    );
    assert_eq!(world.active_users("oidc").await.len(), 6);
    world.advance_clock(storage::days(8));
    world.backends.sync(HOST, "oidc").await;
    assert!(world.active_users("oidc").await.is_empty());
}

#[tokio::test]
async fn losing_required_claim_deprovisions_user() {
    let (world, provider) = start(&[("required_claim", "groups=chat")]).await;
    provider.update_user(json!({"groups": ["chat"]}));
    provider.sso_login(&world).await.unwrap();
    provider.update_user(json!({"groups": []}));
    world.sync("oidc").await;
    assert!(world.active_users("oidc").await.is_empty());
}
