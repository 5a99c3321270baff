//! Authentication backends: ordering, validation and permissions.

use auth_backends::{AuthBackend, BackendError, BackendUser, LookupResult};
use base::settings::{Catalogue, Value};
use ops::{
    Actor, OpsError, Role,
    auth_backends::{BackendChange, ListBackends, RemoveBackend, SetBackend},
};

use crate::{Fixture, fixture, local};

/// A backend whose only user is Alice.
struct OnlyAlice;

#[router::async_trait]
impl AuthBackend for OnlyAlice {
    async fn find(&self, name: &str, _: Option<&str>) -> Result<LookupResult, BackendError> {
        Ok(match name {
            "alice" => LookupResult::Accepted(Box::new(BackendUser {
                name: name.to_owned(),
                ..BackendUser::default()
            })),
            _ => LookupResult::Unknown,
        })
    }
}

impl Fixture {
    /// Configures `one.example` with a backend named `staff`, whose only user is Alice.
    pub(crate) fn add_backend_with_alice(&self) {
        self.backends
            .configure_with("one.example", vec![("staff", Box::new(OnlyAlice))]);
        self.authenticator.set_backends(self.backends.clone());
    }

    /// Provisions Alice's account through the `staff` backend.
    pub(crate) async fn provision_alice(&self) {
        let alice = "alice@one.example".parse().unwrap();
        assert_eq!(
            router::RecipientProvisioner::create(&*self.backends, &alice, "").await,
            Some(true)
        );
    }
}

async fn with_properties() -> Fixture {
    let definitions = Catalogue::default().with::<auth_backends::Settings>();
    fixture()
        .await
        .with(|parts| parts.definitions = definitions.iter().cloned().collect())
}

fn set(host: &str, name: &str, position: Option<usize>) -> SetBackend {
    let settings: &[_] = match name {
        "ldap" => &[("url", "ldaps://ldap.example.org"), ("base_dn", "o=x")],
        "http" => &[("url", "https://app.example.org/chat")],
        _ => &[],
    };
    let settings = settings
        .iter()
        .map(|&(name, value)| (name.to_owned(), Value::Text(value.to_owned())));
    SetBackend {
        host: host.to_owned(),
        name: name.to_owned(),
        body: BackendChange {
            kind: None,
            position,
            settings: settings.collect(),
        },
    }
}

async fn order(fixture: &Fixture) -> String {
    let backends = fixture.call(&local(), ListBackends::default()).await.unwrap().backends;
    backends
        .into_iter()
        .map(|backend| backend.name)
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn only_ldap_precedes_local_accounts_by_default() {
    let fixture = with_properties().await;
    for (name, position, expected) in [
        ("http", None, "local http"),
        ("ldap", None, "ldap local http"),
        ("http", Some(1), "http ldap local"),
        ("http", None, "http ldap local"),
        ("local", Some(2), "http local ldap"),
        ("http", Some(99), "local ldap http"),
    ] {
        fixture
            .call(&local(), set("one.example", name, position))
            .await
            .unwrap();
        assert_eq!(order(&fixture).await, expected);
    }
    for (name, exists) in [("ldap", true), ("ldap", false), ("local", false), ("http", true)] {
        let removed = fixture
            .call(
                &local(),
                RemoveBackend {
                    host: "one.example".to_owned(),
                    name: name.to_owned(),
                },
            )
            .await;
        assert_eq!(removed.is_ok(), exists, "{name}");
    }
    assert_eq!(order(&fixture).await, "");
}

#[tokio::test]
async fn invalid_changes_are_rejected_before_being_stored() {
    let fixture = with_properties().await;
    for (name, setting, value, expected) in [
        ("ldap", "user_filter", "(", "user_filter only accepts an LDAP filter"),
        ("ldap", "filter", "x", "unknown setting filter"),
        ("ldap", "bind_dn", "cn=x", "bind_password is missing"),
        ("http", "url", "http://app.example.org", "must begin with https://"),
        ("radius", "url", "x", "unknown backend type"),
        ("local", "url", "x", "unknown backend type"),
    ] {
        let mut request = set("one.example", name, None);
        request
            .body
            .settings
            .insert(setting.to_owned(), Value::Text(value.to_owned()));
        let rejected = fixture.call(&local(), request).await.unwrap_err().to_string();
        assert!(rejected.contains(expected), "{rejected}");
    }
    // Adding a backend under the holder's control would grant access that outlives the token.
    let token = Actor::Token {
        name: "backup".into(),
        jid: "a@one.example".parse().unwrap(),
        role: Role::Owner,
        address: None,
        expires_at: Some(jiff::Timestamp::MAX),
    };
    let rejected = fixture.call(&token, set("one.example", "ldap", None)).await;
    assert!(matches!(rejected, Err(OpsError::ExpiringToken)), "{rejected:?}");
    let unknown = fixture.call(&local(), set("three.example", "ldap", None)).await;
    assert!(matches!(unknown, Err(OpsError::HostNotFound { .. })), "{unknown:?}");
    assert_eq!(order(&fixture).await, "");
}
