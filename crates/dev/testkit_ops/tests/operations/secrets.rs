//! Encryption and redaction of secret properties, and management of the encryption key.

use std::sync::Arc;
use testkit_ops::MemoryKeyStore;

use base::settings::{Check, Kind, Value};
use cluster::secrets::{KeyStore, SecretCipher, SecretKey};
use i18n::StaticText;
use ops::{
    OpsError, Page,
    audit::ListAuditLog,
    properties::{
        EncryptProperty, ListProperties, ListPropertyChanges, PropertySource, SetProperties, SetProperty, ShowProperty,
        UndoPropertyChange, UnsetProperty, ValueScope,
    },
};
use storage::{HeartbeatState, NodeRegistration, NodeStatus, Redaction, Scope};

use crate::{Fixture, fixture, local};

const SECRET: &str = "open sesame";

const ANY: Check = Check {
    allowed: StaticText("anything but no …"),
    is_allowed: |text| !text.starts_with("no "),
};

/// Returns a node that shares the fixture's database but uses `key_store`.
fn node_with(fixture: &Fixture, key_store: &MemoryKeyStore) -> Fixture {
    let definition = |name| testkit_ops::definition(name, Kind::Text(ANY), Value::Text(String::new()));
    fixture.with(|parts| {
        parts.definitions = ["ldap.password", "ldap.user"].map(definition).into();
        parts.key_store = Arc::new(key_store.clone());
    })
}

async fn effective_value(node: &Fixture, name: &str) -> Value {
    node.properties
        .effective_values()
        .await
        .unwrap()
        .remove(name)
        .unwrap()
        .value
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

/// Concatenates everything visible to an administrator or to anyone with a copy of the database.
async fn visible_text(fixture: &Fixture) -> String {
    let mut all = format!("{:?}", fixture.storage.properties().list().await.unwrap());
    all += &format!(
        "{:?}",
        fixture.storage.properties().history(None, None, 100).await.unwrap()
    );
    all += &format!(
        "{:?}",
        fixture
            .call(&local(), ListProperties::default())
            .await
            .unwrap()
            .properties
    );
    all += &format!(
        "{:?}",
        fixture
            .call(
                &local(),
                ListPropertyChanges {
                    name: None,
                    page: Page::first(100)
                }
            )
            .await
            .unwrap()
            .changes
    );
    let page = ListAuditLog {
        page: Page::first(100),
        ..ListAuditLog::default()
    };
    all + &format!("{:?}", fixture.call(&local(), page).await.unwrap())
}

#[tokio::test]
async fn secret_property_takes_effect_but_is_never_shown() {
    let fixture = fixture().await;
    let key_store = MemoryKeyStore::default();
    let fixture = node_with(&fixture, &key_store);
    assert!(
        key_store.load().unwrap().is_none(),
        "the key should not be created until it is needed"
    );
    let set = fixture
        .call(&local(), SetProperty::new("ldap.password", SECRET))
        .await
        .unwrap();
    assert!(set.is_secret && set.source == PropertySource::Cluster);
    assert_eq!(effective_value(&fixture, "ldap.password").await, text(SECRET));
    fixture
        .call(
            &local(),
            SetProperty {
                scope: ValueScope::Node,
                ..SetProperty::new("ldap.password", "another sesame")
            },
        )
        .await
        .unwrap();
    assert_eq!(effective_value(&fixture, "ldap.password").await, text("another sesame"));
    let both = [("ldap.user", "hearth"), ("ldap.password", "third sesame")];
    let both = both.map(|(name, value)| (name.to_owned(), value.to_owned()));
    fixture.call(&local(), SetProperties::new(both)).await.unwrap();
    let rejected = fixture
        .call(&local(), SetProperty::new("ldap.password", "no sesame"))
        .await;
    assert!(matches!(rejected, Err(OpsError::BadValue { .. })), "{rejected:?}");
    // The value of a misspelled property could also be a secret.
    let rejected = fixture
        .call(&local(), SetProperty::new("ldp.password", "lost sesame"))
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PropertyNotFound { .. })),
        "{rejected:?}"
    );
    // Simulate a form submitted with the redaction placeholder unchanged.
    let rejected = fixture
        .call(&local(), SetProperty::new("ldap.password", Redaction::MASK))
        .await;
    assert!(
        matches!(rejected, Err(OpsError::Placeholder("ldap.password"))),
        "{rejected:?}"
    );

    let all = visible_text(&fixture).await;
    assert!(!all.contains("sesame"), "{all}");
    assert!(all.contains("hearth") && all.contains(Redaction::MASK), "{all}");
    let last = fixture
        .call(
            &local(),
            ListPropertyChanges {
                name: Some("ldap.password".to_owned()),
                page: Page::first(1),
            },
        )
        .await
        .unwrap()
        .changes;
    let undone = fixture
        .call(
            &local(),
            UndoPropertyChange {
                change: last[0].id.clone(),
                confirmed: true,
            },
        )
        .await;
    assert!(matches!(undone, Err(OpsError::SecretChange(_))), "{undone:?}");
    fixture
        .call(
            &local(),
            UnsetProperty {
                name: "ldap.password".to_owned(),
                scope: ValueScope::Node,
                confirmed: true,
            },
        )
        .await
        .unwrap();
    assert_eq!(effective_value(&fixture, "ldap.password").await, text("third sesame"));
}

