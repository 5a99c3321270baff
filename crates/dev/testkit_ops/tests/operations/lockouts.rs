//! Listing and clearing IP address lockouts after failed logins.

use std::{net::IpAddr, sync::Arc};

use ops::{
    OpsError,
    access::{ClearLockout, GuessedAccount, ListLockouts, Lockout, LockoutKind},
    cluster::ClusterControl,
};

use crate::{
    cluster::FakeCluster,
    console::{ConsoleFixture, SECOND, console_fixture},
    local, reader,
};

const OFFICE: &str = "2001:db8::7";

fn lockouts(fixture: &ConsoleFixture, cluster: Arc<dyn ClusterControl>) -> crate::Fixture {
    fixture.base.with(|parts| parts.cluster = cluster)
}

/// Tries `count` distinct wrong passwords at the admin console.
async fn guess(fixture: &ConsoleFixture, name: &str, count: usize) {
    let from: IpAddr = OFFICE.parse().unwrap();
    for password in 0..count {
        let password = password.to_string();
        let guessed = fixture
            .authenticator
            .check_password("one.example", name, &password, from);
        guessed.await.unwrap_err();
    }
}

#[tokio::test]
async fn lockouts_list_targeted_accounts() {
    let fixture = console_fixture().await;
    fixture.authenticator.set_settings(auth::Settings {
        iterations: 4096,
        failures_per_address: 2,
        failures_per_account: 3,
        ..auth::Settings::default()
    });
    let lockouts = lockouts(&fixture, Arc::new(FakeCluster::default()));
    assert_eq!(lockouts.call(&reader(), ListLockouts {}).await.unwrap().total, 0);
    guess(&fixture, "a", 3).await;
    guess(&fixture, "nobody", 1).await;
    let listed = lockouts.call(&reader(), ListLockouts {}).await.unwrap();
    let expected = Lockout {
        address: "2001:db8::/64".into(),
        login: LockoutKind::Console,
        is_blocked: true,
        accounts: 2,
        guessed: vec![GuessedAccount {
            jid: "a@one.example".into(),
            guesses: 3,
        }],
        until: ops::time(fixture.storage.now().as_microsecond() + 3_600 * SECOND),
    };
    assert_eq!((listed.lockouts, listed.total), (vec![expected], 1));
}

#[tokio::test]
async fn clearing_lockout_is_owner_only_and_cluster_wide() {
    let fixture = console_fixture().await;
    let cluster = Arc::new(FakeCluster::default());
    let fixture = lockouts(&fixture, Arc::clone(&cluster) as _);
    let denied = fixture
        .call(
            &reader(),
            ClearLockout {
                address: OFFICE.to_owned(),
            },
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    let invalid = fixture
        .call(
            &local(),
            ClearLockout {
                address: "office".to_owned(),
            },
        )
        .await;
    assert!(matches!(invalid, Err(OpsError::InvalidInput(_))), "{invalid:?}");
    fixture
        .call(
            &local(),
            ClearLockout {
                address: "2001:db8::/64".to_owned(),
            },
        )
        .await
        .unwrap();
    let timed_out = fixture
        .call(
            &local(),
            ClearLockout {
                address: "192.0.2.2".to_owned(),
            },
        )
        .await;
    assert!(
        matches!(timed_out, Err(OpsError::NodeUnreachable { node: 2, .. })),
        "{timed_out:?}"
    );
    let expected = ["2001:db8::", "192.0.2.2"].map(|address| address.parse::<IpAddr>().unwrap());
    assert_eq!(*cluster.cleared_lockouts.lock().unwrap(), expected);
}

#[tokio::test]
async fn lockout_operations_require_running_server() {
    let fixture = console_fixture().await;
    assert!(matches!(
        fixture.call(&local(), ListLockouts {}).await,
        Err(OpsError::NotRunning)
    ));
    assert!(matches!(
        fixture
            .call(
                &local(),
                ClearLockout {
                    address: OFFICE.to_owned()
                }
            )
            .await,
        Err(OpsError::NotRunning)
    ));
}
