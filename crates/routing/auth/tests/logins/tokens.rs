//! FAST (XEP-0484) token issuance, use, rotation and expiry (checklist item 99).

use auth::{AuthenticatedClient, ConnectionInfo, IssuedToken, Settings, TokenRequest, TokenUse};
use protocol::sasl::{Failure, FailureCondition, hashed_token};
use storage::Lock;

use crate::world::{
    END_POINT, EXPORTER, HOUR, Outcome, PASSWORD, TestPepper, World, authenticator_with, fast_settings, outcome,
    summary, tls,
};

const PHONE: &str = "d4565fa7-4d72-4749-b3d3-740edbf87770";
const LAPTOP: &str = "a1b2c3d4-4d72-4749-b3d3-740edbf87770";
const DAY: i64 = 24 * HOUR;

const NOT_AUTHORIZED: Result<&str, FailureCondition> = Err(FailureCondition::NotAuthorized);
const JULIET: Result<&str, FailureCondition> = Ok("juliet@example.org");

/// Parameters for a token login.
#[derive(Clone, Copy)]
struct Login<'a> {
    mechanism: &'a str,
    name: &'a str,
    token: &'a str,
    channel: &'a [u8],
    client: Option<&'a str>,
    counter: Option<u64>,
}

impl<'a> Login<'a> {
    fn new(token: &'a IssuedToken) -> Self {
        Self {
            mechanism: "HT-SHA-256-EXPR",
            name: "juliet",
            token: &token.token,
            channel: &EXPORTER,
            client: Some(PHONE),
            counter: None,
        }
    }

    async fn run(self, world: &World) -> Outcome {
        self.run_on(world, &tls()).await
    }

    async fn run_on(self, world: &World, connection: &ConnectionInfo) -> Outcome {
        let message = hashed_token::initiator_message(self.name, self.token, self.channel);
        let client = TokenUse {
            client: self.client,
            counter: self.counter,
        };
        let outcome = outcome(
            world
                .authenticator
                .start_with_token(connection, self.mechanism, Some(&message), client)
                .await,
        );
        if let Ok(authenticated) = &outcome {
            let response = authenticated.additional_data.as_deref().unwrap();
            assert_eq!(
                response,
                &*hashed_token::responder_message(self.token, self.channel),
                "the server should prove that it knows the token"
            );
        }
        outcome
    }
}

async fn log_in_with_password(world: &World) -> AuthenticatedClient {
    world
        .scram(&tls(), "SCRAM-SHA-256-PLUS", "juliet", PASSWORD)
        .await
        .unwrap()
}

fn token_request<'a>(client: &'a str, mechanism: &'a str) -> TokenRequest<'a> {
    TokenRequest {
        client: Some(client),
        mechanism: Some(mechanism),
        invalidate: false,
    }
}

/// Logs in with the password and requests a token for a client.
async fn issue_token(world: &World, client: &str, mechanism: &str) -> IssuedToken {
    let authenticated = log_in_with_password(world).await;
    update_tokens(world, &authenticated, token_request(client, mechanism))
        .await
        .expect("a token was requested")
}

async fn update_tokens(
    world: &World,
    authenticated: &AuthenticatedClient,
    request: TokenRequest<'_>,
) -> Option<IssuedToken> {
    world.authenticator.update_tokens(authenticated, request).await.unwrap()
}

