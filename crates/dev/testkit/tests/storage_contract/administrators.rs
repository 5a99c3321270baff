//! Administrators, their console sessions, and the audit log.

use std::time::Duration;

use storage::{AuditFilter, Credentials, Cutoff, NewAuditEntry, Role, RoleChange, SessionLimits};

use crate::{
    Fixture,
    fixture::{SECOND, login},
};

on_every_database!(
    last_owner_cannot_be_removed,
    only_one_concurrent_first_owner_is_accepted,
    console_session_ends_on_revocation_password_change_or_timeout,
    console_sessions_per_account_are_limited,
    audit_filters_match_literally,
    audit_log_can_be_filtered_and_pruned,
);

const LIMITS: SessionLimits = SessionLimits {
    idle: Duration::from_mins(15),
    absolute: Duration::from_hours(12),
};

async fn last_owner_cannot_be_removed(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let admins = fx.storage.administrators();
    assert!(!admins.any_exist().await.unwrap());
    assert_eq!(admins.grant(a, Role::Owner, "x").await.unwrap(), RoleChange::Done);
    assert_eq!(
        admins.grant(a, Role::ReadOnly, "x").await.unwrap(),
        RoleChange::LastOwner
    );
    assert_eq!(admins.revoke(a).await.unwrap(), RoleChange::LastOwner);
    assert_eq!(admins.revoke(b).await.unwrap(), RoleChange::NotAdministrator);
    assert_eq!(
        admins.grant(b, Role::Host(fx.host), "x").await.unwrap(),
        RoleChange::Done
    );
    assert_eq!(admins.role(b).await.unwrap(), Some(Role::Host(fx.host)));
    assert_eq!(admins.grant(b, Role::Owner, "y").await.unwrap(), RoleChange::Done);
    assert_eq!(admins.revoke(a).await.unwrap(), RoleChange::Done);
    let list = admins.list().await.unwrap();
    assert_eq!(list.len(), 1);
    assert_eq!(
        (list[0].localpart.as_str(), list[0].role, list[0].granted_by.as_str()),
        ("b", Role::Owner, "y")
    );
    // Deleting an account revokes its role.
    assert!(fx.storage.accounts().delete(b).await.unwrap());
    assert!(!admins.any_exist().await.unwrap());
}

async fn only_one_concurrent_first_owner_is_accepted(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let admins = fx.storage.administrators();
    let (first, second) = tokio::join!(admins.grant_first(a, "x"), admins.grant_first(b, "x"));
    let outcomes = [first.unwrap(), second.unwrap()];
    assert!(
        outcomes.contains(&RoleChange::Done) && outcomes.contains(&RoleChange::NotFirst),
        "{outcomes:?}"
    );
    assert_eq!(admins.list().await.unwrap().len(), 1);
}

async fn console_session_ends_on_revocation_password_change_or_timeout(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let admins = fx.storage.administrators();
    let sessions = fx.storage.console_sessions();
    admins.grant(a, Role::Owner, "x").await.unwrap();
    admins.grant(b, Role::Host(fx.host), "x").await.unwrap();
    sessions
        .add(&[1; 32], login(&fx.storage, a).await, "127.0.0.1", LIMITS)
        .await
        .unwrap();
    sessions
        .add(&[2; 32], login(&fx.storage, b).await, "::1", LIMITS)
        .await
        .unwrap();
    let found = sessions.find(&[2; 32], LIMITS).await.unwrap().unwrap();
    assert_eq!(
        (found.account, found.role, found.is_locked),
        (b, Role::Host(fx.host), false)
    );
    assert!(found.host.is_some());
    assert!(sessions.find(&[3; 32], LIMITS).await.unwrap().is_none());
    sessions.touch(&[2; 32], &found).await.unwrap();

    admins.revoke(b).await.unwrap();
    assert!(sessions.find(&[2; 32], LIMITS).await.unwrap().is_none());
    admins.grant(b, Role::ReadOnly, "x").await.unwrap();
    assert!(
        sessions.find(&[2; 32], LIMITS).await.unwrap().is_none(),
        "granting a new role should not revive old sessions"
    );

    // A password change invalidates all sessions.
    fx.storage
        .accounts()
        .change_credentials(a, &Credentials::default())
        .await
        .unwrap();
    assert!(sessions.find(&[1; 32], LIMITS).await.unwrap().is_none());

    sessions
        .add(&[4; 32], login(&fx.storage, a).await, "::1", LIMITS)
        .await
        .unwrap();
    sessions.remove(&[4; 32]).await.unwrap();
    assert!(sessions.find(&[4; 32], LIMITS).await.unwrap().is_none());

    sessions
        .add(&[5; 32], login(&fx.storage, a).await, "::1", LIMITS)
        .await
        .unwrap();
    fx.time.advance_by(LIMITS.idle);
    assert!(sessions.find(&[5; 32], LIMITS).await.unwrap().is_some());
    fx.time.advance(1);
    assert!(
        sessions.find(&[5; 32], LIMITS).await.unwrap().is_none(),
        "idle session should have expired"
    );
}

