//! API tokens: creation and expiry.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use crate::lock_request;
use ops::{
    Actor, OpsError, Role,
    access::{CreateToken, CreatedToken, ListTokens, RemoveSecondFactor, RevokeToken, RoleName, TokenError},
    accounts::{AddAccount, SetPassword, UnlockAccount},
    invitations::CreateInvitation,
};
use storage::{Clock, Options, Storage};
use testkit_ops::grant;

use crate::{administrator, fixture, local, password};

/// A clock that only advances when the test moves it. Holds Unix time in microseconds.
#[derive(Debug)]
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::Relaxed))
    }
}

const SECOND: i64 = 1_000_000;
const NOW: i64 = 1_800_000_000 * SECOND;
const FROM: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

async fn token_fixture() -> (Arc<ManualClock>, crate::Fixture) {
    let clock = Arc::new(ManualClock(AtomicI64::new(NOW)));
    let options = Options {
        clock: Arc::clone(&clock) as _,
        ..Options::new("sqlite::memory:")
    };
    let storage = Storage::open(&options).await.unwrap();
    storage.hosts().seed(&["one.example"]).await.unwrap();
    let fixture = crate::Fixture::from_storage(storage, Arc::clone(&clock) as _).await;
    for (address, role) in [("a@one.example", Role::Owner), ("b@one.example", Role::ReadOnly)] {
        fixture
            .call(
                &local(),
                AddAccount {
                    jid: address.to_owned(),
                    password: password("secret"),
                    ..AddAccount::default()
                },
            )
            .await
            .unwrap();
        fixture.call(&local(), grant(address, &role)).await.unwrap();
    }
    (clock, fixture)
}

fn token_request(name: &str, owner: Option<&str>) -> CreateToken {
    CreateToken {
        name: name.into(),
        role: Some(RoleName::Owner),
        host: None,
        scopes: Vec::new(),
        expires_at: None,
        owner: owner.map(Into::into),
    }
}

fn owner() -> Actor {
    administrator("a@one.example", Role::Owner)
}

#[tokio::test]
async fn token_expires_and_cannot_create_longer_lived_token() {
    let (clock, fixture) = token_fixture().await;
    let request = CreateToken {
        expires_at: Some(ops::time(NOW + 10 * SECOND)),
        ..token_request("short", None)
    };
    let CreatedToken { token, info } = fixture.call(&owner(), request).await.unwrap();
    assert_eq!(
        (info.owner.as_str(), info.current_role()),
        ("a@one.example", Some(Role::Owner))
    );
    let actor = fixture.authenticate_token(&token, FROM).await.unwrap();
    assert_eq!(actor.to_string(), "token short of a@one.example");
    assert_eq!((actor.role(), actor.address()), (&Role::Owner, Some(FROM)));
    for (expires_at, is_allowed) in [
        (None, false),
        (Some(NOW + 11 * SECOND), false),
        (Some(NOW + 10 * SECOND), true),
    ] {
        let child = CreateToken {
            expires_at: expires_at.map(ops::time),
            ..token_request("child", None)
        };
        let created = fixture.call(&actor, child).await;
        assert!(
            if is_allowed {
                created.is_ok()
            } else {
                matches!(created, Err(OpsError::TokenOutlivesParent))
            },
            "{expires_at:?}"
        );
    }
    clock.0.store(NOW + 10 * SECOND - 1, Ordering::Relaxed);
    assert!(fixture.authenticate_token(&token, FROM).await.is_ok());
    clock.0.store(NOW + 10 * SECOND, Ordering::Relaxed);
    assert!(matches!(
        fixture.authenticate_token(&token, FROM).await,
        Err(TokenError::Invalid)
    ));
    assert!(
        fixture
            .call(&local(), ListTokens {})
            .await
            .unwrap()
            .tokens
            .iter()
            .all(|token| token.effective_role.is_none())
    );
}

#[tokio::test]
async fn expiring_token_cannot_grant_access_that_outlives_it() {
    let fixture = fixture().await;
    let admin = "a@one.example";
    let user = "b@one.example";
    fixture.add(admin).await;
    fixture.add(user).await;
    fixture.call(&local(), grant(admin, &Role::Owner)).await.unwrap();
    let token = |expires_at| Actor::Token {
        name: "backup".into(),
        jid: admin.parse().unwrap(),
        role: Role::Owner,
        address: None,
        expires_at,
    };
    let expiring = token(Some(jiff::Timestamp::MAX));
    let permanent = token(None);
    fixture
        .call(&local(), lock_request(admin, &crate::PERMANENT_LOCK))
        .await
        .unwrap();
    let rejected = [
        fixture.call(&expiring, grant(user, &Role::ReadOnly)).await.err(),
        fixture
            .call(
                &expiring,
                SetPassword {
                    jid: admin.to_owned(),
                    password: password("mine"),
                },
            )
            .await
            .err(),
        fixture
            .call(&expiring, UnlockAccount { jid: admin.to_owned() })
            .await
            .err(),
        fixture
            .call(&expiring, RemoveSecondFactor { jid: admin.to_owned() })
            .await
            .err(),
    ];
    for (index, rejected) in rejected.iter().enumerate() {
        assert!(
            matches!(rejected, Some(OpsError::ExpiringToken)),
            "{index}: {rejected:?}"
        );
    }
    // Changes to ordinary accounts are allowed, because they grant no administrative access.
    fixture
        .call(
            &expiring,
            SetPassword {
                jid: user.to_owned(),
                password: password("new"),
            },
        )
        .await
        .unwrap();
    fixture
        .call(&expiring, lock_request(user, &crate::PERMANENT_LOCK))
        .await
        .unwrap();
    fixture
        .call(&expiring, UnlockAccount { jid: user.to_owned() })
        .await
        .unwrap();
    fixture
        .call(&permanent, UnlockAccount { jid: admin.to_owned() })
        .await
        .unwrap();
    fixture.call(&permanent, grant(user, &Role::ReadOnly)).await.unwrap();
}