#[tokio::test]
async fn token_is_bound_to_client_account_and_mechanism() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    assert!(
        token.token.starts_with("secret-token:") && token.token.len() == 13 + 43,
        "256 bits"
    );
    let login = Login::new(&token);
    let wrong = format!("{}x", token.token);
    for (login, expected) in [
        (login, JULIET),
        (
            Login {
                name: "JULIET",
                ..login
            },
            JULIET,
        ),
        (Login { name: "romeo", ..login }, NOT_AUTHORIZED),
        (
            Login {
                name: "nobody",
                ..login
            },
            NOT_AUTHORIZED,
        ),
        (Login { name: "a b", ..login }, NOT_AUTHORIZED),
        (Login { token: &wrong, ..login }, NOT_AUTHORIZED),
        (
            Login {
                token: PASSWORD,
                ..login
            },
            NOT_AUTHORIZED,
        ),
        (
            Login {
                client: Some(LAPTOP),
                ..login
            },
            NOT_AUTHORIZED,
        ),
        (
            Login {
                client: Some(""),
                ..login
            },
            Err(FailureCondition::MalformedRequest),
        ),
        (Login { client: None, ..login }, Err(FailureCondition::MalformedRequest)),
        // Channel binding data from a man-in-the-middle connection.
        (
            Login {
                channel: &[8; 32],
                ..login
            },
            NOT_AUTHORIZED,
        ),
        // A token works with one mechanism only; otherwise an attacker could force a weaker one.
        (
            Login {
                mechanism: "HT-SHA-256-NONE",
                channel: b"",
                ..login
            },
            NOT_AUTHORIZED,
        ),
        (
            Login {
                mechanism: "HT-SHA-256-ENDP",
                channel: &END_POINT,
                ..login
            },
            NOT_AUTHORIZED,
        ),
        (login, JULIET),
    ] {
        assert_eq!(summary(&login.run(&world).await), expected);
    }
}

#[tokio::test]
async fn tokens_work_with_every_channel_binding() {
    let world = World::new().await;
    for (mechanism, channel) in [
        ("HT-SHA-256-EXPR", &EXPORTER[..]),
        ("HT-SHA-256-ENDP", &END_POINT),
        ("HT-SHA-256-NONE", b""),
    ] {
        let token = issue_token(&world, PHONE, mechanism).await;
        let login = Login {
            mechanism,
            channel,
            ..Login::new(&token)
        };
        assert_eq!(summary(&login.run(&world).await), JULIET, "{mechanism}");
    }
}

#[tokio::test]
async fn no_token_is_issued_without_valid_request() {
    let world = World::new().await;
    let authenticated = log_in_with_password(&world).await;
    for request in [
        TokenRequest::default(),
        TokenRequest {
            client: Some(PHONE),
            ..TokenRequest::default()
        },
        TokenRequest {
            mechanism: Some("HT-SHA-256-EXPR"),
            ..TokenRequest::default()
        },
        token_request(PHONE, "SCRAM-SHA-256"),
        token_request(PHONE, "HT-SHA-512-EXPR"),
        token_request("", "HT-SHA-256-EXPR"),
        token_request(&"x".repeat(200), "HT-SHA-256-EXPR"),
    ] {
        assert!(
            update_tokens(&world, &authenticated, request).await.is_none(),
            "{request:?}"
        );
    }
    world.authenticator.set_settings(Settings {
        fast: false,
        ..fast_settings()
    });
    assert!(
        update_tokens(&world, &authenticated, token_request(PHONE, "HT-SHA-256-EXPR"))
            .await
            .is_none()
    );
}

#[tokio::test]
async fn guests_get_no_token() {
    let world = World::with(Settings {
        anonymous_hosts: vec!["example.org".to_owned()],
        ..fast_settings()
    })
    .await;
    let guest = world.one_message(&tls(), "ANONYMOUS", b"").await.unwrap();
    assert!(
        update_tokens(&world, &guest, token_request(PHONE, "HT-SHA-256-EXPR"))
            .await
            .is_none()
    );
}

#[tokio::test]
async fn counter_must_increase() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    for (counter, expected) in [
        (Some(1), JULIET),
        (Some(1), NOT_AUTHORIZED),
        (Some(0), NOT_AUTHORIZED),
        (Some(7), JULIET),
        (Some(6), NOT_AUTHORIZED),
        (None, JULIET),
        (Some(7), NOT_AUTHORIZED),
        (Some(u64::MAX), Err(FailureCondition::MalformedRequest)),
        (Some(8), JULIET),
    ] {
        let login = Login {
            counter,
            ..Login::new(&token)
        };
        assert_eq!(summary(&login.run(&world).await), expected, "{counter:?}");
    }
}