async fn console_sessions_per_account_are_limited(fx: Fixture) {
    let a = fx.account("a").await;
    fx.storage.administrators().grant(a, Role::Owner, "x").await.unwrap();
    let sessions = fx.storage.console_sessions();
    for number in 0..20 {
        sessions
            .add(&[number; 32], login(&fx.storage, a).await, "::1", LIMITS)
            .await
            .unwrap();
        fx.time.advance(SECOND);
    }
    let mut open = 0;
    for number in 0..20 {
        open += usize::from(sessions.find(&[number; 32], LIMITS).await.unwrap().is_some());
    }
    assert_eq!(open, 16);
    assert!(
        sessions.find(&[19; 32], LIMITS).await.unwrap().is_some(),
        "newest session should be kept"
    );
}

async fn audit_filters_match_literally(fx: Fixture) {
    let audit = fx.storage.audit();
    for (operation, target) in [
        ("account.add", "a%b@x"),
        ("account.add", "a_b@x"),
        ("property.set", "Ä'\\"),
    ] {
        let entry = NewAuditEntry {
            actor: "local:root".to_owned(),
            node: "n1".to_owned(),
            operation: operation.to_owned(),
            target: target.to_owned(),
            after: Some("v".repeat(10_000)),
            ..NewAuditEntry::default()
        };
        let id = audit.begin(&entry).await.unwrap();
        if operation == "property.set" {
            audit.end(id, "done").await.unwrap();
            audit.end(id, "again").await.unwrap();
        }
    }
    let find = async |operation: &str, target: &str| {
        let filter = AuditFilter {
            operation: operation.to_owned(),
            target: target.to_owned(),
            ..AuditFilter::default()
        };
        audit.list(&filter, 10).await.unwrap()
    };
    for (operation, target, count) in [
        ("", "", 3),
        ("account", "", 2),
        ("Account", "", 0),
        ("", "%", 1),
        ("", "_", 1),
        ("", "\\", 1),
        ("", "'", 1),
        ("", "Ä", 1),
        ("", "ä", 0),
        ("' OR '1'='1", "", 0),
    ] {
        assert_eq!(find(operation, target).await.len(), count, "{operation} {target}");
    }
    let all = find("", "").await;
    assert_eq!(all[0].outcome.as_deref(), Some("done"), "the first outcome is final");
    assert_eq!(all[1].outcome, None);
    assert_eq!(
        all[0].details.after.as_ref().map(String::len),
        Some(4096),
        "long values should be truncated"
    );
    assert!(all[0].id > all[1].id && all[1].id > all[2].id);
    let filter = AuditFilter {
        before: Some(all[0].id),
        ..AuditFilter::default()
    };
    assert_eq!(audit.list(&filter, 1).await.unwrap(), all[1..2]);
}

async fn audit_log_can_be_filtered_and_pruned(fx: Fixture) {
    let audit = fx.storage.audit();
    let mut ids = Vec::new();
    for (target, after) in [
        ("a@x.test", "old"),
        ("b@x.test/r", "50%"),
        ("x.test", "new"),
        ("a@not-x.test", "new"),
    ] {
        let entry = NewAuditEntry {
            actor: "x".to_owned(),
            node: "n1".to_owned(),
            operation: "act".to_owned(),
            target: target.to_owned(),
            after: Some(after.to_owned()),
            ..NewAuditEntry::default()
        };
        ids.push(audit.begin(&entry).await.unwrap());
        fx.time.advance(SECOND);
    }
    audit.end(ids[3], "refused, 2 times").await.unwrap();
    let all = audit.list(&AuditFilter::default(), 10).await.unwrap();
    let check = async |filter: AuditFilter, expected: &[usize]| {
        let found = audit.list(&filter, 10).await.unwrap();
        let found: Vec<_> = found.iter().map(|entry| entry.id).collect();
        let expected: Vec<_> = expected.iter().map(|index| ids[*index]).collect();
        assert_eq!(found, expected, "{filter:?}");
    };
    let unfiltered = AuditFilter::default;
    let host = |host: &str| AuditFilter {
        host: host.into(),
        ..unfiltered()
    };
    let text = |text: &str| AuditFilter {
        text: text.into(),
        ..unfiltered()
    };
    check(host("x.test"), &[2, 1, 0]).await;
    check(host("not-x.test"), &[3]).await;
    check(host("test"), &[]).await;
    check(host("%"), &[]).await;
    check(text("new"), &[3, 2]).await;
    check(text("%"), &[1]).await;
    check(text("2 times"), &[3]).await;
    let since = Some(all[2].at);
    let until = Some(all[0].at);
    check(
        AuditFilter {
            since,
            until,
            ..unfiltered()
        },
        &[2, 1],
    )
    .await;
    assert_eq!(audit.delete_batch_before(Cutoff::for_test(all[1].at)).await.unwrap(), 2);
    check(unfiltered(), &[3, 2]).await;
}