#[tokio::test]
async fn encrypted_property_stays_secret_until_unset() {
    let fixture = fixture().await;
    let key_store = MemoryKeyStore::default();
    let fixture = node_with(&fixture, &key_store);
    let rejected = fixture
        .call(
            &local(),
            EncryptProperty {
                name: "ldap.user".to_owned(),
            },
        )
        .await;
    assert!(matches!(rejected, Err(OpsError::NothingToEncrypt(_))), "{rejected:?}");
    fixture
        .call(&local(), SetProperty::new("ldap.user", "no sesame"))
        .await
        .unwrap_err();
    let batch = SetProperties {
        values: ["ldap.password", "ldap.user"]
            .map(|name| (name.to_owned(), text(SECRET)))
            .into(),
        ..SetProperties::default()
    };
    fixture.call(&local(), batch).await.unwrap();
    fixture
        .call(&local(), SetProperty::new("ldap.user", SECRET))
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            SetProperty {
                scope: ValueScope::Node,
                ..SetProperty::new("ldap.user", "sesame here")
            },
        )
        .await
        .unwrap();
    let info = fixture
        .call(
            &local(),
            EncryptProperty {
                name: "ldap.user".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!((info.is_secret, info.value), (true, text(Redaction::MASK)));
    let stored = fixture.storage.properties();
    assert!(!format!("{:?}", stored.list().await.unwrap()).contains("sesame"));
    assert!(!format!("{:?}", stored.history(None, None, 100).await.unwrap()).contains("sesame"));
    assert!(!visible_text(&fixture).await.contains("sesame"));
    assert_eq!(effective_value(&fixture, "ldap.user").await, text("sesame here"));
    let rejected = fixture.call(&local(), SetProperty::new("ldap.user", "no sesame")).await;
    let rejected = rejected.unwrap_err().to_string();
    assert!(
        !rejected.contains("sesame") && rejected.contains("anything but"),
        "{rejected}"
    );
    fixture
        .call(&local(), SetProperty::new("ldap.user", "new sesame"))
        .await
        .unwrap();
    assert!(!format!("{:?}", stored.list().await.unwrap()).contains("sesame"));
    fixture
        .call(
            &local(),
            UnsetProperty {
                name: "ldap.user".to_owned(),
                scope: ValueScope::Node,
                confirmed: true,
            },
        )
        .await
        .unwrap();
    assert_eq!(effective_value(&fixture, "ldap.user").await, text("new sesame"));
    fixture
        .call(
            &local(),
            UnsetProperty {
                name: "ldap.user".to_owned(),
                scope: ValueScope::Cluster,
                confirmed: true,
            },
        )
        .await
        .unwrap();
    assert!(
        !fixture
            .call(
                &local(),
                ShowProperty {
                    name: "ldap.user".to_owned()
                }
            )
            .await
            .unwrap()
            .is_secret
    );
}

#[tokio::test]
async fn undecryptable_values_are_reported_and_replaced_by_defaults() {
    let fixture = fixture().await;
    let key_store = MemoryKeyStore::default();
    node_with(&fixture, &key_store)
        .call(&local(), SetProperty::new("ldap.password", SECRET))
        .await
        .unwrap();
    let key = key_store.load().unwrap().unwrap();

    // One node has no key, and the other has the wrong one.
    for (other, expected) in [
        (
            MemoryKeyStore::default(),
            "which this node does not have: copy secret.key",
        ),
        (
            MemoryKeyStore {
                key: Arc::new(Some(SecretKey::generate()).into()),
                other_node: None,
            },
            "but this node has key",
        ),
    ] {
        let fixture = node_with(&fixture, &other);
        let info = fixture
            .call(
                &local(),
                ShowProperty {
                    name: "ldap.password".to_owned(),
                },
            )
            .await
            .unwrap();
        let problem = info.problem.unwrap().to_string();
        assert!(
            problem.contains(expected) && problem.contains("the test key store"),
            "{problem}"
        );
        assert_eq!((info.value, info.source), (text(""), PropertySource::Default));
        let rejected = fixture.call(&local(), SetProperty::new("ldap.password", "x")).await;
        assert!(matches!(rejected, Err(OpsError::Encryption(_))), "{rejected:?}");
        // The administrator copies the correct key to the node.
        other.store(&key).unwrap();
        assert_eq!(effective_value(&fixture, "ldap.password").await, text(SECRET));
    }

    // An attacker copies a ciphertext to another property, or tampers with it.
    let stored = fixture.storage.properties();
    let sealed = stored.get(&Scope::Cluster, "ldap.password").await.unwrap().unwrap();
    let forged = |name, value| storage::NewValue {
        name,
        value: Some(value),
        is_sealed: true,
        redaction: Redaction::Redacted,
    };
    let tampered = format!("{}AAAA", &sealed[..sealed.len() - 4]);
    let changes = [
        forged("ldap.user", sealed.as_str()),
        forged("ldap.password", tampered.as_str()),
    ];
    stored.set_all(&Scope::Cluster, &changes, "mallory").await.unwrap();
    let fixture = node_with(&fixture, &key_store);
    for name in ["ldap.user", "ldap.password"] {
        let info = fixture
            .call(&local(), ShowProperty { name: name.to_owned() })
            .await
            .unwrap();
        assert!(info.problem.unwrap().to_string().contains("tampered with"), "{name}");
    }
}

#[tokio::test]
async fn concurrent_first_use_creates_one_key() {
    let fixture = fixture().await;
    let key_store = MemoryKeyStore::default();
    let cipher = SecretCipher::new(fixture.storage.clone(), Arc::new(key_store.clone()));
    let tasks: Vec<_> = (0..8)
        .map(|_| cipher.clone())
        .map(|cipher| tokio::spawn(async move { cipher.find_or_create_key().await.unwrap() }))
        .collect();
    for task in tasks {
        let key = task.await.unwrap();
        assert!(
            Some(key) == key_store.load().unwrap(),
            "every task should get the stored key"
        );
    }
}

fn new_server() -> NodeRegistration {
    NodeRegistration {
        node_key: "one".to_owned(),
        name: "one".to_owned(),
        version: "1".to_owned(),
        protocol_min: 1,
        protocol_max: 1,
        link_key: [0; 32],
        state: HeartbeatState {
            node_status: NodeStatus::Standalone,
            addresses: Vec::new(),
        },
    }
}

#[tokio::test]
async fn lost_key_is_replaced_only_if_no_data_or_node_needs_it() {
    let fixture = fixture().await;
    let cipher = |key_store: &MemoryKeyStore| SecretCipher::new(fixture.storage.clone(), Arc::new(key_store.clone()));
    cipher(&MemoryKeyStore::default()).find_or_create_key().await.unwrap();
    let next = MemoryKeyStore::default();
    let missing = cipher(&next).find_or_create_key().await;
    assert!(
        matches!(missing, Err(cluster::secrets::SealError::Key(_))),
        "the key must not be replaced implicitly, since another node may have it"
    );
    let registry = fixture.storage.cluster();
    let running = registry.register(&new_server()).await.unwrap();
    assert!(cipher(&next).replace_unused_key().await.unwrap().is_none());
    registry.leave(running).await.unwrap();
    let replaced = cipher(&next).replace_unused_key().await.unwrap();
    assert!(replaced.is_some() && replaced == next.load().unwrap());

    let fixture = node_with(&fixture, &next);
    fixture
        .call(&local(), SetProperty::new("ldap.password", SECRET))
        .await
        .unwrap();
    let third = MemoryKeyStore::default();
    assert!(cipher(&third).replace_unused_key().await.unwrap().is_none());
    assert!(third.load().unwrap().is_none());
    assert_eq!(effective_value(&fixture, "ldap.password").await, text(SECRET));
}

#[tokio::test]
async fn node_without_key_fetches_it_from_peer() {
    let fixture = fixture().await;
    let first = MemoryKeyStore::default();
    node_with(&fixture, &first)
        .call(&local(), SetProperty::new("ldap.password", SECRET))
        .await
        .unwrap();
    let second = MemoryKeyStore {
        other_node: Some(Arc::new(first.clone())),
        ..MemoryKeyStore::default()
    };
    let third_node = node_with(&fixture, &second);
    assert_eq!(effective_value(&third_node, "ldap.password").await, text(SECRET));
    assert!(
        second.load().unwrap() == first.load().unwrap(),
        "the fetched key should be stored"
    );

    // A peer's key is not adopted if it is the wrong one.
    let wrong_key_store = MemoryKeyStore::default();
    wrong_key_store.store(&SecretKey::generate()).unwrap();
    let third = MemoryKeyStore {
        other_node: Some(Arc::new(wrong_key_store)),
        ..MemoryKeyStore::default()
    };
    let third_node = node_with(&fixture, &third);
    assert!(
        third_node
            .call(
                &local(),
                ShowProperty {
                    name: "ldap.password".to_owned()
                }
            )
            .await
            .unwrap()
            .problem
            .is_some()
    );
    assert!(third.load().unwrap().is_none());

    // A lost key can be replaced once no data encrypted with it remains.
    third_node
        .call(
            &local(),
            UnsetProperty {
                name: "ldap.password".to_owned(),
                ..UnsetProperty::default()
            },
        )
        .await
        .unwrap();
    third_node
        .call(&local(), SetProperty::new("ldap.password", "new"))
        .await
        .unwrap();
    assert_eq!(effective_value(&third_node, "ldap.password").await, text("new"));
}
