use testkit_ops::{definition, list_definition};

use base::settings::{Kind, Value};
use ops::{
    Actor, OpsError, Page, Role,
    properties::{
        ListPropertyChanges, PinnedValue, PinnedValues, PropertyEdit, PropertySource, SetProperties, SetProperty,
        ShowProperty, UndoPropertyChange, UnsetProperty, ValueScope,
    },
};
use storage::{Redaction, Scope};

use crate::{Fixture, fixture, local};

async fn with_properties(pins: PinnedValues) -> Fixture {
    let definitions = vec![
        definition("sm.resume_secs", Kind::Int { min: 0, max: 600 }, Value::Int(300)),
        definition(
            "archive.retention_days",
            Kind::Int { min: 0, max: 36_500 },
            Value::Int(365),
        ),
        definition("registration.enabled", Kind::Bool, Value::Bool(false)),
        list_definition("console.allowed"),
    ];
    fixture()
        .await
        .with(|parts| (parts.definitions, parts.pins) = (definitions, pins))
}

#[tokio::test]
async fn shortening_archive_retention_requires_confirmation() {
    let fixture = with_properties(PinnedValues::new()).await;
    let name = "archive.retention_days";
    let deletes = async |edit| match fixture.properties.require_no_data_loss(edit).await {
        Err(OpsError::DeletesMessages(days)) => Some(days),
        other => {
            other.unwrap();
            None
        }
    };
    let cluster = ValueScope::Cluster;
    let node = ValueScope::Node;
    for (text, expected) in [("0", None), ("400", None), ("30", Some(30)), ("many", None)] {
        assert_eq!(
            deletes(PropertyEdit::Set(cluster, name, text)).await,
            expected,
            "{text}"
        );
    }
    assert_eq!(deletes(PropertyEdit::Set(cluster, "sm.resume_secs", "1")).await, None);

    fixture
        .call(
            &local(),
            SetProperty {
                scope: cluster,
                ..SetProperty::new(name, "0")
            },
        )
        .await
        .unwrap();
    fixture
        .call(
            &local(),
            SetProperty {
                scope: node,
                ..SetProperty::new(name, "1000")
            },
        )
        .await
        .unwrap();
    assert_eq!(deletes(PropertyEdit::Unset(cluster, name)).await, Some(365));
    assert_eq!(deletes(PropertyEdit::Unset(node, name)).await, None);
    let changes = fixture
        .call(
            &local(),
            ListPropertyChanges {
                name: Some(name.to_owned()),
                page: Page::first(10),
            },
        )
        .await
        .unwrap()
        .changes;
    assert_eq!(deletes(PropertyEdit::Undo(changes[0].id.parse().unwrap())).await, None);
    assert_eq!(
        deletes(PropertyEdit::Undo(changes[1].id.parse().unwrap())).await,
        Some(365)
    );
}

#[tokio::test]
async fn node_value_overrides_cluster_value_and_default() {
    let fixture = with_properties(PinnedValues::new()).await;
    let assert_effective = async |expected: i64, source: PropertySource| {
        let property = fixture
            .call(
                &local(),
                ShowProperty {
                    name: "sm.resume_secs".to_owned(),
                },
            )
            .await
            .unwrap();
        assert_eq!((property.value, property.source), (Value::Int(expected), source));
    };
    assert_effective(300, PropertySource::Default).await;
    fixture
        .call(&local(), SetProperty::new("sm.resume_secs", "100"))
        .await
        .unwrap();
    assert_effective(100, PropertySource::Cluster).await;
    fixture
        .call(
            &local(),
            SetProperty {
                scope: ValueScope::Node,
                ..SetProperty::new("sm.resume_secs", "50")
            },
        )
        .await
        .unwrap();
    assert_effective(50, PropertySource::Node).await;
    fixture
        .call(
            &local(),
            UnsetProperty {
                name: "sm.resume_secs".to_owned(),
                scope: ValueScope::Node,
                confirmed: true,
            },
        )
        .await
        .unwrap();
    assert_effective(100, PropertySource::Cluster).await;
    fixture
        .call(
            &local(),
            UnsetProperty {
                name: "sm.resume_secs".to_owned(),
                scope: ValueScope::Cluster,
                confirmed: true,
            },
        )
        .await
        .unwrap();
    assert_effective(300, PropertySource::Default).await;
}

