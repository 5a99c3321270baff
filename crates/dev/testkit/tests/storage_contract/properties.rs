//! Properties, their change history, and stored secrets.

use storage::{Cutoff, NewValue, Properties, Redaction, Scope, StorageError};

use crate::Fixture;
use crate::fixture::START;

on_every_database!(
    property_has_cluster_and_per_node_values,
    every_change_is_recorded_with_its_actor,
    version_increases_only_on_change,
    concurrent_changes_are_all_counted,
    value_size_is_limited,
    secret_is_created_once,
    sealed_value_is_flagged_and_redacted_in_history,
    batched_changes_are_atomic,
    conditional_update_fails_on_stale_version,
    history_can_be_filtered_by_property_and_pruned,
);

fn node(name: &str) -> Scope {
    Scope::Node(name.to_owned())
}

async fn property_has_cluster_and_per_node_values(fx: Fixture) {
    let properties = fx.storage.properties();
    properties
        .set(&Scope::Cluster, "greeting", "Good night", "admin", Redaction::Verbatim)
        .await
        .unwrap();
    properties
        .set(&node("one"), "greeting", "Gute Nacht 🌙", "admin", Redaction::Verbatim)
        .await
        .unwrap();
    for (scope, expected) in [
        (Scope::Cluster, Some("Good night")),
        (node("one"), Some("Gute Nacht 🌙")),
        (node("One"), None),
        (node("two"), None),
    ] {
        assert_eq!(
            properties.get(&scope, "greeting").await.unwrap().as_deref(),
            expected,
            "{scope:?}"
        );
    }
    properties
        .unset(&node("one"), "greeting", "admin", Redaction::Verbatim)
        .await
        .unwrap();
    let all = properties.list().await.unwrap();
    assert_eq!(all.len(), 1);
    assert_eq!(
        (&all[0].scope, all[0].name.as_str(), all[0].value.as_str()),
        (&Scope::Cluster, "greeting", "Good night")
    );
}

async fn every_change_is_recorded_with_its_actor(fx: Fixture) {
    let properties = fx.storage.properties();
    properties
        .set(&Scope::Cluster, "a", "1", "nurse", Redaction::Verbatim)
        .await
        .unwrap();
    properties
        .set(&Scope::Cluster, "a", "2", "friar", Redaction::Verbatim)
        .await
        .unwrap();
    properties
        .set(&node("one"), "key", "hunter2", "friar", Redaction::Redacted)
        .await
        .unwrap();
    properties
        .unset(&Scope::Cluster, "a", "prince", Redaction::Verbatim)
        .await
        .unwrap();
    let history = properties.history(None, None, 10).await.unwrap();
    let recorded: Vec<_> = history
        .iter()
        .map(|change| {
            (
                change.actor.as_str(),
                change.name.as_str(),
                change.before.as_deref(),
                change.after.as_deref(),
            )
        })
        .collect();
    let expected = [
        ("prince", "a", Some("2"), None),
        ("friar", "key", None, Some("••••••")),
        ("friar", "a", Some("1"), Some("2")),
        ("nurse", "a", None, Some("1")),
    ];
    assert_eq!(recorded, expected);
    assert_eq!(
        (history[1].scope.clone(), history[1].at),
        (node("one"), storage::time(START))
    );
    let earlier = properties.history(None, Some(history[1].id), 1).await.unwrap();
    assert_eq!(earlier, history[2..3]);
}

async fn version_increases_only_on_change(fx: Fixture) {
    let properties = fx.storage.properties();
    let start = properties.version().await.unwrap();
    properties
        .set(&Scope::Cluster, "a", "1", "x", Redaction::Verbatim)
        .await
        .unwrap();
    properties
        .set(&Scope::Cluster, "a", "1", "x", Redaction::Verbatim)
        .await
        .unwrap();
    properties
        .unset(&Scope::Cluster, "b", "x", Redaction::Verbatim)
        .await
        .unwrap();
    assert_eq!(properties.version().await.unwrap(), start + 1);
    properties
        .unset(&Scope::Cluster, "a", "x", Redaction::Verbatim)
        .await
        .unwrap();
    assert_eq!(properties.version().await.unwrap(), start + 2);
    assert_eq!(properties.history(None, None, 10).await.unwrap().len(), 2);
}

