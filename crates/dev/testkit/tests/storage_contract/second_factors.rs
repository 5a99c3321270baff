//! Two-factor authentication (2FA) for administrators, including logins that are awaiting a code.

use std::time::Duration;

use storage::{Role, SecondFactors, SessionLimits};

use crate::{
    Fixture,
    fixture::{SECOND, login},
};

on_every_database!(
    a_secret_is_used_only_after_its_confirmation,
    a_time_step_is_accepted_once_and_no_earlier_one,
    a_recovery_code_is_accepted_once,
    attempts_are_rate_limited,
    a_login_waiting_for_a_code_is_no_login,
    a_password_confirmation_applies_to_one_login,
    a_password_change_ends_all_logins,
);

const LIMITS: SessionLimits = SessionLimits {
    idle: Duration::from_mins(15),
    absolute: Duration::from_hours(12),
};

async fn a_secret_is_used_only_after_its_confirmation(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.second_factors();
    assert!(it.get(a).await.unwrap().is_none());
    assert!(it.begin(a, b"first").await.unwrap());
    assert!(
        it.begin(a, b"second").await.unwrap(),
        "an unconfirmed secret can be replaced"
    );
    assert!(!it.use_step(a, 5).await.unwrap(), "an unconfirmed secret should not be usable");
    assert!(!it.replace_recovery(a, &[[1; 32]]).await.unwrap());
    assert!(!it.confirm(a, b"first", 5, &[]).await.unwrap());
    assert!(it.confirm(a, b"second", 5, &[[1; 32], [2; 32]]).await.unwrap());
    assert!(!it.begin(a, b"third").await.unwrap());
    let found = it.get(a).await.unwrap().unwrap();
    assert_eq!(
        (found.secret.as_slice(), found.last_step, found.recovery_codes),
        (b"second".as_slice(), 5, 2)
    );
    assert!(it.remove(a).await.unwrap() && !it.remove(a).await.unwrap());
    assert!(
        !it.use_recovery(a, &[1; 32]).await.unwrap(),
        "the recovery codes should also be deleted"
    );
}

async fn a_time_step_is_accepted_once_and_no_earlier_one(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.second_factors();
    it.begin(a, b"x").await.unwrap();
    it.confirm(a, b"x", 10, &[]).await.unwrap();
    assert!(
        !it.use_step(a, 10).await.unwrap(),
        "confirmation should consume its time step"
    );
    let (one, other) = tokio::join!(it.use_step(a, 12), it.use_step(a, 12));
    assert!(one.unwrap() != other.unwrap(), "exactly one concurrent use should succeed");
    assert!(!it.use_step(a, 11).await.unwrap());
    assert!(it.use_step(a, 13).await.unwrap());
}

async fn a_recovery_code_is_accepted_once(g: Fixture) {
    let (a, b) = (g.account("a").await, g.account("b").await);
    let it = g.storage.second_factors();
    it.begin(a, b"x").await.unwrap();
    it.confirm(a, b"x", 10, &[[1; 32], [2; 32]]).await.unwrap();
    assert!(!it.use_recovery(b, &[1; 32]).await.unwrap());
    assert!(it.use_recovery(a, &[1; 32]).await.unwrap());
    assert!(!it.use_recovery(a, &[1; 32]).await.unwrap());
    assert!(it.replace_recovery(a, &[[3; 32]]).await.unwrap());
    assert!(!it.use_recovery(a, &[2; 32]).await.unwrap());
    assert!(it.use_recovery(a, &[3; 32]).await.unwrap());
}

async fn attempts_are_rate_limited(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.second_factors();
    it.begin(a, b"x").await.unwrap();
    it.confirm(a, b"x", 10, &[]).await.unwrap();
    for _ in 0..SecondFactors::ATTEMPTS {
        assert!(it.attempt(a).await.unwrap());
    }
    assert!(!it.attempt(a).await.unwrap());
    g.time.pass(SecondFactors::WAIT_TIME);
    assert!(it.attempt(a).await.unwrap(), "one attempt should be allowed after the wait");
    assert!(!it.attempt(a).await.unwrap(), "a second attempt should be denied");
    g.time.pass(SecondFactors::WAIT_TIME);
    assert!(it.attempt(a).await.unwrap());
    assert!(it.use_step(a, 20).await.unwrap());
    for _ in 0..SecondFactors::ATTEMPTS {
        assert!(it.attempt(a).await.unwrap(), "a correct code resets the counter");
    }
}