#[tokio::test]
async fn token_expires_after_21_days() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    world.clock.advance(21 * DAY - 1);
    assert_eq!(summary(&Login::new(&token).run(&world).await), JULIET);
    world.clock.advance(1);
    assert_eq!(summary(&Login::new(&token).run(&world).await), NOT_AUTHORIZED);
}

#[tokio::test]
async fn token_rotates_daily_and_stays_valid_until_replacement_is_used() {
    let world = World::new().await;
    let old = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    let login = Login::new(&old).run(&world).await.unwrap();
    assert!(
        update_tokens(&world, &login, TokenRequest::default()).await.is_none(),
        "the token is less than a day old"
    );
    world.clock.advance(DAY);
    let login = Login::new(&old).run(&world).await.unwrap();
    let lost = update_tokens(&world, &login, TokenRequest::default())
        .await
        .expect("a new token is due");
    // Simulate a lost response: the client never receives the new token and retries with the old one.
    let login = Login::new(&old).run(&world).await.unwrap();
    let new = update_tokens(&world, &login, TokenRequest::default())
        .await
        .expect("a new token is still due");
    assert_eq!(
        summary(&Login::new(&lost).run(&world).await),
        NOT_AUTHORIZED,
        "the lost token was replaced before its first use"
    );
    assert_eq!(summary(&Login::new(&old).run(&world).await), JULIET);
    assert_eq!(summary(&Login::new(&new).run(&world).await), JULIET);
    assert_eq!(
        summary(&Login::new(&old).run(&world).await),
        NOT_AUTHORIZED,
        "using the new token should invalidate the old one"
    );
    assert_eq!(summary(&Login::new(&new).run(&world).await), JULIET);
}

#[tokio::test]
async fn client_can_invalidate_its_token() {
    let world = World::new().await;
    let phone = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    let laptop = issue_token(&world, LAPTOP, "HT-SHA-256-EXPR").await;
    world.clock.advance(2 * DAY);
    let login = Login::new(&phone).run(&world).await.unwrap();
    let request = TokenRequest {
        invalidate: true,
        ..TokenRequest::default()
    };
    assert!(
        update_tokens(&world, &login, request).await.is_none(),
        "invalidation should suppress a due rotation"
    );
    assert_eq!(summary(&Login::new(&phone).run(&world).await), NOT_AUTHORIZED);
    let on_laptop = Login {
        client: Some(LAPTOP),
        ..Login::new(&laptop)
    };
    assert_eq!(summary(&on_laptop.run(&world).await), JULIET);
    // Invalidate the token and request a new one in the same login.
    let login = on_laptop.run(&world).await.unwrap();
    let request = TokenRequest {
        invalidate: true,
        ..token_request(LAPTOP, "HT-SHA-256-EXPR")
    };
    let next = update_tokens(&world, &login, request).await.unwrap();
    assert_eq!(summary(&on_laptop.run(&world).await), NOT_AUTHORIZED);
    assert_eq!(
        summary(
            &Login {
                token: &next.token,
                ..on_laptop
            }
            .run(&world)
            .await
        ),
        JULIET
    );
}

#[tokio::test]
async fn password_change_revokes_all_tokens() {
    let world = World::new().await;
    let phone = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    let laptop = issue_token(&world, LAPTOP, "HT-SHA-256-EXPR").await;
    world
        .authenticator
        .change_password(world.juliet, "changed")
        .await
        .unwrap();
    assert_eq!(summary(&Login::new(&phone).run(&world).await), NOT_AUTHORIZED);
    let on_laptop = Login {
        client: Some(LAPTOP),
        ..Login::new(&laptop)
    };
    assert_eq!(summary(&on_laptop.run(&world).await), NOT_AUTHORIZED);
}

