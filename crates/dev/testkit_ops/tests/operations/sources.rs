//! Authentication backends: ordering, validation and permissions.

use auth_backends::{AccountSource, Answer, Person, SourceError};
use base::settings::{Catalogue, Value};
use ops::{
    Actor, OpsError, Role,
    sources::{ListSources, RemoveSource, SetSource, SourceChange},
};

use crate::{Fixture, fixture, local};

/// A backend whose only user is Alice.
struct OnlyAlice;

#[router::async_trait]
impl AccountSource for OnlyAlice {
    async fn find(&self, name: &str, _: Option<&str>) -> Result<Answer, SourceError> {
        Ok(match name {
            "alice" => Answer::Accepted(Box::new(Person {
                name: name.to_owned(),
                ..Person::default()
            })),
            _ => Answer::Unknown,
        })
    }
}

impl Fixture {
    /// Configures `one.example` with a backend named `staff`, whose only user is Alice.
    pub(crate) fn add_source_with_alice(&self) {
        self.sources
            .configure_with("one.example", vec![("staff", Box::new(OnlyAlice))]);
        self.authenticator.use_sources(self.sources.clone());
    }

    /// Provisions Alice's account through the `staff` backend.
    pub(crate) async fn add_alice_by_source(&self) {
        let alice = "alice@one.example".parse().unwrap();
        assert_eq!(
            router::NewRecipients::create(&*self.sources, &alice, "").await,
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

fn set(host: &str, name: &str, position: Option<usize>) -> SetSource {
    let settings: &[_] = match name {
        "ldap" => &[("url", "ldaps://ldap.example.org"), ("base_dn", "o=x")],
        "http" => &[("url", "https://app.example.org/chat")],
        _ => &[],
    };
    let settings = settings
        .iter()
        .map(|&(name, value)| (name.to_owned(), Value::Text(value.to_owned())));
    SetSource {
        host: host.to_owned(),
        name: name.to_owned(),
        body: SourceChange {
            kind: None,
            position,
            settings: settings.collect(),
        },
    }
}

async fn order(fixture: &Fixture) -> String {
    let sources = fixture.call(&local(), ListSources::default()).await.unwrap().sources;
    sources
        .into_iter()
        .map(|backend| backend.name)
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn only_a_directory_comes_before_the_own_accounts_by_default() {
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
                RemoveSource {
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
async fn wrong_changes_are_refused_before_they_are_stored() {
    let fixture = with_properties().await;
    for (name, setting, value, expected) in [
        ("ldap", "user_filter", "(", "user_filter allows only LDAP filters"),
        ("ldap", "filter", "x", "there is no setting filter"),
        ("ldap", "bind_dn", "cn=x", "bind_password is missing"),
        ("http", "url", "http://app.example.org", "must begin with https://"),
        ("radius", "url", "x", "is not a kind of source"),
        ("local", "url", "x", "is not a kind of source"),
    ] {
        let mut wrong = set("one.example", name, None);
        wrong
            .body
            .settings
            .insert(setting.to_owned(), Value::Text(value.to_owned()));
        let refused = fixture.call(&local(), wrong).await.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    }
    // Adding a backend under the holder's control would grant access that outlives the token.
    let token = Actor::Token {
        name: "backup".into(),
        jid: "a@one.example".parse().unwrap(),
        role: Role::Owner,
        address: None,
        ends_at: Some(jiff::Timestamp::MAX),
    };
    let refused = fixture.call(&token, set("one.example", "ldap", None)).await;
    assert!(matches!(refused, Err(OpsError::TokenExpires)), "{refused:?}");
    let unknown = fixture.call(&local(), set("three.example", "ldap", None)).await;
    assert!(matches!(unknown, Err(OpsError::NoHost { .. })), "{unknown:?}");
    assert_eq!(order(&fixture).await, "");
}
