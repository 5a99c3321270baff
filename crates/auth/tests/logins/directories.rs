//! Accounts in a directory: who decides about a password, and what happens when the directory does not answer.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use auth::{Directories, DirectoryAnswer, DirectoryReply, PasswordError};
use protocol::sasl::{FailureCondition, Mechanism};
use storage::{Clock, Credentials, Role};

use crate::tokens::{Login, PHONE, token_request, update_tokens};
use crate::world::{HOST, HOUR, PASSWORD, World, certified, summary, tls};

const REFUSED: FailureCondition = FailureCondition::NotAuthorized;

/// Directory of the first host.
#[derive(Default)]
struct FakeDirectory {
    /// Names and passwords. People without a password are disabled. `None`: it does not answer.
    people: Mutex<Option<HashMap<&'static str, Option<&'static str>>>>,
    password_changed_at: Mutex<Option<i64>>,
}

impl FakeDirectory {
    fn set<const N: usize>(&self, people: [(&'static str, Option<&'static str>); N]) {
        *self.people.lock().unwrap() = Some(HashMap::from(people));
    }
}

impl Directories for FakeDirectory {
    fn has(&self, host: &str) -> bool {
        host == HOST
    }

    fn ask<'a>(&'a self, _host: &'a str, localpart: &'a str, password: Option<&'a str>) -> DirectoryReply<'a> {
        let people = self.people.lock().unwrap();
        let answer = people.as_ref().map(|people| match (people.get(localpart), password) {
            (None, _) => DirectoryAnswer::Unknown,
            (Some(None), _) => DirectoryAnswer::Disabled,
            (Some(known), Some(_)) if *known != password => DirectoryAnswer::WrongPassword,
            (Some(_), _) => DirectoryAnswer::Accepted {
                password_changed_at: (*self.password_changed_at.lock().unwrap()).map(storage::time),
            },
        });
        Box::pin(std::future::ready(answer))
    }
}

async fn world() -> (World, Arc<FakeDirectory>) {
    let (world, directory) = (World::new().await, Arc::new(FakeDirectory::default()));
    directory.set([("juliet", Some("capulet")), ("nurse", Some("angelica"))]);
    world.authenticator.use_directories(directory.clone());
    (world, directory)
}

async fn check(world: &World, user: &str, password: &str, expected: Result<&str, FailureCondition>) {
    let login = world.plain(&tls(), "", user, password).await;
    assert_eq!(summary(&login), expected, "{user} {password}");
}

#[tokio::test]
async fn the_directory_decides_about_everybody_whom_it_knows() {
    let (world, directory) = world().await;
    check(&world, "juliet", PASSWORD, Err(REFUSED)).await;
    check(&world, "juliet", "capulet", Ok("juliet@example.org")).await;
    check(&world, "romeo", "wherefore art thou", Ok("romeo@example.org")).await;
    check(&world, "tybalt", "capulet", Err(REFUSED)).await;

    directory.set([("romeo", None)]);
    check(&world, "juliet", "capulet", Err(REFUSED)).await;
    check(&world, "juliet", PASSWORD, Err(REFUSED)).await;
    check(&world, "romeo", "wherefore art thou", Err(REFUSED)).await;
}

#[tokio::test]
async fn the_first_login_creates_an_account_without_a_password() {
    let (world, _directory) = world().await;
    let first = world.plain(&tls(), "", "Nurse", "angelica").await.unwrap();
    let account = first.account_id.unwrap();
    let stored = world.storage.accounts().credentials(account).await.unwrap();
    assert_eq!(stored, Some(Credentials::default()));
    let second = world.plain(&tls(), "", "nurse", "angelica").await.unwrap();
    assert_eq!(second.account_id, Some(account));
    let changed = world.authenticator.change_password(account, PASSWORD).await;
    assert!(matches!(changed, Err(PasswordError::InDirectory)), "{changed:?}");
}

#[tokio::test]
async fn a_host_with_a_directory_offers_no_scram() {
    let (world, _directory) = world().await;
    assert_eq!(world.authenticator.offered(&tls()), [Mechanism::Plain]);
}

#[tokio::test]
async fn without_an_answer_only_administrators_log_in_with_a_password_stored_here() {
    let (world, directory) = world().await;
    check(&world, "juliet", "capulet", Ok("juliet@example.org")).await;
    *directory.people.lock().unwrap() = None;
    let temporary = FailureCondition::TemporaryAuthFailure;
    check(&world, "juliet", "capulet", Err(temporary)).await;
    check(&world, "romeo", "wherefore art thou", Err(temporary)).await;
    let host = world.storage.hosts().find(HOST).await.unwrap().unwrap();
    let romeo = world.storage.accounts().find(host, "romeo").await.unwrap().unwrap();
    for account in [romeo.id, world.juliet] {
        let granted = world.storage.administrators().grant(account, Role::Owner, "test");
        granted.await.unwrap();
    }
    check(&world, "romeo", "wherefore art thou", Ok("romeo@example.org")).await;
    check(&world, "juliet", PASSWORD, Err(temporary)).await;
}

#[tokio::test]
async fn a_new_password_in_the_directory_revokes_all_tokens() {
    let (world, directory) = world().await;
    let login = world.plain(&tls(), "", "juliet", "capulet").await.unwrap();
    let request = token_request(PHONE, "HT-SHA-256-EXPR");
    let token = update_tokens(&world, &login, request).await.unwrap();
    let use_token = async || Login::new(&token).run(&world).await;
    *directory.password_changed_at.lock().unwrap() = Some(world.clock.now_micros());
    assert_eq!(summary(&use_token().await), Ok("juliet@example.org"));

    world.clock.advance(HOUR);
    *directory.password_changed_at.lock().unwrap() = Some(world.clock.now_micros());
    assert_eq!(summary(&use_token().await), Err(REFUSED));
    *directory.password_changed_at.lock().unwrap() = None;
    assert_eq!(summary(&use_token().await), Err(REFUSED), "the token is deleted");
}

#[tokio::test]
async fn a_certificate_does_not_help_whom_the_directory_has_disabled() {
    let (world, directory) = world().await;
    let certified = certified(&["juliet@example.org"]);
    let login = async || world.one_message(&certified, "EXTERNAL", b"").await;
    assert_eq!(summary(&login().await), Ok("juliet@example.org"));
    directory.set([("juliet", None)]);
    assert_eq!(summary(&login().await), Err(FailureCondition::AccountDisabled));
}
