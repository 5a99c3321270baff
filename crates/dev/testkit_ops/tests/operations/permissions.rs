use import::accounts::{ExportAccounts, ImportAccounts};
use ops::{
    Actor, OpsError, Role,
    accounts::{
        AddAccount, BlockForAccount, CountFailedLogins, DeleteAccount, DeleteOfflineMessages, ListAccounts,
        SetPassword, UnlockAccount,
    },
    hosts::ListDomains,
    properties::{ListProperties, SetProperty, ShowProperty, UnsetProperty, ValueScope},
    sessions::{CloseSessions, ListSessions},
};
use storage::{FailedLogin, LoginFailure};
use testkit_ops::grant;

use crate::{administrator, fixture, local, lock_request, password};

/// Returns an administrator whose role is limited to the host `one.example`.
pub(crate) fn one_example_admin() -> Actor {
    administrator("chief@one.example", Role::Host("one.example".to_owned()))
}

fn assert_denied<T: std::fmt::Debug>(result: Result<T, OpsError>) {
    match result {
        Err(OpsError::PermissionDenied { .. }) => {}
        other => panic!("expected access to be denied, got {other:?}"),
    }
}

#[tokio::test]
async fn host_administrator_has_no_access_to_other_hosts() {
    let fixture = fixture().await;
    fixture.add("a@two.example").await;
    let actor = one_example_admin();
    fixture
        .call(
            &actor,
            AddAccount {
                jid: "a@one.example".to_owned(),
                password: password("secret"),
                ..AddAccount::default()
            },
        )
        .await
        .unwrap();
    fixture
        .call(&actor, lock_request("a@one.example", &crate::PERMANENT_LOCK))
        .await
        .unwrap();
    assert_eq!(fixture.call(&actor, ListDomains).await.unwrap(), ["one.example"]);

    let list = || ListAccounts {
        host: Some("two.example".into()),
        ..ListAccounts::default()
    };
    let export = ExportAccounts {
        host: Some("two.example".into()),
        ..ExportAccounts::default()
    };
    assert_denied(
        fixture
            .call(
                &actor,
                AddAccount {
                    jid: "b@two.example".to_owned(),
                    password: password("secret"),
                    ..AddAccount::default()
                },
            )
            .await,
    );
    assert_denied(
        fixture
            .call(
                &actor,
                SetPassword {
                    jid: "a@two.example".to_owned(),
                    password: password("secret"),
                },
            )
            .await,
    );
    assert_denied(
        fixture
            .call(&actor, lock_request("a@two.example", &crate::PERMANENT_LOCK))
            .await,
    );
    assert_denied(
        fixture
            .call(
                &actor,
                UnlockAccount {
                    jid: "a@two.example".to_owned(),
                },
            )
            .await,
    );
    assert_denied(
        fixture
            .call(
                &actor,
                DeleteAccount {
                    jid: "a@two.example".to_owned(),
                },
            )
            .await,
    );
    assert_denied(fixture.call(&actor, list()).await);
    assert_denied(fixture.call(&actor, export).await);
    assert_denied(fixture.call(&actor, ImportAccounts::default()).await);
    assert!(fixture.call(&local(), list()).await.unwrap().accounts[0].lock.is_none());
}

#[tokio::test]
async fn host_administrator_counts_failed_logins_only_for_own_host() {
    let fixture = fixture().await;
    for (domain, failures) in [("one.example", 3), ("two.example", 4)] {
        fixture.add(&format!("a@{domain}")).await;
        let host = fixture.storage.hosts().find(domain).await.unwrap().unwrap();
        let account = fixture.storage.accounts().find(host, "a").await.unwrap().unwrap();
        let last = FailedLogin {
            at: fixture.storage.now(),
            reason: LoginFailure::WrongPassword,
            address: "192.0.2.1".to_owned(),
            client: None,
        };
        let logins = fixture.storage.failed_logins();
        logins.add(account.id, &last, failures).await.unwrap();
    }
    let count = async |actor: &Actor| fixture.call(actor, CountFailedLogins).await.unwrap();
    assert_eq!((count(&local()).await, count(&one_example_admin()).await), (7, 3));
}

