//! Audit log: an action and its entry are committed together, or neither is.

use std::time::Duration;

use std::pin::Pin;

use storage::{
    AuditFilter, AuditLog, Cutoff, GroupConfig, Lock, NewApiToken, NewAuditEntry, Redaction, Role, RosterItem, Scope,
    SessionLimits, StorageError, Subscription,
};

use crate::{
    Fixture,
    fixture::{SECOND, credentials, login},
};

on_every_database!(
    unauditable_change_is_rolled_back,
    entry_is_marked_changed_before_outcome_is_set,
    no_op_action_does_not_mark_entry,
    nested_actions_have_separate_entries,
    old_entries_are_pruned_in_batches,
    deleting_account_redacts_jid_from_entry_details,
);

const LIMITS: SessionLimits = SessionLimits {
    idle: Duration::from_mins(15),
    absolute: Duration::from_hours(12),
};

fn entry(operation: &str) -> NewAuditEntry {
    NewAuditEntry {
        actor: "local:root".to_owned(),
        node: "one".to_owned(),
        operation: operation.to_owned(),
        target: "juliet@capulet.example".to_owned(),
        ..NewAuditEntry::default()
    }
}

async fn outcome(fx: &Fixture, id: i64) -> Option<String> {
    let all = fx.storage.audit().list(&AuditFilter::default(), 100).await.unwrap();
    all.into_iter().find(|entry| entry.id == id).unwrap().outcome
}

/// A named database mutation. When run in order, every change in the list has a visible effect.
type Change<'a> = (
    &'static str,
    Pin<Box<dyn Future<Output = Result<(), StorageError>> + Send + 'a>>,
);

macro_rules! changes {
    ($($change:expr),* $(,)?) => {
        vec![$((stringify!($change), Box::pin(async move { $change.await.map(drop) }) as _)),*]
    };
}

fn changes<'a>(fx: &'a Fixture, juliet: storage::AccountId, group: storage::AccountGroupId) -> Vec<Change<'a>> {
    let s = &fx.storage;
    const SCOPE: Scope = Scope::Cluster;
    changes!(
        s.accounts().create(fx.host, "paris", &credentials(1)),
        s.accounts().set_lock(
            juliet,
            Some(&Lock {
                reason: Some("x".into()),
                until: None
            }),
        ),
        s.accounts().set_lock(juliet, None),
        s.accounts().change_credentials(juliet, &credentials(2)),
        s.hosts().add_and_notify("montague.example"),
        s.hosts().add("verona.example"),
        s.hosts().set_disabled("verona.example", true),
        s.hosts().delete("verona.example"),
        s.groups().create(fx.host, "friends", &GroupConfig::default()),
        s.groups().update(
            fx.host,
            "staff",
            &GroupConfig {
                description: "x".into(),
                ..GroupConfig::default()
            }
        ),
        s.groups().add_members(group, &[juliet]),
        s.groups().set_admin(group, juliet, true),
        s.groups().remove_member(group, juliet),
        s.groups().delete(fx.host, "staff"),
        s.administrators().grant(juliet, Role::ReadOnly, "root"),
        s.administrators().revoke(juliet),
        s.api_tokens().add(
            b"hash",
            &NewApiToken {
                name: "t".into(),
                parent: storage::GrantParent::SERVER,
                account: juliet,
                role: Role::Owner,
                expires_at: None,
                scopes: Vec::new()
            }
        ),
        s.api_tokens().remove("t"),
        s.second_factors().begin_enrollment(juliet, b"secret"),
        s.second_factors().confirm(juliet, b"secret", 5, &[[1; 32]]),
        s.second_factors().replace_recovery_codes(juliet, &[[2; 32], [3; 32]]),
        s.second_factors().remove(juliet),
        s.console_sessions()
            .add(b"one", login(s, juliet).await, "127.0.0.1", LIMITS),
        s.console_sessions().remove(b"one"),
        s.console_sessions()
            .add(b"two", login(s, juliet).await, "127.0.0.1", LIMITS),
        s.console_sessions().remove_all(juliet),
        s.properties().set(&SCOPE, "a.b", "1", "root", Redaction::Verbatim),
        s.properties().unset(&SCOPE, "a.b", "root", Redaction::Verbatim),
        s.roster().upsert(
            juliet,
            RosterItem {
                jid: "romeo@x".into(),
                subscription: Subscription::Both,
                ..RosterItem::default()
            },
            10
        ),
        s.roster().remove(juliet, "romeo@x"),
        s.blocking().add(juliet, &["spam.example"], 10),
        s.blocking().remove(juliet, &["spam.example"]),
        s.vcards().set(juliet, b"<vCard/>", 100),
        s.private_xml().set(juliet, "a", "b", b"<a/>", 100),
        s.accounts().delete(juliet),
    )
}

