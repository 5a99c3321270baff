//! JWT bearer tokens, sent as a password or via OAUTHBEARER (XEP-0493).

use auth_backends::BackendConfig;
use futures_util::future::join_all;
use serde_json::json;

use crate::{
    fake_provider::{BAD_TOKENS, DISCOVERY, FakeProvider, Forge, Key, hmac_token, with},
    fake_web::{FAULTS, Fault},
    world::{
        HOST, MALFORMED, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, connection, expect,
        problems,
    },
};

async fn start(settings: &[(&str, &str)]) -> (World, FakeProvider) {
    let world = World::new().await;
    let issuer = FakeProvider::start().await;
    world.configure(&[BackendConfig::local(HOST), issuer.jwt(settings)]);
    (world, issuer)
}

/// Tries a token with both PLAIN and OAUTHBEARER.
async fn check(world: &World, name: &str, token: &str, expected: Result<&str, &str>, case: &str) {
    let (plain, bearer) = tokio::join!(world.plain(name, token), world.bearer("", token));
    for outcome in [plain, bearer] {
        expect(&outcome, expected, case);
        expect(&outcome, expected.map_err(|_| NOT_AUTHORIZED), case);
    }
}

#[tokio::test]
async fn token_creates_account_and_grants_only_chat_access() {
    let (world, issuer) = start(&[("groups_claim", "groups")]).await;
    assert_eq!(world.mechanisms(), ["PLAIN", "OAUTHBEARER"]);
    let token = issuer.token("Juliet", json!({"name": "Juliet Capulet", "groups": ["/verona"]}));
    check(&world, "juliet", &token, Ok("juliet"), "first login").await;
    assert_contains(&world.vcard("juliet").await, "<FN>Juliet Capulet</FN>");
    assert_eq!(world.groups_of("juliet").await, ["verona"]);

    let login = world.bearer(&format!("juliet@{HOST}"), &token).await.unwrap();
    assert_eq!(
        world.fast_token(&login).await,
        None,
        "a FAST token would outlive the bearer token"
    );
    let at_console = world
        .authenticator
        .check_password(HOST, "juliet", &token, connection().address);
    assert!(at_console.await.is_err());
    assert_eq!(
        issuer.web.requests.lock().len(),
        2,
        "metadata and keys should be fetched only once"
    );
    world.check("romeo", PASSWORD, Ok("romeo")).await;
}

#[tokio::test]
async fn invalid_tokens_are_rejected() {
    const ONLY_FOR_CHAT: &[(&str, Forge, &str)] = &[
        (
            "no name",
            |key, claims| key.sign(&with(claims, json!({"sub": ""}))),
            "did not send the account name claim sub",
        ),
        (
            "other scope",
            |key, claims| key.sign(&with(claims, json!({"scope": "openid xmpp:account:read"}))),
            "does not allow chat",
        ),
        (
            "logout token",
            |key, claims| key.sign(&with(claims, json!({"events": {}}))),
            "does not allow chat",
        ),
        (
            "required claim",
            |key, claims| key.sign(&with(claims, json!({"plan": "paid-once"}))),
            "has not allowed you",
        ),
    ];
    let (world, issuer) = start(&[("required_claim", "plan=paid")]).await;
    let claims = |name| with(issuer.claims(name), json!({"plan": "paid"}));
    // Run the cases concurrently so that they share key refetches.
    join_all(
        BAD_TOKENS
            .iter()
            .chain(ONLY_FOR_CHAT)
            .map(async |(case, forge, error)| {
                check(
                    &world,
                    "juliet",
                    &forge(&issuer.key, claims("juliet")),
                    Err(error),
                    case,
                )
                .await;
            }),
    )
    .await;
    let token = |name| issuer.key.sign(&claims(name));
    check(
        &world,
        "romeo",
        &token("romeo"),
        Err("belongs to the backend local"),
        "name owned by another backend",
    )
    .await;
    check(
        &world,
        "x",
        &token(" romeo"),
        Err(NOT_AUTHORIZED),
        "space before a name",
    )
    .await;
    world
        .check("romeo", &token("juliet"), Err("the token is for another account"))
        .await;
    world.check("juliet", "", Err(MALFORMED)).await;
    for garbage in ["", "a.b.c", "e30.e30.", PASSWORD] {
        expect(&world.bearer("", garbage).await, Err("not from an issuer"), garbage);
    }
    expect(&world.bearer("", &"x".repeat(10_000)).await, Err(MALFORMED), "huge");
    assert!(world.active_users("jwt").await.is_empty());

    expect(
        &world.bearer(&format!("romeo@{HOST}"), &token("juliet")).await,
        Err("invalid-authzid"),
        "authzid",
    );
    check(&world, "juliet", &token("juliet"), Ok("juliet"), "correct").await;
    world.check("juliet", PASSWORD, Err(NOT_AUTHORIZED)).await;
}