#[tokio::test]
async fn property_names_and_values_are_validated() {
    let fixture = with_properties(PinnedValues::new()).await;
    for (name, value, expected) in [
        (
            "sm.resume_secs",
            "601",
            "sm.resume_secs = \"601\" is not allowed (expected: an integer from 0 to 600)",
        ),
        (
            "registration.enabled",
            "yes",
            "registration.enabled = \"yes\" is not allowed (expected: true or false)",
        ),
        (
            "sm.resume_sec",
            "1",
            "unknown property sm.resume_sec; did you mean sm.resume_secs?",
        ),
        ("zzz", "1", "unknown property zzz"),
    ] {
        let rejected = fixture.call(&local(), SetProperty::new(name, value)).await.unwrap_err();
        assert_eq!(rejected.to_string(), expected);
    }
    assert_eq!(
        fixture.storage.properties().version().await.unwrap(),
        0,
        "nothing should have changed"
    );
}

#[tokio::test]
async fn pinned_property_cannot_be_changed() {
    let pinned = PinnedValue {
        value: Value::Int(10),
        by: "hearth.toml:7".into(),
    };
    let fixture = with_properties(PinnedValues::from([("sm.resume_secs".to_owned(), pinned)])).await;
    fixture
        .storage
        .properties()
        .set(&Scope::Cluster, "sm.resume_secs", "5", "x", Redaction::Verbatim)
        .await
        .unwrap();
    let property = fixture
        .call(
            &local(),
            ShowProperty {
                name: "sm.resume_secs".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        (property.value, property.source, property.pinned_by),
        (Value::Int(10), PropertySource::Pinned, Some("hearth.toml:7".into()))
    );
    let expected = "sm.resume_secs is pinned by hearth.toml:7: change it there";
    let set = fixture
        .call(&local(), SetProperty::new("sm.resume_secs", "1"))
        .await
        .unwrap_err();
    let unset = fixture
        .call(
            &local(),
            UnsetProperty {
                name: "sm.resume_secs".to_owned(),
                scope: ValueScope::Node,
                confirmed: true,
            },
        )
        .await
        .unwrap_err();
    assert_eq!([set.to_string(), unset.to_string()], [expected, expected]);
}

#[tokio::test]
async fn invalid_stored_value_is_ignored() {
    let fixture = with_properties(PinnedValues::new()).await;
    fixture
        .storage
        .properties()
        .set(&Scope::Cluster, "sm.resume_secs", "9999", "x", Redaction::Verbatim)
        .await
        .unwrap();
    let property = fixture
        .call(
            &local(),
            ShowProperty {
                name: "sm.resume_secs".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        (property.value, property.source),
        (Value::Int(300), PropertySource::Default)
    );
}

#[tokio::test]
async fn property_history_records_actor() {
    let fixture = with_properties(PinnedValues::new()).await;
    fixture
        .call(&local(), SetProperty::new("registration.enabled", "true"))
        .await
        .unwrap();
    let changes = fixture.storage.properties().history(None, None, 10).await.unwrap();
    let change = &changes[0];
    assert_eq!(
        (change.actor.as_str(), change.after.as_deref()),
        ("local:root", Some("true"))
    );
}

fn pairs(values: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    values.iter().map(owned).collect()
}

#[tokio::test]
async fn multiple_properties_are_set_atomically() {
    let fixture = with_properties(PinnedValues::new()).await;
    let errors = pairs(&[
        ("sm.resume_secs", "601"),
        ("registration.enabled", "true"),
        ("zzz", "1"),
    ]);
    let rejected = fixture.call(&local(), SetProperties::new(errors)).await;
    let Err(OpsError::InvalidProperties(errors)) = rejected else {
        panic!("{rejected:?}");
    };
    let mut names: Vec<_> = errors.keys().map(String::as_str).collect();
    names.sort_unstable();
    assert_eq!(
        names,
        ["sm.resume_secs", "zzz"],
        "each invalid property should have an error"
    );
    let valid = pairs(&[("sm.resume_secs", "60"), ("registration.enabled", "true")]);
    let denied = fixture
        .call(
            &crate::permissions::one_example_admin(),
            SetProperties::new(valid.clone()),
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    assert_eq!(
        fixture.storage.properties().version().await.unwrap(),
        0,
        "nothing should have changed"
    );
    fixture.call(&local(), SetProperties::new(valid)).await.unwrap();
    assert_eq!(fixture.storage.properties().version().await.unwrap(), 1);
}

#[tokio::test]
async fn owners_can_undo_change_once_except_for_secrets() {
    let fixture = with_properties(PinnedValues::new()).await;
    let set = async |value: &str| {
        let set = fixture
            .call(
                &local(),
                SetProperty {
                    scope: ValueScope::Node,
                    ..SetProperty::new("sm.resume_secs", value)
                },
            )
            .await;
        set.unwrap();
        fixture
            .call(
                &local(),
                ListPropertyChanges {
                    name: None,
                    page: Page::first(1),
                },
            )
            .await
            .unwrap()
            .changes[0]
            .clone()
    };
    let first = set("1").await;
    let second = set("2").await;
    assert_eq!(second.node.as_deref(), Some("node1"));
    let owner = local();
    let undo = async |id: &str| {
        fixture
            .call(
                &owner,
                UndoPropertyChange {
                    change: id.to_string(),
                    confirmed: true,
                },
            )
            .await
    };
    let denied = fixture
        .call(
            &crate::permissions::one_example_admin(),
            UndoPropertyChange {
                change: second.id.clone(),
                confirmed: true,
            },
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
    assert!(matches!(undo(&first.id).await, Err(OpsError::ChangeSuperseded(_))));
    assert_eq!(undo(&second.id).await.unwrap().value, Value::Int(1));
    assert!(
        matches!(undo(&second.id).await, Err(OpsError::ChangeSuperseded(_))),
        "a change cannot be undone twice"
    );
    assert_eq!(undo(&first.id).await.unwrap().source, PropertySource::Default);
    assert!(matches!(
        undo(&i64::MAX.to_string()).await,
        Err(OpsError::PropertyChangeNotFound(_))
    ));

    let stored = fixture.storage.properties();
    let scope = Scope::Cluster;
    let name = "sm.resume_secs";
    stored.set(&scope, name, "7", "x", Redaction::Redacted).await.unwrap();
    let secret = &stored.history(Some(name), None, 1).await.unwrap()[0];
    assert!(matches!(
        undo(&secret.id.to_string()).await,
        Err(OpsError::SecretChange(_))
    ));
    assert_eq!(stored.get(&scope, name).await.unwrap().as_deref(), Some("7"));
}

#[tokio::test]
async fn property_change_cannot_lock_out_actor() {
    let fixture = with_properties(PinnedValues::new()).await;
    let owner = Actor::Account {
        jid: "juliet@one.example".parse().unwrap(),
        role: Role::Owner,
        address: Some("198.51.100.7".parse().unwrap()),
    };
    let name = "console.allowed";
    let office = "192.0.2.0/24";
    let own = "192.0.2.0/24,198.51.100.0/24";
    let set = async |text: &str| fixture.call(&owner, SetProperty::new(name, text)).await;
    assert!(matches!(set(office).await, Err(OpsError::WouldLockOut(_))));
    let form = [(name.to_owned(), office.to_owned())];
    let batch = fixture.call(&owner, SetProperties::new(form)).await;
    assert!(
        matches!(batch, Err(OpsError::InvalidProperties(errors)) if matches!(errors[name], OpsError::WouldLockOut(_)))
    );
    // The local CLI may set this value, but the owner must not be able to restore it through undo.
    for text in [office, own] {
        fixture.call(&local(), SetProperty::new(name, text)).await.unwrap();
    }
    let last = fixture
        .call(
            &local(),
            ListPropertyChanges {
                name: Some(name.to_owned()),
                page: Page::first(1),
            },
        )
        .await
        .unwrap()
        .changes;
    let undone = fixture
        .call(
            &owner,
            UndoPropertyChange {
                change: last[0].id.clone(),
                confirmed: true,
            },
        )
        .await;
    assert!(matches!(undone, Err(OpsError::WouldLockOut(_))), "{undone:?}");
    let value = fixture
        .call(&local(), ShowProperty { name: name.to_owned() })
        .await
        .unwrap()
        .value;
    assert_eq!(value.to_string(), own);
    set("").await.unwrap();
}
