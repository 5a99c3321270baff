//! Console logins, administrators and the audit log.

use std::{
    net::IpAddr,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use arc_swap::ArcSwap;
use logins::{
    ApplyOutcome, CheckResults, CurrentConfig, Installer, LoginError, LoginStep, Logins, Setup, WriteOutcome,
};
use ops::{
    Actor, OpsError, Page, Role, Services,
    access::{ConsoleSettings, ListAdministrators, RevokeRole, RoleName, Token},
    accounts::{DeleteAccount, UnlockAccount},
    audit::ListAuditLog,
};
use storage::{Clock, Options, Storage};
use testkit_ops::grant;

use crate::{Fixture, administrator, local, password};

/// A clock that only advances when the test moves it. Holds Unix time in microseconds.
#[derive(Debug, Default)]
pub(crate) struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::Relaxed))
    }
}

pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const FROM: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

pub(crate) struct ConsoleFixture {
    pub(crate) base: Fixture,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) settings: Arc<ArcSwap<ConsoleSettings>>,
    pub(crate) setup: Setup,
}

pub(crate) async fn console_fixture() -> ConsoleFixture {
    let clock = Arc::new(ManualClock(AtomicI64::new(1_800_000_000 * SECOND)));
    let options = Options {
        clock: Arc::clone(&clock) as _,
        ..Options::new("sqlite::memory:")
    };
    let storage = Storage::open(&options).await.unwrap();
    storage.hosts().seed(&["one.example", "two.example"]).await.unwrap();
    let base = Fixture::from_storage(storage, Arc::clone(&clock) as _).await;
    for address in ["a@one.example", "b@one.example", "c@two.example"] {
        base.add(address).await;
    }
    let install = Arc::new(TestInstall {
        database_by: Some("a test".into()),
    });
    ConsoleFixture {
        clock,
        settings: Arc::clone(&base.parts.console),
        setup: Setup::new(base.services.clone(), install, None),
        base,
    }
}

impl Deref for ConsoleFixture {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.base
    }
}

/// A fake installation without a configuration file.
pub(crate) struct TestInstall {
    /// The configuration source that sets the database, if any.
    pub(crate) database_by: Option<String>,
}

impl Installer for TestInstall {
    fn current_config(&self) -> CurrentConfig {
        CurrentConfig {
            database: "sqlite:".into(),
            database_pinned_by: self.database_by.clone(),
            domains_pinned_by: None,
        }
    }

    fn check_domain<'a>(&'a self, _: &'a str) -> CheckResults<'a> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn test_database<'a>(&'a self, _: &'a str) -> CheckResults<'a> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn write_config(&self, _: &str, _: &str) -> WriteOutcome {
        panic!("unexpected attempt to write the database configuration")
    }

    fn restart(&self, _: &str) {}
}

impl ConsoleFixture {
    pub(crate) fn advance_clock(&self, secs: i64) {
        self.clock.0.fetch_add(secs * SECOND, Ordering::Relaxed);
    }

    /// Logs in without a second factor.
    pub(crate) async fn log_in(&self, address: &str) -> (Token, Actor) {
        match self
            .subsystem::<Logins>()
            .log_in(address, &password("secret"), FROM)
            .await
            .unwrap()
        {
            LoginStep::Complete(token, actor) => (token, actor),
            LoginStep::NeedsSecondFactor(_) => panic!("unexpected second-factor prompt"),
        }
    }

    pub(crate) async fn grant(&self, address: &str, role: Role) {
        self.call(&local(), grant(address, &role)).await.unwrap();
    }
}

#[tokio::test]
async fn login_expires_after_15_idle_minutes_or_12_hours() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let (token, actor) = fixture.log_in("a@one.example").await;
    assert_eq!((actor.role(), actor.address()), (&Role::Owner, Some(FROM)));
    fixture.advance_clock(899);
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .is_some(),
        "the login should still be valid"
    );
    fixture.advance_clock(899);
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, false)
            .await
            .unwrap()
            .is_some(),
        "the page view should have extended the login"
    );
    fixture.advance_clock(3);
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .is_none(),
        "a passive request should not reset the idle timeout"
    );

    let (token, _) = fixture.log_in("a").await;
    for _ in 0..(12 * 6) {
        assert!(
            fixture
                .subsystem::<Logins>()
                .find(&token, FROM, true)
                .await
                .unwrap()
                .is_some()
        );
        fixture.advance_clock(600);
    }
    fixture.advance_clock(1);
    assert!(
        fixture
            .subsystem::<Logins>()
            .find(&token, FROM, true)
            .await
            .unwrap()
            .is_none(),
        "the login should expire after 12 hours"
    );
}