/// Dumps all data that the changes can affect, for comparison.
async fn snapshot(fx: &Fixture, juliet: storage::AccountId) -> String {
    let s = &fx.storage;
    let groups = s.groups().list(fx.host).await.unwrap();
    let mut members = Vec::new();
    for group in &groups {
        members.push(s.groups().members(group.id, "", "", 10).await.unwrap());
    }
    format!(
        "{:?} {:?} {:?} {groups:?} {members:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?}",
        s.accounts().find(fx.host, "paris").await.unwrap(),
        s.accounts().get(juliet).await.unwrap(),
        s.accounts()
            .credentials(juliet)
            .await
            .unwrap()
            .map(|keys| keys.sha1.map(|keys| keys.salt)),
        s.hosts().list().await.unwrap(),
        s.administrators().list().await.unwrap(),
        s.api_tokens().list().await.unwrap(),
        s.second_factors()
            .get(juliet)
            .await
            .unwrap()
            .map(|it| (it.secret, it.confirmed_at, it.recovery_codes)),
        s.console_sessions().list(juliet, LIMITS).await.unwrap(),
        s.properties().list().await.unwrap(),
        s.roster().load(juliet).await.unwrap(),
        s.blocking().list(juliet).await.unwrap(),
        s.vcards().get(juliet).await.unwrap(),
        s.private_xml().all(juliet).await.unwrap(),
    )
}

async fn unauditable_change_is_rolled_back(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    assert!(
        fx.storage
            .groups()
            .create(fx.host, "staff", &GroupConfig::default())
            .await
            .unwrap()
    );
    let group = fx.storage.groups().get(fx.host, "staff").await.unwrap().unwrap().id;
    let audit = fx.storage.audit();
    let missing_entry = 4711;
    let count = changes(&fx, juliet, group).len();
    for index in 0..count {
        let before = snapshot(&fx, juliet).await;
        let (name, change) = changes(&fx, juliet, group).swap_remove(index);
        let rejected = audit.in_scope(missing_entry, change).await;
        assert!(rejected.is_err(), "{name} succeeded without an audit entry");
        assert_eq!(snapshot(&fx, juliet).await, before, "{name} was not fully rolled back");

        // With a valid entry, the change succeeds and marks the entry even before an outcome is recorded.
        let (name, change) = changes(&fx, juliet, group).swap_remove(index);
        let id = audit.begin(&entry("test")).await.unwrap();
        audit.in_scope(id, change).await.unwrap();
        assert_ne!(snapshot(&fx, juliet).await, before, "{name} had no effect");
        assert_eq!(outcome(&fx, id).await.as_deref(), Some(AuditLog::CHANGED), "{name}");
    }
}

async fn entry_is_marked_changed_before_outcome_is_set(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let audit = fx.storage.audit();
    let id = audit.begin(&entry("account.lock")).await.unwrap();
    let lock = Lock {
        reason: None,
        until: None,
    };
    assert_eq!(outcome(&fx, id).await, None);
    let operation = Box::pin(async {
        // An action that makes several changes marks its entry only once.
        for _ in 0..3 {
            fx.storage.accounts().set_lock(juliet, Some(&lock)).await.unwrap();
            fx.storage.accounts().set_lock(juliet, None).await.unwrap();
        }
    });
    audit.in_scope(id, operation).await;
    assert_eq!(outcome(&fx, id).await.as_deref(), Some(AuditLog::CHANGED));
    audit.end(id, "done").await.unwrap();
    audit.end(id, "something else").await.unwrap();
    assert_eq!(
        outcome(&fx, id).await.as_deref(),
        Some("done"),
        "the first outcome is final"
    );
    // A change after the action does not affect the entry.
    fx.storage.accounts().set_lock(juliet, Some(&lock)).await.unwrap();
    assert_eq!(outcome(&fx, id).await.as_deref(), Some("done"));
}

async fn no_op_action_does_not_mark_entry(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    fx.storage.accounts().delete(juliet).await.unwrap();
    let audit = fx.storage.audit();
    let id = audit.begin(&entry("account.unlock")).await.unwrap();
    let unlocked = audit.in_scope(id, fx.storage.accounts().set_lock(juliet, None)).await;
    assert!(!unlocked.unwrap());
    let lookup = audit.in_scope(id, fx.storage.accounts().find(fx.host, "juliet")).await;
    assert!(lookup.unwrap().is_none());
    assert_eq!(outcome(&fx, id).await, None);
}

