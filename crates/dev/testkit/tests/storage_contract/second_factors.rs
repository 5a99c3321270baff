//! Two-factor authentication (2FA) for administrators, including logins that are awaiting a code.

use std::time::Duration;

use storage::{Role, SecondFactors, SessionLimits};

use crate::{
    Fixture,
    fixture::{SECOND, login},
};

on_every_database!(
    secret_is_usable_only_after_confirmation,
    replayed_or_earlier_time_step_is_rejected,
    recovery_code_is_single_use,
    attempts_are_rate_limited,
    pending_login_grants_no_session,
    reauthentication_applies_to_one_session,
    password_change_invalidates_sessions_and_pending_logins,
);

const LIMITS: SessionLimits = SessionLimits {
    idle: Duration::from_mins(15),
    absolute: Duration::from_hours(12),
};

async fn secret_is_usable_only_after_confirmation(fx: Fixture) {
    let a = fx.account("a").await;
    let factors = fx.storage.second_factors();
    assert!(factors.get(a).await.unwrap().is_none());
    assert!(factors.begin_enrollment(a, b"first").await.unwrap());
    assert!(
        factors.begin_enrollment(a, b"second").await.unwrap(),
        "an unconfirmed secret can be replaced"
    );
    assert!(
        !factors.use_step(a, 5).await.unwrap(),
        "an unconfirmed secret should not be usable"
    );
    assert!(!factors.replace_recovery_codes(a, &[[1; 32]]).await.unwrap());
    assert!(!factors.confirm(a, b"first", 5, &[]).await.unwrap());
    assert!(factors.confirm(a, b"second", 5, &[[1; 32], [2; 32]]).await.unwrap());
    assert!(!factors.begin_enrollment(a, b"third").await.unwrap());
    let found = factors.get(a).await.unwrap().unwrap();
    assert_eq!(
        (found.secret.as_slice(), found.last_step, found.recovery_codes),
        (b"second".as_slice(), 5, 2)
    );
    assert!(factors.remove(a).await.unwrap() && !factors.remove(a).await.unwrap());
    assert!(
        !factors.use_recovery_code(a, &[1; 32]).await.unwrap(),
        "the recovery codes should also be deleted"
    );
}

async fn replayed_or_earlier_time_step_is_rejected(fx: Fixture) {
    let a = fx.account("a").await;
    let factors = fx.storage.second_factors();
    factors.begin_enrollment(a, b"x").await.unwrap();
    factors.confirm(a, b"x", 10, &[]).await.unwrap();
    assert!(
        !factors.use_step(a, 10).await.unwrap(),
        "confirmation should consume its time step"
    );
    let (one, other) = tokio::join!(factors.use_step(a, 12), factors.use_step(a, 12));
    assert!(
        one.unwrap() != other.unwrap(),
        "exactly one concurrent use should succeed"
    );
    assert!(!factors.use_step(a, 11).await.unwrap());
    assert!(factors.use_step(a, 13).await.unwrap());
}

async fn recovery_code_is_single_use(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let factors = fx.storage.second_factors();
    factors.begin_enrollment(a, b"x").await.unwrap();
    factors.confirm(a, b"x", 10, &[[1; 32], [2; 32]]).await.unwrap();
    assert!(!factors.use_recovery_code(b, &[1; 32]).await.unwrap());
    assert!(factors.use_recovery_code(a, &[1; 32]).await.unwrap());
    assert!(!factors.use_recovery_code(a, &[1; 32]).await.unwrap());
    assert!(factors.replace_recovery_codes(a, &[[3; 32]]).await.unwrap());
    assert!(!factors.use_recovery_code(a, &[2; 32]).await.unwrap());
    assert!(factors.use_recovery_code(a, &[3; 32]).await.unwrap());
}

async fn attempts_are_rate_limited(fx: Fixture) {
    let a = fx.account("a").await;
    let factors = fx.storage.second_factors();
    factors.begin_enrollment(a, b"x").await.unwrap();
    factors.confirm(a, b"x", 10, &[]).await.unwrap();
    for _ in 0..SecondFactors::MAX_ATTEMPTS {
        assert!(factors.record_attempt(a).await.unwrap());
    }
    assert!(!factors.record_attempt(a).await.unwrap());
    fx.time.advance_by(SecondFactors::LOCKOUT);
    assert!(
        factors.record_attempt(a).await.unwrap(),
        "one attempt should be allowed after the wait"
    );
    assert!(
        !factors.record_attempt(a).await.unwrap(),
        "a second attempt should be denied"
    );
    fx.time.advance_by(SecondFactors::LOCKOUT);
    assert!(factors.record_attempt(a).await.unwrap());
    assert!(factors.use_step(a, 20).await.unwrap());
    for _ in 0..SecondFactors::MAX_ATTEMPTS {
        assert!(
            factors.record_attempt(a).await.unwrap(),
            "a correct code resets the counter"
        );
    }
}

