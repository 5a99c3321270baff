//! External components: their domains and secrets.

use std::sync::Arc;
use testkit_ops::list_definition;

use ops::{
    OpsError,
    federation::{AddComponent, Component, ComponentControl, ListComponents, RemoveComponent},
};
use storage::AuditFilter;

use crate::{Fixture, fixture, local};

const GATEWAY: &str = "gateway.example.org";

/// Reports `GATEWAY` as connected to node 7.
struct FakeComponents;

impl ComponentControl for FakeComponents {
    fn connected_node(&self, domain: &str) -> Option<u64> {
        (domain == GATEWAY).then_some(7)
    }
}

async fn with_components() -> Fixture {
    let secrets = list_definition("components.secrets");
    let mut fixture = fixture().await.with(|parts| parts.definitions = vec![secrets]);
    fixture.services.components = Arc::new(FakeComponents);
    fixture
}

#[tokio::test]
async fn each_component_has_own_rotatable_secret() {
    let fixture = with_components().await;
    let first = fixture
        .call(
            &local(),
            AddComponent {
                domain: "Gateway.Example.org".to_owned(),
            },
        )
        .await
        .unwrap()
        .secret;
    let other = fixture
        .call(
            &local(),
            AddComponent {
                domain: "bot.example.org".to_owned(),
            },
        )
        .await
        .unwrap()
        .secret;
    let second = fixture
        .call(
            &local(),
            AddComponent {
                domain: GATEWAY.to_owned(),
            },
        )
        .await
        .unwrap()
        .secret;
    assert!(first != second && first != other && first.len() >= 32);
    let stored = &fixture.properties.values().await.unwrap().0["components.secrets"];
    let expected = [format!("bot.example.org={other}"), format!("{GATEWAY}={second}")];
    assert_eq!(stored.as_list().unwrap(), expected);

    let info = |domain: &str, node| Component {
        domain: domain.to_owned(),
        node,
        privileges: Vec::new(),
    };
    let listed = fixture.call(&local(), ListComponents {}).await.unwrap().components;
    assert_eq!(listed, [info("bot.example.org", None), info(GATEWAY, Some(7))]);
    fixture
        .call(
            &local(),
            RemoveComponent {
                domain: GATEWAY.to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture.call(&local(), ListComponents {}).await.unwrap().components,
        [info("bot.example.org", None)]
    );
    let again = fixture
        .call(
            &local(),
            RemoveComponent {
                domain: GATEWAY.to_owned(),
            },
        )
        .await;
    assert!(matches!(again, Err(OpsError::InvalidInput(_))), "{again:?}");

    // The audit log must not contain the secret.
    let filter = AuditFilter {
        operation: "component.".to_owned(),
        ..AuditFilter::default()
    };
    let entries = fixture.storage.audit().list(&filter, 10).await.unwrap();
    assert!(!entries.is_empty());
    assert!(!format!("{entries:?}").contains(&second), "{entries:?}");
}

#[tokio::test]
async fn component_cannot_use_host_domain() {
    let fixture = with_components().await;
    let rejected = fixture
        .call(
            &local(),
            AddComponent {
                domain: "one.example".to_owned(),
            },
        )
        .await
        .map(|it| it.secret);
    assert!(matches!(rejected, Err(OpsError::HostExists(_))), "{rejected:?}");
    assert!(
        fixture
            .call(&local(), ListComponents {})
            .await
            .unwrap()
            .components
            .is_empty()
    );
}
