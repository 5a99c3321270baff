//! Two-factor authentication (2FA) and re-authentication.

use std::{net::IpAddr, time::Duration};

use cluster::secrets::{KeyStore, SecretKey};
use logins::{LoginError, LoginStep, Logins};
use ops::{
    Actor, OpsError, Page, Role,
    access::{
        BeginSecondFactor, ConfirmSecondFactor, ConsoleSettings, RemoveSecondFactor, RenewRecoveryCodes,
        SecondFactorPolicy, ShowEnrollment, ShowSecondFactor, Token,
    },
    audit::ListAuditLog,
};
use storage::Clock;
use testkit::authenticator_app::AuthenticatorApp;

use crate::{
    console::{ConsoleFixture, FROM, console_fixture},
    local, password,
};

impl ConsoleFixture {
    fn now(&self) -> jiff::Timestamp {
        self.clock.now()
    }

    /// Enrolls `actor` in 2FA and returns the authenticator app and the recovery codes.
    async fn enroll(&self, actor: &Actor) -> (AuthenticatorApp, Vec<String>) {
        self.call(actor, BeginSecondFactor).await.unwrap();
        let pending = self.call(actor, ShowEnrollment).await.unwrap().unwrap();
        assert!(pending.uri.contains(&pending.secret.replace(' ', "")));
        let app = AuthenticatorApp::from_base32(&pending.secret);
        let codes = self
            .call(
                actor,
                ConfirmSecondFactor {
                    code: app.code_at(self.now()),
                },
            )
            .await
            .unwrap();
        (app, codes)
    }

    /// Logs in as `a` with the password and then `code`.
    async fn log_in_with_code(&self, code: &str) -> Result<(), LoginError> {
        let token = self.start_login("a").await;
        self.subsystem::<Logins>()
            .verify_code(&token, code, FROM)
            .await
            .map(drop)
    }

    /// Completes the password step and returns the token of the login, which now awaits a code.
    async fn start_login(&self, address: &str) -> Token {
        match self
            .subsystem::<Logins>()
            .log_in(address, &password("secret"), FROM)
            .await
            .unwrap()
        {
            LoginStep::NeedsSecondFactor(token) => token,
            LoginStep::Complete(..) => panic!("expected a second-factor prompt"),
        }
    }
}

#[tokio::test]
async fn login_with_second_factor_requires_code() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    fixture.call(&actor, BeginSecondFactor).await.unwrap();
    let wrong = fixture
        .call(
            &actor,
            ConfirmSecondFactor {
                code: "000000x".to_owned(),
            },
        )
        .await;
    assert!(matches!(wrong, Err(OpsError::WrongCode)), "{wrong:?}");
    fixture.log_in("a").await; // No code is required until enrollment is confirmed.
    let (app, _) = fixture.enroll(&actor).await;
    assert!(matches!(
        fixture.call(&actor, BeginSecondFactor).await,
        Err(OpsError::HasSecondFactor)
    ));
    assert!(
        fixture.call(&actor, ShowEnrollment).await.unwrap().is_none(),
        "a confirmed secret must not be shown again"
    );

    let token = fixture.start_login("a").await;
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .is_none(),
        "the login should be incomplete without a code"
    );
    let code = app.code_at(fixture.now());
    let replayed = fixture.subsystem::<Logins>().verify_code(&token, &code, FROM).await;
    assert!(
        matches!(replayed, Err(LoginError::WrongCode)),
        "the enrollment code must not be reusable: {replayed:?}"
    );

    fixture.advance_clock(30);
    let code = app.code_at(fixture.now());
    let (entered, _) = fixture
        .subsystem::<Logins>()
        .verify_code(&token, &format!(" {} {} ", &code[..3], &code[3..]), FROM)
        .await
        .unwrap();
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&entered, FROM, true)
            .await
            .unwrap()
            .is_some()
    );
    let again = fixture
        .subsystem::<Logins>()
        .verify_code(&token, &app.code_at(fixture.now()), FROM)
        .await;
    assert!(matches!(again, Err(LoginError::Expired)), "{again:?}");
    let token = fixture.start_login("a").await;
    let replayed = fixture.subsystem::<Logins>().verify_code(&token, &code, FROM).await;
    assert!(matches!(replayed, Err(LoginError::WrongCode)), "{replayed:?}");
}

