//! Accounts and groups that a directory (LDAP) has.

use storage::{AccountId, GroupConfig, NewToken};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    an_account_that_a_directory_has_keeps_its_keys_but_no_logins,
    tokens_end_when_the_directory_refuses_an_account,
    accounts_in_a_directory_without_a_vcard_are_found,
    a_group_remembers_that_a_directory_has_it,
);

async fn an_account_that_a_directory_has_keeps_its_keys_but_no_logins(g: Fixture) {
    let accounts = g.storage.accounts();
    let id = g.account("juliet").await;
    let before = accounts.credentials(id).await.unwrap();
    assert!(accounts.is_login_valid(g.host, "juliet", id, 0).await.unwrap());
    accounts.mark_in_directory(id).await.unwrap();
    assert!(!accounts.is_login_valid(g.host, "juliet", id, 0).await.unwrap());
    assert!(accounts.get(id).await.unwrap().unwrap().is_in_directory);
    assert_eq!(accounts.credentials(id).await.unwrap(), before);
    accounts.mark_in_directory(AccountId::new(id.get() + 1)).await.unwrap();
}

async fn tokens_end_when_the_directory_refuses_an_account(g: Fixture) {
    let (tokens, mut ids) = (g.storage.tokens(), Vec::new());
    let token = NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![1; 32],
        expires_at: storage::time(START + SECOND),
        credentials_version: 0,
    };
    for name in ["alice", "bob"] {
        let id = g.account(name).await;
        assert!(tokens.issue(id, "phone", &token, None).await.unwrap());
        ids.push(id);
    }
    // The second time, there is nothing to do.
    for _ in 0..2 {
        g.storage.accounts().end_logins(ids[0]).await.unwrap();
        let left = [ids[0], ids[1]].map(|id| tokens.find(id, "phone"));
        let [alice, bob] = left;
        assert_eq!((alice.await.unwrap().len(), bob.await.unwrap().len()), (0, 1));
    }
}

async fn accounts_in_a_directory_without_a_vcard_are_found(g: Fixture) {
    let (vcards, mut ids) = (g.storage.vcards(), Vec::new());
    for name in ["alice", "bob", "carol"] {
        let id = g.account(name).await;
        g.storage.accounts().mark_in_directory(id).await.unwrap();
        ids.push(id);
    }
    g.account("dave").await;
    vcards.set(ids[0], b"<vCard/>", 100).await.unwrap();
    let missing = async |after, limit| vcards.missing(g.host, after, limit).await.unwrap();
    let (bob, carol) = ((ids[1], "bob".to_owned()), (ids[2], "carol".to_owned()));
    assert_eq!(missing(AccountId::new(0), 10).await, [bob.clone(), carol.clone()]);
    assert_eq!(missing(AccountId::new(0), 1).await, [bob]);
    assert_eq!(missing(ids[1], 10).await, [carol]);
}

async fn a_group_remembers_that_a_directory_has_it(g: Fixture) {
    let groups = g.storage.groups();
    for name in ["friends", "staff"] {
        assert!(groups.create(g.host, name, &GroupConfig::default()).await.unwrap());
    }
    let staff = groups.get(g.host, "staff").await.unwrap().unwrap();
    groups.mark_in_directory(staff.number).await.unwrap();
    let listed = groups.list(g.host).await.unwrap();
    let found: Vec<_> = listed
        .iter()
        .map(|group| (group.name.as_str(), group.is_in_directory))
        .collect();
    assert_eq!(found, [("friends", false), ("staff", true)]);
}
