//! Encryption and redaction of secret properties, and management of the encryption key.

use std::sync::Arc;
use testkit_ops::MemoryKeyStore;

use base::settings::{Check, Kind, Value};
use cluster::secrets::{KeyStore, Sealing, SecretKey};
use i18n::StaticText;
use ops::{
    OpsError, Page,
    audit::ListAuditLog,
    properties::{
        EncryptProperty, ListProperties, ListPropertyChanges, PropertySource, SetProperties, SetProperty, ShowProperty,
        UndoPropertyChange, UnsetProperty, ValueScope,
    },
};
use storage::{Audit, NewServer, NodeStatus, Scope, ServerState};

use crate::{Fixture, fixture, local};

const SECRET: &str = "open sesame";

const ANY: Check = Check {
    allowed: StaticText("anything but no …"),
    is_allowed: |text| !text.starts_with("no "),
};

/// Returns a node that shares the fixture's database but uses `key_store`.
fn server_with(fixture: &Fixture, key_store: &MemoryKeyStore) -> Fixture {
    let definition = |name| testkit_ops::definition(name, Kind::Text(ANY), Value::Text(String::new()));
    fixture.with(|parts| {
        parts.definitions = ["ldap.password", "ldap.user"].map(definition).into();
        parts.key_store = Arc::new(key_store.clone());
    })
}