#[tokio::test]
async fn unconfirmed_second_factor_expires() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    fixture.call(&actor, BeginSecondFactor).await.unwrap();
    let app = AuthenticatorApp::from_base32(&fixture.call(&actor, ShowEnrollment).await.unwrap().unwrap().secret);
    fixture.advance_clock(601);
    assert!(fixture.call(&actor, ShowEnrollment).await.unwrap().is_none());
    let late = fixture
        .call(
            &actor,
            ConfirmSecondFactor {
                code: app.code_at(fixture.now()),
            },
        )
        .await;
    assert!(matches!(late, Err(OpsError::NoSecondFactor(_))), "{late:?}");
}

#[tokio::test]
async fn login_awaiting_code_expires_after_five_minutes() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    let (app, _) = fixture.enroll(&actor).await;
    let token = fixture.start_login("a").await;
    fixture.advance_clock(301);
    let late = fixture
        .subsystem::<Logins>()
        .verify_code(&token, &app.code_at(fixture.now()), FROM)
        .await;
    assert!(matches!(late, Err(LoginError::Expired)), "{late:?}");
}

#[tokio::test]
async fn recovery_code_works_once() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    let (_, codes) = fixture.enroll(&actor).await;
    assert_eq!(codes.len(), 10);
    let token = fixture.start_login("a").await;
    fixture
        .subsystem::<Logins>()
        .verify_code(&token, &codes[0].to_uppercase(), FROM)
        .await
        .unwrap();
    let token = fixture.start_login("a").await;
    let again = fixture.subsystem::<Logins>().verify_code(&token, &codes[0], FROM).await;
    assert!(matches!(again, Err(LoginError::WrongCode)), "{again:?}");
    assert_eq!(fixture.call(&actor, ShowSecondFactor).await.unwrap().recovery_codes, 9);
    let renewed = fixture.call(&actor, RenewRecoveryCodes).await.unwrap();
    let old = fixture.subsystem::<Logins>().verify_code(&token, &codes[1], FROM).await;
    assert!(matches!(old, Err(LoginError::WrongCode)), "{old:?}");
    fixture
        .subsystem::<Logins>()
        .verify_code(&token, &renewed[0], FROM)
        .await
        .unwrap();
}

#[tokio::test]
async fn wrong_codes_block_account_and_count_against_ip() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    let (app, _) = fixture.enroll(&actor).await;
    fixture.advance_clock(30);
    let token = fixture.start_login("a").await;
    for _ in 0..5 {
        let wrong = fixture.subsystem::<Logins>().verify_code(&token, "12345", FROM).await;
        assert!(matches!(wrong, Err(LoginError::WrongCode)), "{wrong:?}");
    }

    // The correct code is now rejected too, even after a new password login and from another IP address.
    let elsewhere: IpAddr = "198.51.100.9".parse().unwrap();
    let token = fixture.start_login("a").await;
    let right = fixture
        .subsystem::<Logins>()
        .verify_code(&token, &app.code_at(fixture.now()), elsewhere)
        .await;
    assert!(matches!(right, Err(LoginError::Unavailable(_))), "{right:?}");
    fixture.advance_clock(900);
    let token = fixture.start_login("a").await;
    fixture
        .subsystem::<Logins>()
        .verify_code(&token, &app.code_at(fixture.now()), FROM)
        .await
        .unwrap();

    // Wrong codes count against their IP address, and a correct password does not reset the counter.
    fixture.authenticator.set_settings(auth::Settings {
        failures_per_address: 1,
        iterations: 4096,
        ..auth::Settings::default()
    });
    for _ in 0..2 {
        let Ok(LoginStep::NeedsSecondFactor(token)) = fixture
            .subsystem::<Logins>()
            .log_in("a", &password("secret"), elsewhere)
            .await
        else {
            panic!("an administrator who has logged in from this IP address should not be locked out");
        };
        let wrong = fixture
            .subsystem::<Logins>()
            .verify_code(&token, "12345", elsewhere)
            .await;
        assert!(matches!(wrong, Err(LoginError::WrongCode)), "{wrong:?}");
    }
    let rejected = fixture
        .subsystem::<Logins>()
        .log_in("b", &password("secret"), elsewhere)
        .await;
    assert!(matches!(rejected, Err(LoginError::Unavailable(_))), "{rejected:?}");
}

