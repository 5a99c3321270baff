//! Password policy and last login tracking.

use auth::{PasswordError, PasswordRules};
use logins::{LoginError, Logins};
use ops::{
    OpsError, Role,
    accounts::{AddAccount, CheckNewAccount, Password, SetPassword, ShowAccount},
};

use crate::{
    console::{ConsoleFixture, FROM, console_fixture},
    local, password,
};

async fn strict_fixture() -> ConsoleFixture {
    let fixture = console_fixture().await;
    fixture.authenticator.set_password_rules(PasswordRules::default());
    fixture.grant("a@one.example", Role::ReadOnly).await;
    fixture
}

/// Returns the minimum length from a too-short error, or `None` if the password was accepted.
fn min_length<T>(result: Result<T, OpsError>) -> Option<usize> {
    match result {
        Ok(_) => None,
        Err(OpsError::Password(PasswordError::TooShort(min))) => Some(min),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn minimum_password_length_is_higher_for_administrators() {
    let fixture = strict_fixture().await;
    let set = async |address: &str, text: &str| {
        min_length(
            fixture
                .call(
                    &local(),
                    SetPassword {
                        jid: address.to_owned(),
                        password: password(text),
                    },
                )
                .await
                .map(|it| it.closed_sessions),
        )
    };
    assert_eq!(set("a@one.example", "wherefore").await, Some(12));
    assert_eq!(set("b@one.example", "wherefore").await, None);
    assert_eq!(set("b@one.example", "short").await, Some(8));
    let added = fixture
        .call(
            &local(),
            AddAccount {
                jid: "d@one.example".to_owned(),
                password: password("short"),
                ..AddAccount::default()
            },
        )
        .await;
    assert_eq!(min_length(added), Some(8));
    let taken = fixture
        .call(
            &local(),
            AddAccount {
                jid: "b@one.example".to_owned(),
                password: password("short"),
                ..AddAccount::default()
            },
        )
        .await;
    assert!(
        matches!(taken, Err(OpsError::AccountExists(_))),
        "the name should be checked before the password: {taken:?}"
    );
}

#[tokio::test]
async fn name_and_password_can_be_validated_before_creation() {
    let fixture = strict_fixture().await;
    let errors = async |jid: &str, text: &str| {
        let check = CheckNewAccount {
            jid: jid.to_owned(),
            password: password(text),
            allow_lookalike: false,
        };
        fixture.call(&local(), check).await.unwrap()
    };
    let taken = errors("b@one.example", "").await.name;
    assert!(matches!(taken, Some(OpsError::AccountExists(_))), "{taken:?}");
    // U+0430 is a Cyrillic lookalike of `a`.
    let lookalike = errors("\u{430}@one.example", "").await.name;
    assert!(
        matches!(lookalike, Some(OpsError::LookalikeName { .. })),
        "{lookalike:?}"
    );
    assert!(errors("d@one.example", "").await.name.is_none());
    let check = async |jid: &str, text: &str| min_length(errors(jid, text).await.password.map_or(Ok(()), Err));
    assert_eq!(check("d@one.example", "short").await, Some(8));
    assert_eq!(check("@one.example", "short").await, Some(8));
    // A password without letters must not be treated as matching the empty username.
    assert_eq!(check("@one.example", "7391-5528").await, None);
}

#[tokio::test]
async fn first_administrator_needs_strong_password() {
    let fixture = console_fixture().await;
    fixture.authenticator.set_password_rules(PasswordRules::default());
    let setup = &fixture.setup;
    let admitted = setup.admit(setup.token(), [192, 0, 2, 7].into()).await.unwrap();
    let create_owner = async |text: &str| {
        let created = setup.create_owner(&admitted, "d@one.example", &password(text)).await;
        min_length(created)
    };
    assert_eq!(create_owner("wherefore").await, Some(12));
    assert!(
        setup.is_open().await.unwrap(),
        "no administrator should have been created"
    );
    assert_eq!(create_owner("wherefore art thou").await, None);
}

#[tokio::test]
async fn generated_password_satisfies_administrator_policy() {
    let fixture = strict_fixture().await;
    let generated = Password::generate();
    assert_ne!(generated, Password::generate());
    let set = fixture
        .call(
            &local(),
            SetPassword {
                jid: "a@one.example".to_owned(),
                password: generated.clone(),
            },
        )
        .await
        .map(|it| it.closed_sessions);
    assert_eq!(min_length(set), None);
    assert!(
        fixture
            .subsystem::<Logins>()
            .log_in("a@one.example", &generated, FROM)
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn only_successful_console_login_updates_last_login() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::ReadOnly).await;
    let last_login = async |address: &str| {
        fixture.storage.log().flush().await.unwrap();
        fixture
            .call(
                &local(),
                ShowAccount {
                    jid: address.to_owned(),
                },
            )
            .await
            .unwrap()
            .last_login
    };
    let rejected = fixture
        .subsystem::<Logins>()
        .log_in("b@one.example", &password("secret"), FROM)
        .await;
    assert!(matches!(rejected, Err(LoginError::InvalidCredentials)), "b has no role");
    assert_eq!(last_login("b@one.example").await, None);
    fixture.log_in("a@one.example").await;
    assert!(last_login("a@one.example").await.is_some());
}