async fn concurrent_changes_are_all_counted(fx: Fixture) {
    let tasks: Vec<_> = (0..8)
        .map(|index| {
            let properties = fx.storage.properties().clone();
            tokio::spawn(async move {
                for round in 0..5 {
                    let value = format!("{index}.{round}");
                    properties
                        .set(&Scope::Cluster, "a", &value, "x", Redaction::Verbatim)
                        .await
                        .unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(fx.storage.properties().version().await.unwrap(), 40);
    // Each change starts from the result of the previous one.
    let history = fx.storage.properties().history(None, None, 100).await.unwrap();
    assert!(history.windows(2).all(|pair| pair[0].before == pair[1].after));
}

async fn value_size_is_limited(fx: Fixture) {
    let properties = fx.storage.properties();
    let longest = "ß".repeat(Properties::MAX_VALUE_BYTES / 2);
    properties
        .set(&Scope::Cluster, "a", &longest, "x", Redaction::Verbatim)
        .await
        .unwrap();
    assert_eq!(
        properties.get(&Scope::Cluster, "a").await.unwrap(),
        Some(longest.clone())
    );
    let rejected = properties
        .set(&Scope::Cluster, "a", &(longest + "x"), "x", Redaction::Verbatim)
        .await;
    assert!(matches!(rejected, Err(StorageError::TooLarge { .. })), "{rejected:?}");
    let nul = properties
        .set(&Scope::Cluster, "a", "\0", "x", Redaction::Verbatim)
        .await;
    assert!(matches!(nul, Err(StorageError::Nul)), "{nul:?}");
    assert_eq!(properties.version().await.unwrap(), 1);
}

async fn secret_is_created_once(fx: Fixture) {
    let attempts: Vec<_> = (0..8_u8)
        .map(|index| {
            let secrets = fx.storage.secrets().clone();
            tokio::spawn(async move { secrets.get_or_create("fake-salt", || vec![index; 32]).await.unwrap() })
        })
        .collect();
    let mut secrets = Vec::new();
    for attempt in attempts {
        secrets.push(attempt.await.unwrap());
    }
    secrets.dedup();
    assert_eq!(secrets.len(), 1);
    let other = fx.open_again(|_| {}).await;
    assert_eq!(
        other
            .secrets()
            .get_or_create("fake-salt", || panic!("the secret should already exist"))
            .await
            .unwrap(),
        secrets[0]
    );
    assert_eq!(other.secrets().get("unknown").await.unwrap(), None);
}

fn plain<'a>(name: &'a str, value: Option<&'a str>) -> NewValue<'a> {
    NewValue {
        name,
        value,
        is_sealed: false,
        redaction: Redaction::Verbatim,
    }
}

async fn sealed_value_is_flagged_and_redacted_in_history(fx: Fixture) {
    let properties = fx.storage.properties();
    let sealed = |value| NewValue {
        is_sealed: true,
        ..plain("ldap.password", Some(value))
    };
    properties
        .set_all(&Scope::Cluster, &[plain("ldap.password", Some("sesame"))], "x")
        .await
        .unwrap();
    assert!(!properties.is_sealed("ldap.password").await.unwrap());
    properties
        .set_all(&Scope::Cluster, &[sealed("c2VzYW1l")], "x")
        .await
        .unwrap();
    assert!(properties.is_sealed("ldap.password").await.unwrap());
    assert!(!properties.is_sealed("ldap.user").await.unwrap());
    let all = properties.list().await.unwrap();
    assert_eq!((all[0].value.as_str(), all[0].is_sealed), ("c2VzYW1l", true));
    properties.redact_history("ldap.password").await.unwrap();
    properties
        .set_all(&node("one"), &[plain("ldap.password", Some("c2VzYW1l"))], "x")
        .await
        .unwrap();
    properties
        .unset(&Scope::Cluster, "ldap.password", "x", Redaction::Verbatim)
        .await
        .unwrap();
    let history = properties.history(None, None, 10).await.unwrap();
    let values: Vec<_> = history
        .iter()
        .map(|change| (change.before.as_deref(), change.after.as_deref()))
        .collect();
    let mask = Some(Redaction::MASK);
    let expected = [(mask, None), (None, Some("c2VzYW1l")), (mask, mask), (None, mask)];
    assert_eq!(values, expected, "only the unsealed per-node value should be visible");
    assert!(!properties.is_sealed("ldap.password").await.unwrap());

    let secrets = fx.storage.secrets();
    let created = secrets.get_or_create("key", || vec![1, 2]).await.unwrap();
    assert!(!secrets.compare_and_delete("key", &[1]).await.unwrap());
    assert!(secrets.compare_and_delete("key", &created).await.unwrap());
    assert_eq!(secrets.get("key").await.unwrap(), None);
}

async fn batched_changes_are_atomic(fx: Fixture) {
    let properties = fx.storage.properties();
    let value = async |name: &str| properties.get(&Scope::Cluster, name).await.unwrap();
    let bad = [plain("a", Some("1")), plain("b", Some("\0"))];
    let rejected = properties.set_all(&Scope::Cluster, &bad, "x").await;
    assert!(matches!(rejected, Err(StorageError::Nul)), "{rejected:?}");
    assert_eq!((value("a").await, properties.version().await.unwrap()), (None, 0));

    let good = [plain("a", Some("1")), plain("b", Some("2")), plain("c", None)];
    properties.set_all(&Scope::Cluster, &good, "x").await.unwrap();
    assert_eq!(
        (value("a").await, value("b").await),
        (Some("1".into()), Some("2".into()))
    );
    assert_eq!(
        properties.version().await.unwrap(),
        1,
        "a batch should bump the version once"
    );
    assert_eq!(properties.history(None, None, 10).await.unwrap().len(), 2);
}

async fn conditional_update_fails_on_stale_version(fx: Fixture) {
    let properties = fx.storage.properties();
    let set = async |version, value| {
        let changes = [plain("a", Some(value))];
        let set = properties.set_all_if_unchanged(version, &Scope::Cluster, &changes, "x");
        set.await.unwrap()
    };
    let version = properties.version().await.unwrap();
    assert!(set(version, "1").await);
    assert!(!set(version, "2").await, "a stale version should be rejected");
    assert_eq!(
        properties.get(&Scope::Cluster, "a").await.unwrap().as_deref(),
        Some("1")
    );
    assert_eq!(properties.version().await.unwrap(), version + 1);
    assert!(set(version + 1, "2").await);
    assert_eq!(
        properties.get(&Scope::Cluster, "a").await.unwrap().as_deref(),
        Some("2")
    );
}

async fn history_can_be_filtered_by_property_and_pruned(fx: Fixture) {
    let properties = fx.storage.properties();
    for (name, value) in [("a", "1"), ("b", "2"), ("a", "3")] {
        properties
            .set(&Scope::Cluster, name, value, "x", Redaction::Verbatim)
            .await
            .unwrap();
        fx.time.advance(1_000_000);
    }
    let changes = properties.history(Some("a"), None, 10).await.unwrap();
    let after: Vec<_> = changes.iter().map(|change| change.after.as_deref()).collect();
    assert_eq!(after, [Some("3"), Some("1")]);
    assert_eq!(
        properties.history_entry(changes[1].id).await.unwrap().as_ref(),
        Some(&changes[1])
    );
    assert_eq!(properties.history_entry(i64::MAX).await.unwrap(), None);
    assert_eq!(
        properties.prune_history(Cutoff::for_test(changes[0].at)).await.unwrap(),
        2
    );
    assert_eq!(properties.history(None, None, 10).await.unwrap(), changes[..1]);
    assert_eq!(
        properties.get(&Scope::Cluster, "b").await.unwrap().as_deref(),
        Some("2")
    );
}