#[tokio::test]
async fn reauthentication_expires() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    fixture.grant("b@one.example", Role::Owner).await;
    let (token, actor) = fixture.log_in("a").await;
    let is_fresh = async || {
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .unwrap()
            .is_recently_authenticated
    };
    assert!(is_fresh().await, "a new login should count as re-authentication");
    fixture.advance_clock(601);
    assert!(!is_fresh().await);
    let wrong = fixture
        .subsystem::<Logins>()
        .reauthenticate(&actor, &token, &password("wrong"), "", FROM)
        .await;
    assert!(
        matches!(wrong, Err(LoginError::InvalidCredentials)) && !is_fresh().await,
        "{wrong:?}"
    );
    fixture
        .subsystem::<Logins>()
        .reauthenticate(&actor, &token, &password("secret"), "", FROM)
        .await
        .unwrap();
    assert!(is_fresh().await);

    let (app, _) = fixture.enroll(&actor).await;
    fixture.advance_clock(601);
    let without_code = fixture
        .subsystem::<Logins>()
        .reauthenticate(&actor, &token, &password("secret"), "", FROM)
        .await;
    assert!(matches!(without_code, Err(LoginError::WrongCode)), "{without_code:?}");
    let code = app.code_at(fixture.now());
    fixture
        .subsystem::<Logins>()
        .reauthenticate(&actor, &token, &password("secret"), &code, FROM)
        .await
        .unwrap();
    assert!(is_fresh().await);

    fixture.settings.store(std::sync::Arc::new(ConsoleSettings {
        reauth_interval: Duration::ZERO,
        ..ConsoleSettings::default()
    }));
    assert!(
        !is_fresh().await,
        "a zero interval should always require re-authentication"
    );
}

#[tokio::test]
async fn required_second_factor_must_be_set_up_first() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    fixture.settings.store(std::sync::Arc::new(ConsoleSettings {
        second_factor: SecondFactorPolicy::Required,
        ..ConsoleSettings::default()
    }));
    let (token, actor) = fixture.log_in("a").await;
    let login = fixture
        .subsystem::<Logins>()
        .find(&token, FROM, true)
        .await
        .unwrap()
        .unwrap();
    assert!(login.is_second_factor_required && !login.has_second_factor);
    fixture.enroll(&actor).await;
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .unwrap()
            .has_second_factor
    );
}