async fn nested_actions_have_separate_entries(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let audit = fx.storage.audit();
    let outer = audit.begin(&entry("outer")).await.unwrap();
    let inner = audit
        .in_scope(
            outer,
            Box::pin(async {
                let inner = audit.begin(&entry("inner")).await.unwrap();
                let lock = Lock {
                    reason: None,
                    until: None,
                };
                let locked = audit
                    .in_scope(inner, fx.storage.accounts().set_lock(juliet, Some(&lock)))
                    .await;
                assert!(locked.unwrap());
                audit.end(inner, "done").await.unwrap();
                inner
            }),
        )
        .await;
    assert_eq!(outcome(&fx, inner).await.as_deref(), Some("done"));
    assert_eq!(
        outcome(&fx, outer).await,
        None,
        "the outer action made no changes of its own"
    );
}

async fn old_entries_are_pruned_in_batches(fx: Fixture) {
    let audit = fx.storage.audit();
    let batch_size = AuditLog::DELETE_BATCH_SIZE;
    for _ in 0..batch_size + 3 {
        audit.begin(&entry("old")).await.unwrap();
    }
    fx.time.advance(SECOND);
    let cutoff = fx.storage.now();
    let recent = audit.begin(&entry("young")).await.unwrap();
    assert_eq!(
        audit.delete_batch_before(Cutoff::for_test(cutoff)).await.unwrap(),
        batch_size,
        "should delete exactly one batch"
    );
    assert_eq!(audit.delete_batch_before(Cutoff::for_test(cutoff)).await.unwrap(), 3);
    assert_eq!(audit.delete_batch_before(Cutoff::for_test(cutoff)).await.unwrap(), 0);
    let remaining = audit.list(&AuditFilter::default(), 10).await.unwrap();
    assert_eq!(remaining.iter().map(|entry| entry.id).collect::<Vec<_>>(), [recent]);
}

async fn deleting_account_redacts_jid_from_entry_details(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let jid = "juliet@capulet.example";
    let audit = fx.storage.audit();
    let write = async |actor: &str, target: &str, before: &str, after: &str, outcome: &str| {
        let operation = NewAuditEntry {
            actor: actor.to_owned(),
            target: target.to_owned(),
            before: (!before.is_empty()).then(|| before.to_owned()),
            after: (!after.is_empty()).then(|| after.to_owned()),
            ..entry("test")
        };
        let id = audit.begin(&operation).await.unwrap();
        if !outcome.is_empty() {
            audit.end(id, outcome).await.unwrap();
        }
        id
    };
    let similar_jids = "juliet@capulet.example.org and nurse.juliet@capulet.example";
    let rows = [
        write("a@x", "staff at capulet.example", "", jid, "done").await,
        write(
            "a@x",
            "romeo@x",
            "juliet@capulet.example as \"J\" in A",
            "",
            "refused: there is no account juliet@capulet.example",
        )
        .await,
        write(jid, jid, similar_jids, similar_jids, "").await,
    ];
    // Add more entries than fit in one batch.
    for _ in 0..520 {
        write("a@x", "b@x", "", jid, "").await;
    }

    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    let all = audit.list(&AuditFilter::default(), 1000).await.unwrap();
    assert_eq!(all.len(), 523, "no entry should be deleted");
    let row = |id: i64| {
        let found = all.iter().find(|entry| entry.id == id).unwrap();
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let before = text(&found.details.before);
        let after = text(&found.details.after);
        [
            found.details.actor.clone(),
            found.details.target.clone(),
            before,
            after,
            text(&found.outcome),
        ]
    };
    let redacted = "(a deleted account)";
    assert_eq!(row(rows[0]), ["a@x", "staff at capulet.example", "", redacted, "done"]);
    let rejected = format!("refused: there is no account {redacted}");
    assert_eq!(
        row(rows[1]),
        ["a@x", "romeo@x", &format!("{redacted} as \"J\" in A"), "", &rejected]
    );
    // The actor and target are kept, since recording them is the point of the log. Other accounts' JIDs are also
    // untouched.
    assert_eq!(row(rows[2]), [jid, jid, similar_jids, similar_jids, ""]);
    assert_eq!(
        all.iter()
            .filter(|entry| entry.details.after.as_deref() == Some(redacted))
            .count(),
        521
    );
}