#[tokio::test]
async fn login_predating_password_change_gets_no_token() {
    let world = World::new().await;
    let authenticated = log_in_with_password(&world).await;
    let changed = world.authenticator.change_password(world.juliet, "changed").await;
    changed.unwrap();
    let request = token_request(PHONE, "HT-SHA-256-EXPR");
    let rejected = world.authenticator.update_tokens(&authenticated, request).await;
    assert_eq!(rejected.unwrap_err(), Failure::not_authorized());
}

#[tokio::test]
async fn token_does_not_survive_account_recreation() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    world.storage.accounts().delete(world.juliet).await.unwrap();
    assert_eq!(summary(&Login::new(&token).run(&world).await), NOT_AUTHORIZED);
    world.account(world.host, "juliet", PASSWORD).await;
    assert_eq!(summary(&Login::new(&token).run(&world).await), NOT_AUTHORIZED);
}

#[tokio::test]
async fn locked_account_rejects_tokens() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    world
        .storage
        .accounts()
        .set_lock(world.juliet, Some(&Lock::default()))
        .await
        .unwrap();
    assert_eq!(
        summary(&Login::new(&token).run(&world).await),
        Err(FailureCondition::AccountDisabled)
    );
}

#[tokio::test]
async fn stored_seeds_are_useless_without_key() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-NONE").await;
    let stored = world.storage.tokens().find(world.juliet, PHONE).await.unwrap();
    let stored: Vec<_> = stored
        .iter()
        .map(|token| String::from_utf8_lossy(&token.secret).into_owned())
        .collect();
    assert!(!stored.iter().any(|secret| token.token.contains(secret.as_str())));
    let login = Login {
        mechanism: "HT-SHA-256-NONE",
        channel: b"",
        ..Login::new(&token)
    };
    assert_eq!(summary(&login.run(&world).await), JULIET);
    for secret in &stored {
        assert_eq!(
            summary(&Login { token: secret, ..login }.run(&world).await),
            NOT_AUTHORIZED
        );
    }
    // The database alone is not enough to forge a token, because a different pepper yields different tokens.
    let settings = (*world.authenticator.settings()).clone();
    let peppered = crate::world::authenticator(&world.storage, settings, b"pepper", world.clock.clone()).await;
    let world = World {
        authenticator: peppered,
        ..world
    };
    assert_eq!(summary(&login.run(&world).await), NOT_AUTHORIZED);
}

#[tokio::test]
async fn missing_pepper_falls_back_to_passwords_and_preserves_tokens() {
    let world = World::new().await;
    let token = issue_token(&world, PHONE, "HT-SHA-256-EXPR").await;
    for (is_available, expected) in [
        (false, FailureCondition::InvalidMechanism),
        // The node has not yet detected that the pepper is missing.
        (true, FailureCondition::TemporaryAuthFailure),
    ] {
        let pepper = TestPepper {
            is_available,
            pepper: None,
        };
        let other = World {
            authenticator: authenticator_with(&world.storage, fast_settings(), pepper, world.clock.clone()).await,
            storage: world.storage.clone(),
            clock: world.clock.clone(),
            ..world
        };
        assert_eq!(
            other.authenticator.offered_token_mechanisms(&tls()).is_empty(),
            !is_available
        );
        assert_eq!(summary(&Login::new(&token).run(&other).await), Err(expected));
        let authenticated = log_in_with_password(&other).await;
        let issued = update_tokens(&other, &authenticated, token_request(PHONE, "HT-SHA-256-EXPR")).await;
        assert!(issued.is_none());
    }
    assert_eq!(summary(&Login::new(&token).run(&world).await), JULIET);
}

#[tokio::test]
async fn invalid_token_messages_are_malformed() {
    let world = World::new().await;
    let client = TokenUse {
        client: Some(PHONE),
        counter: None,
    };
    for message in [&b""[..], b"juliet", b"juliet\0", b"\0hash"] {
        let step = world
            .authenticator
            .start_with_token(&tls(), "HT-SHA-256-NONE", Some(message), client)
            .await;
        let Err(Failure { condition, .. }) = outcome(step) else {
            panic!("{message:?} must fail")
        };
        assert_eq!(condition, FailureCondition::MalformedRequest);
    }
}