#[tokio::test]
async fn account_without_role_gets_wrong_password_error() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::ReadOnly).await;
    for (address, secret) in [
        ("a@one.example", "wrong"),
        ("b@one.example", "secret"),
        ("nobody@one.example", "secret"),
        ("a@nowhere.example", "secret"),
        ("", "secret"),
        ("a\0b", "sec\0ret"),
    ] {
        let rejected = fixture
            .subsystem::<Logins>()
            .log_in(address, &password(secret), FROM)
            .await;
        assert!(
            matches!(rejected, Err(LoginError::InvalidCredentials)),
            "{address}: {rejected:?}"
        );
    }
}

#[tokio::test]
async fn last_owner_cannot_be_removed() {
    let fixture = console_fixture().await;
    fixture.grant("a@one.example", Role::Owner).await;
    let assert_last_owner =
        |result: Result<(), OpsError>| assert!(matches!(result, Err(OpsError::LastOwner(_))), "{result:?}");
    assert_last_owner(
        fixture
            .call(
                &local(),
                RevokeRole {
                    jid: "a@one.example".to_owned(),
                    ..RevokeRole::default()
                },
            )
            .await,
    );
    assert_last_owner(fixture.call(&local(), grant("a@one.example", &Role::ReadOnly)).await);
    assert_last_owner(
        fixture
            .call(
                &local(),
                DeleteAccount {
                    jid: "a@one.example".to_owned(),
                },
            )
            .await
            .map(drop),
    );
    fixture.grant("b@one.example", Role::Owner).await;
    fixture
        .call(
            &local(),
            RevokeRole {
                jid: "a@one.example".to_owned(),
                ..RevokeRole::default()
            },
        )
        .await
        .unwrap();
    let remaining = fixture
        .call(&local(), ListAdministrators {})
        .await
        .unwrap()
        .administrators;
    assert_eq!(remaining.len(), 1);
    assert_eq!(
        (remaining[0].jid.as_str(), remaining[0].role),
        ("b@one.example", RoleName::Owner)
    );
}

#[tokio::test]
async fn only_owners_grant_roles_and_only_for_existing_hosts() {
    let fixture = console_fixture().await;
    for role in [Role::Host("one.example".into()), Role::ReadOnly] {
        let actor = administrator("b@one.example", role);
        let granted = fixture.call(&actor, grant("b@one.example", &Role::Owner)).await;
        assert!(matches!(granted, Err(OpsError::PermissionDenied { .. })), "{granted:?}");
        let revoked = fixture
            .call(
                &actor,
                RevokeRole {
                    jid: "a@one.example".to_owned(),
                    ..RevokeRole::default()
                },
            )
            .await;
        assert!(matches!(revoked, Err(OpsError::PermissionDenied { .. })), "{revoked:?}");
    }
    let role = Role::Host("nowhere.example".into());
    let granted = fixture.call(&local(), grant("a@one.example", &role)).await.unwrap_err();
    assert_eq!(
        granted.to_string(),
        "this server has no host nowhere.example; its hosts are one.example, two.example"
    );
}

#[tokio::test]
async fn setup_requires_token_and_works_once() {
    let fixture = console_fixture().await;
    let token = fixture.setup.token().to_owned();
    let create_owner = |token: String, address: &'static str| {
        let setup = fixture.setup.clone();
        async move {
            setup
                .create_owner(&setup.admit(&token, FROM).await?, address, &password("secret"))
                .await
        }
    };
    assert!(matches!(
        create_owner("x".into(), "d@one.example").await,
        Err(OpsError::WrongSetupToken)
    ));
    assert!(matches!(
        create_owner(token.clone(), "a@one.example").await,
        Err(OpsError::AccountExists(_))
    ));
    assert!(fixture.setup.is_open().await.unwrap());
    create_owner(token.clone(), "d@one.example").await.unwrap();
    assert!(!fixture.setup.is_open().await.unwrap());
    assert!(matches!(
        create_owner(token, "e@one.example").await,
        Err(OpsError::AlreadySetUp)
    ));
}