#[tokio::test]
async fn owners_create_tokens_only_for_themselves() {
    let (_, fixture) = token_fixture().await;
    for role in [Role::ReadOnly, Role::Host("one.example".into())] {
        let actor = administrator("b@one.example", role);
        assert!(matches!(
            fixture.call(&actor, token_request("x", None)).await,
            Err(OpsError::PermissionDenied { .. })
        ));
        assert!(matches!(
            fixture.call(&actor, RevokeToken { name: "x".to_owned() }).await,
            Err(OpsError::PermissionDenied { .. })
        ));
    }
    let other = fixture.call(&owner(), token_request("x", Some("b@one.example"))).await;
    assert!(matches!(other, Err(OpsError::PermissionDenied { .. })));
    assert!(matches!(
        fixture.call(&local(), token_request("x", None)).await,
        Err(OpsError::TokenWithoutOwner)
    ));
    // The local CLI must name an owner, and the token is limited to that owner's role.
    let CreatedToken { token, .. } = fixture
        .call(&local(), token_request("x", Some("b@one.example")))
        .await
        .unwrap();
    assert_eq!(
        fixture.authenticate_token(&token, FROM).await.unwrap().role(),
        &Role::ReadOnly
    );
    let again = fixture.call(&owner(), token_request("x", None)).await;
    assert!(matches!(again, Err(OpsError::TokenExists(_))));
    fixture
        .call(&owner(), RevokeToken { name: "x".to_owned() })
        .await
        .unwrap();
    assert!(matches!(
        fixture.authenticate_token(&token, FROM).await,
        Err(TokenError::Invalid)
    ));
}

#[tokio::test]
async fn twenty_wrong_tokens_block_further_guesses_from_ip_for_one_hour() {
    let (clock, fixture) = token_fixture().await;
    let CreatedToken { token, .. } = fixture.call(&owner(), token_request("x", None)).await.unwrap();
    let wrong = |number: u32| format!("hearth_{number:0>43}");
    // An API client that keeps retrying one stale token counts as a single failure.
    for _ in 0..100 {
        let old = fixture.authenticate_token(&wrong(0), FROM).await;
        assert!(matches!(old, Err(TokenError::Invalid)), "{old:?}");
    }
    let others = (1..17).map(wrong);
    for guess in ["", "x", token.strip_prefix("hearth_").unwrap()]
        .map(str::to_owned)
        .into_iter()
        .chain(others)
    {
        let guessed = fixture.authenticate_token(&guess, FROM).await;
        assert!(matches!(guessed, Err(TokenError::Invalid)), "{guess}: {guessed:?}");
    }
    let guessed = fixture.authenticate_token(&wrong(17), FROM).await;
    assert!(matches!(guessed, Err(TokenError::TooManyAttempts)), "{guessed:?}");
    assert!(
        fixture.authenticate_token(&token, FROM).await.is_ok(),
        "a valid token should still work"
    );
    let elsewhere = "192.0.2.8".parse().unwrap();
    assert!(matches!(
        fixture.authenticate_token("x", elsewhere).await,
        Err(TokenError::Invalid)
    ));
    clock.0.store(NOW + 3_601 * SECOND, Ordering::Relaxed);
    assert!(matches!(
        fixture.authenticate_token("x", FROM).await,
        Err(TokenError::Invalid)
    ));
}

#[tokio::test]
async fn link_expires_with_token_and_cannot_be_created_after_revocation() {
    let (_, fixture) = token_fixture().await;
    let expiry = ops::time(NOW + 10 * SECOND);
    let request = CreateToken {
        expires_at: Some(expiry),
        ..token_request("short", None)
    };
    let token = fixture.call(&owner(), request).await.unwrap().token;
    let actor = fixture.authenticate_token(&token, FROM).await.unwrap();
    let invitation = CreateInvitation {
        host: "one.example".to_owned(),
        ..CreateInvitation::default()
    };
    assert_eq!(
        fixture.call(&actor, invitation.clone()).await.unwrap().expires_at,
        expiry
    );

    fixture
        .call(
            &local(),
            RevokeToken {
                name: "short".to_owned(),
            },
        )
        .await
        .unwrap();
    assert!(fixture.call(&actor, invitation).await.is_err());
}