#[tokio::test]
async fn host_administrator_has_no_access_to_properties() {
    let fixture = fixture().await;
    let actor = one_example_admin();
    assert_denied(fixture.call(&actor, ListProperties::default()).await);
    assert_denied(fixture.call(&actor, ShowProperty { name: "x".to_owned() }).await);
    assert_denied(fixture.call(&actor, SetProperty::new("x", "1")).await);
    assert_denied(
        fixture
            .call(
                &actor,
                UnsetProperty {
                    name: "x".to_owned(),
                    scope: ValueScope::Cluster,
                    confirmed: true,
                },
            )
            .await,
    );
}

#[tokio::test]
async fn host_administrator_cannot_modify_or_disconnect_other_administrators() {
    let fixture = fixture().await;
    for (address, role) in [
        ("owner@one.example", Role::Owner),
        ("reader@one.example", Role::ReadOnly),
        ("chief@one.example", Role::Host("one.example".into())),
    ] {
        fixture.add(address).await;
        fixture.call(&local(), grant(address, &role)).await.unwrap();
    }
    let actor = one_example_admin();
    for address in ["owner@one.example", "reader@one.example"] {
        assert_denied(
            fixture
                .call(
                    &actor,
                    SetPassword {
                        jid: address.to_owned(),
                        password: password("mine"),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(&actor, lock_request(address, &crate::PERMANENT_LOCK))
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    UnlockAccount {
                        jid: address.to_owned(),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    DeleteAccount {
                        jid: address.to_owned(),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    DeleteOfflineMessages {
                        jid: address.to_owned(),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    BlockForAccount {
                        jid: address.to_owned(),
                        address: "a@one.example".to_owned(),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    CloseSessions {
                        jid: address.to_owned(),
                        reason: "bye".to_owned(),
                    },
                )
                .await,
        );
        assert_denied(
            fixture
                .call(
                    &actor,
                    CloseSessions {
                        jid: format!("{address}/phone"),
                        reason: "bye".to_owned(),
                    },
                )
                .await,
        );
    }
    assert!(fixture.live.closed.lock().unwrap().is_empty());
    assert!(fixture.live.revoked.lock().unwrap().is_empty());
    assert_eq!(
        fixture
            .call(
                &actor,
                CloseSessions {
                    jid: "chief@one.example/x".to_owned(),
                    reason: "bye".to_owned()
                }
            )
            .await
            .unwrap()
            .closed_sessions,
        1
    );
    assert_eq!(
        fixture
            .call(
                &local(),
                CloseSessions {
                    jid: "owner@one.example".to_owned(),
                    reason: "bye".to_owned()
                }
            )
            .await
            .unwrap()
            .closed_sessions,
        1
    );
}

#[tokio::test]
async fn host_administrator_cannot_see_or_close_sessions_of_other_hosts() {
    let fixture = fixture().await;
    let jids = async |actor: &Actor| {
        let page = fixture
            .call(
                actor,
                ListSessions {
                    here: true,
                    ..ListSessions::default()
                },
            )
            .await
            .unwrap();
        page.sessions
            .into_iter()
            .map(|session| session.info.jid)
            .collect::<Vec<_>>()
    };
    assert_eq!(jids(&one_example_admin()).await, ["a@one.example/x", "b@one.example/x"]);
    assert_eq!(jids(&local()).await.len(), 3);
    assert_denied(
        fixture
            .call(
                &one_example_admin(),
                CloseSessions {
                    jid: "c@two.example/x".to_owned(),
                    reason: "bye".to_owned(),
                },
            )
            .await,
    );
    assert_eq!(
        fixture
            .call(
                &one_example_admin(),
                CloseSessions {
                    jid: "a@one.example".to_owned(),
                    reason: "bye".to_owned()
                }
            )
            .await
            .unwrap()
            .closed_sessions,
        1
    );
    assert_eq!(fixture.live.closed.lock().unwrap().len(), 1);
}
