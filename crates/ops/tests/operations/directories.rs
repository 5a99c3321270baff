//! Directories (LDAP) with the accounts of hosts: their settings and passwords.

use testkit_ops::{ANY_TEXT, definition};

use ops::{
    Actor, OpsError, Role,
    accounts::Password,
    directories::{Directory, DirectoryChange, ListDirectories, RemoveDirectory, SetDirectory},
};
use setting::{Kind, Value};

use crate::{Fixture, fixture, local, password};

async fn with_directories() -> Fixture {
    let text = |name| definition(name, Kind::Text(ANY_TEXT), Value::Text(String::new()));
    fixture()
        .await
        .with(|parts| parts.definitions = ["ldap.directories", "ldap.secrets"].map(text).into())
}

fn set(directory: &Directory, password: Option<Password>) -> SetDirectory {
    SetDirectory {
        host: directory.host.clone(),
        body: DirectoryChange::to(directory.clone(), password),
    }
}

fn settings(host: &str) -> Directory {
    Directory {
        host: host.to_owned(),
        urls: "ldaps://ldap.example.org".to_owned(),
        base_dn: "dc=example,dc=org".to_owned(),
        ..Directory::default()
    }
}

#[tokio::test]
async fn a_host_has_one_directory_which_keeps_its_password() {
    let fixture = with_directories().await;
    let mut directory = settings("one.example");
    let secret = password("a,b");
    fixture.call(&local(), set(&directory, Some(secret))).await.unwrap();
    fixture
        .call(&local(), set(&settings("two.example"), None))
        .await
        .unwrap();
    directory.name_attribute = "sAMAccountName".to_owned();
    fixture.call(&local(), set(&directory, None)).await.unwrap();
    let listed = fixture.call(&local(), ListDirectories {}).await.unwrap().directories;
    assert_eq!(listed, [directory, settings("two.example")]);
    let passwords = &fixture.properties.values().await.unwrap().0["ldap.secrets"];
    assert_eq!(passwords.as_text(), Some(r#"{"one.example":"a,b"}"#));

    fixture
        .call(
            &local(),
            RemoveDirectory {
                host: "one.example".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture.call(&local(), ListDirectories {}).await.unwrap().directories,
        [settings("two.example")]
    );
    let again = fixture
        .call(
            &local(),
            RemoveDirectory {
                host: "one.example".to_owned(),
            },
        )
        .await;
    assert!(matches!(again, Err(OpsError::Field(_))), "{again:?}");
}

#[tokio::test]
async fn wrong_settings_are_refused_before_they_are_stored() {
    let fixture = with_directories().await;
    let mut wrong = settings("one.example");
    wrong.user_filter = "(".to_owned();
    let refused = fixture.call(&local(), set(&wrong, None)).await;
    assert!(matches!(refused, Err(OpsError::Field(_))), "{refused:?}");
    // A directory of one's own would give access that outlasts the token.
    let token = Actor::Token {
        name: "backup".into(),
        jid: "a@one.example".parse().unwrap(),
        role: Role::Owner,
        address: None,
        ends_at: Some(jiff::Timestamp::MAX),
    };
    let refused = fixture.call(&token, set(&settings("one.example"), None)).await;
    assert!(matches!(refused, Err(OpsError::TokenExpires)), "{refused:?}");
    let unknown = fixture.call(&local(), set(&settings("three.example"), None)).await;
    assert!(matches!(unknown, Err(OpsError::NoHost { .. })), "{unknown:?}");
    assert!(
        fixture
            .call(&local(), ListDirectories {})
            .await
            .unwrap()
            .directories
            .is_empty()
    );
}