async fn a_login_waiting_for_a_code_is_no_login(g: Fixture) {
    let (a, b) = (g.account("a").await, g.account("b").await);
    let (it, sessions) = (g.storage.administrators(), g.storage.console_sessions());
    it.grant(a, Role::Owner, "x").await.unwrap();
    it.grant(b, Role::ReadOnly, "x").await.unwrap();
    sessions
        .wait(&[1; 32], login(&g.storage, b).await, "127.0.0.1")
        .await
        .unwrap();
    assert!(sessions.find(&[1; 32], LIMITS).await.unwrap().is_none());
    let pending = sessions.find_waiting(&[1; 32]).await.unwrap().unwrap();
    assert_eq!((pending.account, pending.localpart.as_str()), (b, "b"));
    g.time.advance(301 * SECOND);
    assert!(
        sessions.find_waiting(&[1; 32]).await.unwrap().is_none(),
        "a pending login expires after five minutes"
    );
    sessions
        .wait(&[2; 32], login(&g.storage, b).await, "127.0.0.1")
        .await
        .unwrap();
    it.revoke(b).await.unwrap();
    it.grant(b, Role::Owner, "x").await.unwrap();
    assert!(
        sessions.find_waiting(&[2; 32]).await.unwrap().is_none(),
        "revoking the role should cancel the pending login"
    );
    sessions
        .wait(&[3; 32], login(&g.storage, a).await, "127.0.0.1")
        .await
        .unwrap();
    assert!(sessions.remove_waiting(&[3; 32]).await.unwrap());
    assert!(!sessions.remove_waiting(&[3; 32]).await.unwrap());
}

async fn a_password_confirmation_applies_to_one_login(g: Fixture) {
    let a = g.account("a").await;
    g.storage.administrators().grant(a, Role::Owner, "x").await.unwrap();
    let sessions = g.storage.console_sessions();
    sessions
        .add(&[1; 32], login(&g.storage, a).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add(&[2; 32], login(&g.storage, a).await, "192.0.2.2", LIMITS)
        .await
        .unwrap();
    let proven = async |token: u8| sessions.find(&[token; 32], LIMITS).await.unwrap().unwrap().proven_at;
    let begun = proven(1).await;
    g.time.advance(60 * SECOND);
    sessions.prove(&[1; 32], g.storage.now()).await.unwrap();
    assert_eq!(
        (proven(1).await, proven(2).await),
        (begun + Duration::from_mins(1), begun)
    );
    let list = sessions.list(a, LIMITS).await.unwrap();
    assert_eq!(list.len(), 2);
    sessions.remove(&[1; 32]).await.unwrap();
    assert_eq!(sessions.list(a, LIMITS).await.unwrap()[0].address, "192.0.2.2");
}

async fn a_password_change_ends_all_logins(g: Fixture) {
    let (a, b) = (g.account("a").await, g.account("b").await);
    let (it, sessions) = (g.storage.administrators(), g.storage.console_sessions());
    for account in [a, b] {
        it.grant(account, Role::Owner, "x").await.unwrap();
    }
    sessions
        .add(&[1; 32], login(&g.storage, a).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add(&[2; 32], login(&g.storage, b).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .wait(&[3; 32], login(&g.storage, a).await, "192.0.2.1")
        .await
        .unwrap();
    let credentials = storage::Credentials::default();
    let in_flight = login(&g.storage, a).await;
    g.storage.accounts().change_credentials(a, &credentials).await.unwrap();
    assert!(!sessions.add(&[1; 32], in_flight, "192.0.2.1", LIMITS).await.unwrap());
    assert!(!sessions.wait(&[3; 32], in_flight, "192.0.2.1").await.unwrap());
    assert!(sessions.find(&[1; 32], LIMITS).await.unwrap().is_none());
    assert!(sessions.find_waiting(&[3; 32]).await.unwrap().is_none());
    assert!(sessions.find(&[2; 32], LIMITS).await.unwrap().is_some());
    sessions.remove_all(b).await.unwrap();
    assert!(sessions.find(&[2; 32], LIMITS).await.unwrap().is_none());
}