async fn held(server: &Fixture, name: &str) -> Value {
    server
        .properties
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
async fn everything(fixture: &Fixture) -> String {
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
async fn secret_property_has_its_value_but_never_shows_it() {
    let (fixture, key_store) = (fixture().await, MemoryKeyStore::default());
    let fixture = server_with(&fixture, &key_store);
    assert!(
        key_store.load().unwrap().is_none(),
        "the key should not be created until it is needed"
    );
    let set = fixture
        .call(&local(), SetProperty::of("ldap.password", SECRET))
        .await
        .unwrap();
    assert!(set.is_secret && set.source == PropertySource::Cluster);
    assert_eq!(held(&fixture, "ldap.password").await, text(SECRET));
    fixture
        .call(
            &local(),
            SetProperty {
                scope: ValueScope::Node,
                ..SetProperty::of("ldap.password", "another sesame")
            },
        )
        .await
        .unwrap();
    assert_eq!(held(&fixture, "ldap.password").await, text("another sesame"));
    let both = [("ldap.user", "hearth"), ("ldap.password", "third sesame")];
    let both = both.map(|(name, value)| (name.to_owned(), value.to_owned()));
    fixture.call(&local(), SetProperties::of(both)).await.unwrap();
    let refused = fixture
        .call(&local(), SetProperty::of("ldap.password", "no sesame"))
        .await;
    assert!(matches!(refused, Err(OpsError::BadValue { .. })), "{refused:?}");
    // The value of a misspelled property could also be a secret.
    let refused = fixture
        .call(&local(), SetProperty::of("ldp.password", "lost sesame"))
        .await;
    assert!(matches!(refused, Err(OpsError::NoProperty { .. })), "{refused:?}");
    // Simulate a form submitted with the redaction placeholder unchanged.
    let refused = fixture
        .call(&local(), SetProperty::of("ldap.password", Audit::MASK))
        .await;
    assert!(
        matches!(refused, Err(OpsError::Placeholder("ldap.password"))),
        "{refused:?}"
    );

    let all = everything(&fixture).await;
    assert!(!all.contains("sesame"), "{all}");
    assert!(all.contains("hearth") && all.contains(Audit::MASK), "{all}");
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
    assert_eq!(held(&fixture, "ldap.password").await, text("third sesame"));
}

#[tokio::test]
async fn encrypted_property_stays_secret_until_it_is_unset() {
    let (fixture, key_store) = (fixture().await, MemoryKeyStore::default());
    let fixture = server_with(&fixture, &key_store);
    let refused = fixture
        .call(
            &local(),
            EncryptProperty {
                name: "ldap.user".to_owned(),
            },
        )
        .await;
    assert!(matches!(refused, Err(OpsError::NothingToSeal(_))), "{refused:?}");
    fixture
        .call(&local(), SetProperty::of("ldap.user", SECRET))
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            SetProperty {
                scope: ValueScope::Node,
                ..SetProperty::of("ldap.user", "sesame here")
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
    assert_eq!((info.is_secret, info.value), (true, text(Audit::MASK)));
    let stored = fixture.storage.properties();
    assert!(!format!("{:?}", stored.list().await.unwrap()).contains("sesame"));
    assert!(!format!("{:?}", stored.history(None, None, 100).await.unwrap()).contains("sesame"));
    assert_eq!(held(&fixture, "ldap.user").await, text("sesame here"));
    let refused = fixture.call(&local(), SetProperty::of("ldap.user", "no sesame")).await;
    let refused = refused.unwrap_err().to_string();
    assert!(
        !refused.contains("sesame") && refused.contains("anything but"),
        "{refused}"
    );
    fixture
        .call(&local(), SetProperty::of("ldap.user", "new sesame"))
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
    assert_eq!(held(&fixture, "ldap.user").await, text("new sesame"));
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
    let (fixture, key_store) = (fixture().await, MemoryKeyStore::default());
    server_with(&fixture, &key_store)
        .call(&local(), SetProperty::of("ldap.password", SECRET))
        .await
        .unwrap();
    let key = key_store.load().unwrap().unwrap();

    // One node has no key, and the other has the wrong one.
    for (other, words) in [
        (
            MemoryKeyStore::default(),
            "which this server does not have: copy secret.key",
        ),
        (
            MemoryKeyStore {
                key: Arc::new(Some(SecretKey::generate()).into()),
                other_node: None,
            },
            "but this server has the key",
        ),
    ] {
        let fixture = server_with(&fixture, &other);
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
            problem.contains(words) && problem.contains("the test key store"),
            "{problem}"
        );
        assert_eq!((info.value, info.source), (text(""), PropertySource::Default));
        let refused = fixture.call(&local(), SetProperty::of("ldap.password", "x")).await;
        assert!(matches!(refused, Err(OpsError::Sealed(_))), "{refused:?}");
        // The administrator copies the correct key to the node.
        other.store(&key).unwrap();
        assert_eq!(held(&fixture, "ldap.password").await, text(SECRET));
    }

    // An attacker copies a ciphertext to another property, or tampers with it.
    let stored = fixture.storage.properties();
    let sealed = stored.get(&Scope::Cluster, "ldap.password").await.unwrap().unwrap();
    let forged = |name, value| storage::NewValue {
        name,
        value: Some(value),
        is_sealed: true,
        audit: Audit::Masked,
    };
    let broken = format!("{}AAAA", &sealed[..sealed.len() - 4]);
    let changes = [
        forged("ldap.user", sealed.as_str()),
        forged("ldap.password", broken.as_str()),
    ];
    stored.set_all(&Scope::Cluster, &changes, "mallory").await.unwrap();
    let fixture = server_with(&fixture, &key_store);
    for name in ["ldap.user", "ldap.password"] {
        let info = fixture
            .call(&local(), ShowProperty { name: name.to_owned() })
            .await
            .unwrap();
        assert!(info.problem.unwrap().to_string().contains("without the key"), "{name}");
    }
}

#[tokio::test]
async fn one_key_is_created_however_many_tasks_need_it_first() {
    let (fixture, key_store) = (fixture().await, MemoryKeyStore::default());
    let sealing = Sealing::new(fixture.storage.clone(), Arc::new(key_store.clone()));
    let tasks: Vec<_> = (0..8)
        .map(|_| sealing.clone())
        .map(|sealing| tokio::spawn(async move { sealing.find_or_create().await.unwrap() }))
        .collect();
    for task in tasks {
        let key = task.await.unwrap();
        assert!(
            Some(key) == key_store.load().unwrap(),
            "every task should get the stored key"
        );
    }
}

fn new_server() -> NewServer {
    NewServer {
        server_key: "one".to_owned(),
        name: "one".to_owned(),
        version: "1".to_owned(),
        protocol_min: 1,
        protocol_max: 1,
        link_key: [0; 32],
        state: ServerState {
            node_status: NodeStatus::Alone,
            addresses: Vec::new(),
        },
    }
}

#[tokio::test]
async fn lost_key_is_replaced_only_if_no_data_and_no_server_needs_it() {
    let fixture = fixture().await;
    let server = |key_store: &MemoryKeyStore| Sealing::new(fixture.storage.clone(), Arc::new(key_store.clone()));
    server(&MemoryKeyStore::default()).find_or_create().await.unwrap();
    let next = MemoryKeyStore::default();
    let missing = server(&next).find_or_create().await;
    assert!(
        matches!(missing, Err(cluster::secrets::SealError::Key(_))),
        "the key must not be replaced implicitly, since another node may have it"
    );
    let registry = fixture.storage.cluster();
    let running = registry.register(&new_server()).await.unwrap();
    assert!(server(&next).replace_unused_key().await.unwrap().is_none());
    registry.leave(running).await.unwrap();
    let replaced = server(&next).replace_unused_key().await.unwrap();
    assert!(replaced.is_some() && replaced == next.load().unwrap());

    let fixture = server_with(&fixture, &next);
    fixture
        .call(&local(), SetProperty::of("ldap.password", SECRET))
        .await
        .unwrap();
    let third = MemoryKeyStore::default();
    assert!(server(&third).replace_unused_key().await.unwrap().is_none());
    assert!(third.load().unwrap().is_none());
    assert_eq!(held(&fixture, "ldap.password").await, text(SECRET));
}

#[tokio::test]
async fn server_without_the_key_gets_it_from_another_node() {
    let (fixture, first) = (fixture().await, MemoryKeyStore::default());
    server_with(&fixture, &first)
        .call(&local(), SetProperty::of("ldap.password", SECRET))
        .await
        .unwrap();
    let second = MemoryKeyStore {
        other_node: Some(Arc::new(first.clone())),
        ..MemoryKeyStore::default()
    };
    let there = server_with(&fixture, &second);
    assert_eq!(held(&there, "ldap.password").await, text(SECRET));
    assert!(second.load().unwrap() == first.load().unwrap(), "the fetched key should be stored");

    // A peer's key is not adopted if it is the wrong one.
    let wrong_key_store = MemoryKeyStore::default();
    wrong_key_store.store(&SecretKey::generate()).unwrap();
    let third = MemoryKeyStore {
        other_node: Some(Arc::new(wrong_key_store)),
        ..MemoryKeyStore::default()
    };
    let there = server_with(&fixture, &third);
    assert!(
        there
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
    there
        .call(
            &local(),
            UnsetProperty {
                name: "ldap.password".to_owned(),
                ..UnsetProperty::default()
            },
        )
        .await
        .unwrap();
    there
        .call(&local(), SetProperty::of("ldap.password", "new"))
        .await
        .unwrap();
    assert_eq!(held(&there, "ldap.password").await, text("new"));
}