#[tokio::test]
async fn only_owners_remove_second_factor_of_others() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    fixture.grant("b@one.example", Role::Host("one.example".into())).await;
    let owner = fixture.log_in("a").await.1;
    let host_admin = fixture.log_in("b").await.1;
    fixture.enroll(&owner).await;
    fixture.enroll(&host_admin).await;
    let denied = fixture
        .call(
            &host_admin,
            RemoveSecondFactor {
                jid: "a@one.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    fixture
        .call(
            &owner,
            RemoveSecondFactor {
                jid: "b@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture.log_in("b").await;
    let none = fixture
        .call(
            &local(),
            RemoveSecondFactor {
                jid: "b@one.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(none, Err(OpsError::NoSecondFactor(_))), "{none:?}");
    fixture
        .call(
            &owner,
            RemoveSecondFactor {
                jid: "a@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    let page = ListAuditLog {
        operation: "console.second-factor.remove".into(),
        page: Page::first(10),
        ..ListAuditLog::default()
    };
    let entries = fixture.call(&local(), page).await.unwrap().entries;
    assert_eq!(entries.len(), 4, "rejected attempts should be audited too");
}

#[tokio::test]
async fn failed_logins_share_one_audit_entry_per_ip_and_minute() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let elsewhere: IpAddr = "198.51.100.9".parse().unwrap();
    for (address, secret, from) in [
        ("a@one.example", "wrong", FROM),
        ("b@one.example", "secret", FROM),
        ("hunter2\0", "a", FROM),
        ("hunter2", "a", elsewhere),
    ] {
        let rejected = fixture
            .subsystem::<Logins>()
            .log_in(address, &password(secret), from)
            .await;
        assert!(rejected.is_err());
    }
    let page = ListAuditLog {
        operation: "console.login-failed".into(),
        page: Page::first(10),
        ..ListAuditLog::default()
    };
    let entries = fixture.call(&local(), page.clone()).await.unwrap().entries;
    let seen: Vec<_> = entries
        .iter()
        .map(|entry| {
            (
                entry.address.as_deref().unwrap(),
                entry.target.as_str(),
                entry.outcome.as_deref().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        seen,
        [
            ("198.51.100.9", "(unknown)", "refused"),
            ("192.0.2.7", "a@one.example", "refused 3 times within a minute"),
        ]
    );
    fixture.advance_clock(60);
    let _ = fixture
        .subsystem::<Logins>()
        .log_in("a", &password("wrong"), FROM)
        .await;
    assert_eq!(fixture.call(&local(), page).await.unwrap().entries.len(), 3);
}

#[tokio::test]
async fn logging_out_everywhere_revokes_only_own_logins() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    fixture.grant("b@one.example", Role::Owner).await;
    let (one, actor) = fixture.log_in("a").await;
    let (other, _) = fixture.log_in("a").await;
    let (foreign, _) = fixture.log_in("b").await;
    let logins = fixture.subsystem::<Logins>().list(&one).await.unwrap();
    assert_eq!(
        (logins.len(), logins.iter().filter(|login| login.is_current).count()),
        (2, 1)
    );
    fixture
        .subsystem::<Logins>()
        .log_out_everywhere(&actor, &one)
        .await
        .unwrap();
    for token in [&one, &other] {
        assert!(
            fixture
                .subsystem::<Logins>()
                .find(token, FROM, true)
                .await
                .unwrap()
                .is_none()
        );
    }
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&foreign, FROM, true)
            .await
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn second_factor_secret_is_encrypted() {
    let mut fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (_, actor) = fixture.log_in("a").await;
    let (app, codes) = fixture.enroll(&actor).await;
    let factors = fixture.storage.second_factors();
    let (_, sealed) = factors.secrets().await.unwrap().remove(0);
    let contains_secret = |bytes: &[u8]| bytes.windows(app.secret().len()).any(|part| part == app.secret());
    assert!(!contains_secret(&sealed), "{sealed:?}");

    // With another key, the secret cannot be decrypted, but a recovery code still works.
    let other = testkit_ops::MemoryKeyStore::default();
    other.store(&SecretKey::generate()).unwrap();
    fixture.base = fixture.base.with(|parts| parts.key_store = std::sync::Arc::new(other));
    fixture.advance_clock(60);
    let rejected = fixture.log_in_with_code(&app.code_at(fixture.now())).await.unwrap_err();
    assert!(
        matches!(&rejected, LoginError::Unavailable(reason) if reason.to_string().contains("failed to read")),
        "{rejected:?}"
    );
    fixture.log_in_with_code(&codes[0]).await.unwrap();
}