async fn pending_login_grants_no_session(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let admins = fx.storage.administrators();
    let sessions = fx.storage.console_sessions();
    admins.grant(a, Role::Owner, "x").await.unwrap();
    admins.grant(b, Role::ReadOnly, "x").await.unwrap();
    sessions
        .add_pending(&[1; 32], login(&fx.storage, b).await, "127.0.0.1")
        .await
        .unwrap();
    assert!(sessions.find(&[1; 32], LIMITS).await.unwrap().is_none());
    let pending = sessions.find_pending(&[1; 32]).await.unwrap().unwrap();
    assert_eq!((pending.account, pending.localpart.as_str()), (b, "b"));
    fx.time.advance(301 * SECOND);
    assert!(
        sessions.find_pending(&[1; 32]).await.unwrap().is_none(),
        "a pending login expires after five minutes"
    );
    sessions
        .add_pending(&[2; 32], login(&fx.storage, b).await, "127.0.0.1")
        .await
        .unwrap();
    admins.revoke(b).await.unwrap();
    admins.grant(b, Role::Owner, "x").await.unwrap();
    assert!(
        sessions.find_pending(&[2; 32]).await.unwrap().is_none(),
        "revoking the role should cancel the pending login"
    );
    sessions
        .add_pending(&[3; 32], login(&fx.storage, a).await, "127.0.0.1")
        .await
        .unwrap();
    assert!(sessions.remove_pending(&[3; 32]).await.unwrap());
    assert!(!sessions.remove_pending(&[3; 32]).await.unwrap());
}

async fn reauthentication_applies_to_one_session(fx: Fixture) {
    let a = fx.account("a").await;
    fx.storage.administrators().grant(a, Role::Owner, "x").await.unwrap();
    let sessions = fx.storage.console_sessions();
    sessions
        .add(&[1; 32], login(&fx.storage, a).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add(&[2; 32], login(&fx.storage, a).await, "192.0.2.2", LIMITS)
        .await
        .unwrap();
    let authenticated_at = async |token: u8| {
        sessions
            .find(&[token; 32], LIMITS)
            .await
            .unwrap()
            .unwrap()
            .authenticated_at
    };
    let initial = authenticated_at(1).await;
    fx.time.advance(60 * SECOND);
    sessions
        .record_reauthentication(&[1; 32], fx.storage.now())
        .await
        .unwrap();
    assert_eq!(
        (authenticated_at(1).await, authenticated_at(2).await),
        (initial + Duration::from_mins(1), initial)
    );
    let list = sessions.list(a, LIMITS).await.unwrap();
    assert_eq!(list.len(), 2);
    sessions.remove(&[1; 32]).await.unwrap();
    assert_eq!(sessions.list(a, LIMITS).await.unwrap()[0].address, "192.0.2.2");
}

async fn password_change_invalidates_sessions_and_pending_logins(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let admins = fx.storage.administrators();
    let sessions = fx.storage.console_sessions();
    for account in [a, b] {
        admins.grant(account, Role::Owner, "x").await.unwrap();
    }
    sessions
        .add(&[1; 32], login(&fx.storage, a).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add(&[2; 32], login(&fx.storage, b).await, "192.0.2.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add_pending(&[3; 32], login(&fx.storage, a).await, "192.0.2.1")
        .await
        .unwrap();
    let credentials = storage::Credentials::default();
    let in_flight = login(&fx.storage, a).await;
    fx.storage.accounts().change_credentials(a, &credentials).await.unwrap();
    assert!(!sessions.add(&[1; 32], in_flight, "192.0.2.1", LIMITS).await.unwrap());
    assert!(!sessions.add_pending(&[3; 32], in_flight, "192.0.2.1").await.unwrap());
    assert!(sessions.find(&[1; 32], LIMITS).await.unwrap().is_none());
    assert!(sessions.find_pending(&[3; 32]).await.unwrap().is_none());
    assert!(sessions.find(&[2; 32], LIMITS).await.unwrap().is_some());
    sessions.remove_all(b).await.unwrap();
    assert!(sessions.find(&[2; 32], LIMITS).await.unwrap().is_none());
}