#[tokio::test]
async fn error_challenge_includes_discovery_url() {
    let (world, issuer) = start(&[]).await;
    let rejection = world.bearer("", "").await.unwrap_err();
    assert_contains(&rejection, r#""status":"invalid_token""#);
    assert_contains(
        &rejection,
        &format!(r#""openid-configuration":"{}{DISCOVERY}""#, issuer.web.url),
    );
}

#[tokio::test]
async fn faulty_issuer_responses_fail_login() {
    let (world, issuer) = start(&[]).await;
    for path in [DISCOVERY, "/keys"] {
        for (fault, error) in FAULTS {
            world.configure(&[issuer.jwt(&[fault.timeout()])]);
            issuer.web.set_fault(path, Some(fault));
            let login = world.bearer("", &issuer.token("juliet", json!({}))).await;
            expect(&login, Err(TEMPORARY_FAILURE), &format!("{fault:?} at {path}"));
            assert_contains(&world.outage("jwt"), error);
        }
    }
    issuer.web.set_fault("", None);
    let other_name = issuer.jwt(&[("issuer", &format!("{}/", issuer.web.url))]);
    let report = world.backends.test(&[other_name], "jwt", "", None).await;
    assert_contains(&problems(&report), "the issuer identifies itself");
    assert!(world.active_users("jwt").await.is_empty());
}

#[tokio::test]
async fn new_key_works_immediately_and_withdrawn_key_is_dropped() {
    let (world, issuer) = start(&[]).await;
    let old = issuer.token("juliet", json!({}));
    let next = Key::new("second");
    let new = next.sign(&issuer.claims("juliet"));
    world.check("juliet", &old, Ok("juliet")).await;
    issuer.state.lock().keys.push(next.public());
    world.check("juliet", &new, Ok("juliet")).await;
    world.check("juliet", &old, Ok("juliet")).await;

    issuer.state.lock().keys = vec![next.public()];
    world.sync("jwt").await;
    world.check("juliet", &old, Err("not signed by its issuer")).await;

    issuer.web.set_fault(DISCOVERY, Some(Fault::Closed));
    assert_contains(
        &problems(&world.backends.sync(HOST, "jwt").await),
        "failed to read the response",
    );
    world.check("juliet", &new, Ok("juliet")).await;
}

#[tokio::test]
async fn shared_secret_needs_no_http_requests() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    let (world, issuer) = start(&[("secret", SECRET)]).await;
    let claims = issuer.claims("juliet");
    for (case, token, expected) in [
        ("other secret", hmac_token(&[b'x'; 32], &claims), Err("not signed")),
        ("empty secret", hmac_token(b"", &claims), Err("not signed")),
        ("key pair", issuer.key.sign(&claims), Err("not signed")),
        ("correct", hmac_token(SECRET.as_bytes(), &claims), Ok("juliet")),
    ] {
        check(&world, "juliet", &token, expected, case).await;
    }
    assert!(issuer.web.requests.lock().is_empty());
    assert!(world.backends.check(&issuer.jwt(&[("secret", "short")])).is_err());
}

#[tokio::test]
async fn email_name_claim_must_be_verified_and_is_bound_to_subject() {
    let (world, issuer) = start(&[("name_claim", "email"), ("strip_domains", "corp.example")]).await;
    for (subject, email, is_verified, name, expected) in [
        ("1", "kim@corp.example", false, "kim", Err("has not verified")),
        ("1", "kim@corp.example", true, "kim", Ok("kim")),
        (
            "2",
            "kim@corp.example",
            true,
            "kim",
            Err("this name used to belong to another user"),
        ),
        (
            "2",
            "kim@mail.example",
            true,
            "kim@mail.example",
            Ok(r"kim\40mail.example"),
        ),
    ] {
        let token = issuer.token(subject, json!({"email": email, "email_verified": is_verified}));
        check(&world, name, &token, expected, email).await;
    }
}

#[tokio::test]
async fn distinct_subjects_never_share_account() {
    let (world, provider) = start(&[]).await;
    check(&world, "kim", &provider.token("kim", json!({})), Ok("kim"), "first").await;
    for subject in ["KIM", "ｋｉｍ", "kim@hearth.test"] {
        let token = provider.token(subject, json!({}));
        check(
            &world,
            "kim",
            &token,
            Err("this name used to belong to another user"),
            subject,
        )
        .await;
    }
}