#[tokio::test]
async fn setup_can_choose_domain_but_not_override_configured_database() {
    let fixture = console_fixture().await;
    let setup = &fixture.setup;
    let token = setup.admit(setup.token(), FROM).await.unwrap();
    for text in ["", "a b", "a@b", "x/y"] {
        assert!(matches!(
            setup.choose_domain(&token, text).await,
            Err(OpsError::InvalidDomain(_))
        ));
    }
    assert_eq!(setup.apply(&token).await.unwrap(), ApplyOutcome::Unchanged);
    let fixed = setup.choose_database(&token, Some("postgres://db/x"), true).await;
    assert!(matches!(fixed, Err(OpsError::SetupValuePinned { .. })), "{fixed:?}");
    setup.choose_domain(&token, "Chat.Example").await.unwrap();
    assert_eq!(setup.info().await.unwrap().domain, "chat.example");
    assert_eq!(setup.apply(&token).await.unwrap(), ApplyOutcome::Restarting);
    // The other hosts are kept because they have accounts.
    assert_eq!(
        setup.domains().await.unwrap(),
        ["one.example", "two.example", "chat.example"]
    );
}

#[tokio::test]
async fn setup_requires_confirmation_to_abandon_accounts() {
    let fixture = console_fixture().await;
    let install = Arc::new(TestInstall { database_by: None });
    let setup = Setup::new(Services::clone(&fixture), install, None);
    let token = setup.admit(setup.token(), FROM).await.unwrap();
    assert_eq!(setup.info().await.unwrap().accounts, 3);
    let other = Some("postgres://db/x");
    let rejected = setup.choose_database(&token, other, false).await;
    assert!(matches!(rejected, Err(OpsError::Rejected(_))), "{rejected:?}");
    setup.choose_database(&token, other, true).await.unwrap();
    setup.choose_database(&token, None, false).await.unwrap();
    for account in ["a@one.example", "b@one.example", "c@two.example"] {
        fixture
            .call(
                &local(),
                DeleteAccount {
                    jid: account.to_owned(),
                },
            )
            .await
            .unwrap();
    }
    setup.choose_database(&token, other, false).await.unwrap();
}

#[tokio::test]
async fn audit_log_is_listed_newest_first_and_filtered() {
    let fixture = console_fixture().await;
    for _ in 0..3 {
        fixture
            .call(
                &local(),
                UnlockAccount {
                    jid: "a@one.example".to_owned(),
                },
            )
            .await
            .unwrap();
    }
    let _ = fixture
        .call(
            &local(),
            UnlockAccount {
                jid: "nobody@one.example".to_owned(),
            },
        )
        .await
        .unwrap_err();
    let page = |operation: &str, limit, before: Option<&str>| ListAuditLog {
        operation: operation.into(),
        page: Page::after(before.unwrap_or_default(), limit),
        ..ListAuditLog::default()
    };
    let all = fixture
        .call(&local(), page("account.unlock", 10, None))
        .await
        .unwrap()
        .entries;
    assert_eq!(all.len(), 4);
    assert_eq!(
        (all[0].outcome.as_deref(), all[0].target.as_str()),
        (
            Some("refused: account nobody@one.example not found"),
            "nobody@one.example"
        )
    );
    assert_eq!(
        (all[1].outcome.as_deref(), all[1].node.as_str()),
        (Some("done"), "here")
    );
    let older = fixture
        .call(&local(), page("account.unlock", 10, Some(&all[1].id)))
        .await
        .unwrap()
        .entries;
    assert_eq!(older, all[2..]);
    assert!(
        fixture
            .call(&local(), page("%", 10, None))
            .await
            .unwrap()
            .entries
            .is_empty()
    );
    let host_admin = crate::permissions::one_example_admin();
    let denied = fixture.call(&host_admin, page("", 10, None)).await.map(|it| it.entries);
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })));
}

#[tokio::test]
async fn audit_entries_are_pruned_after_retention_period() {
    const DAY: i64 = 86_400;
    let fixture = console_fixture().await;
    let retention = ops::audit::RetentionSettings {
        audit_days: 2,
        history_days: 2,
    };
    fixture
        .call(
            &local(),
            UnlockAccount {
                jid: "a@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    fixture.advance_clock(DAY);
    fixture
        .call(
            &local(),
            UnlockAccount {
                jid: "b@one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    let prune = async || fixture.audit.prune(&retention).await.unwrap();
    assert_eq!(prune().await, (0, 0));
    fixture.advance_clock(DAY + 1);
    let (operations, _) = prune().await;
    let page = ListAuditLog {
        page: Page::first(10),
        ..ListAuditLog::default()
    };
    let remaining = fixture.call(&local(), page).await.unwrap().entries;
    let targets: Vec<_> = remaining.iter().map(|row| row.target.as_str()).collect();
    assert_eq!(
        (operations, targets),
        (4, vec!["b@one.example"]),
        "the fixture's three account creations should be pruned as well"
    );
}
