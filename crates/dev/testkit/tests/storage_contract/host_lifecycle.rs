//! Disabling and deleting virtual hosts.

use storage::{
    AuditFilter, Credentials, GroupConfig, HostChangeOutcome, HostDeletionCounts, HostId, NewApiToken, NewAuditEntry,
    Role, ShownTo,
};

use crate::Fixture;

on_every_database!(
    disabled_host_keeps_data_and_last_host_stays_enabled,
    deleting_host_deletes_only_its_data,
    host_holding_all_owners_cannot_be_deleted,
    host_with_many_accounts_can_be_deleted,
    deleting_host_redacts_its_jids_from_audit_details,
);

async fn add_host(fx: &Fixture) -> HostId {
    fx.storage.hosts().add("montague.example").await.unwrap()
}

async fn account(fx: &Fixture, host: HostId, name: &str) -> storage::AccountId {
    let accounts = fx.storage.accounts();
    accounts
        .create(host, name, &Credentials::default())
        .await
        .unwrap()
        .unwrap()
}

/// Returns `(domain, is_enabled)` for every host.
async fn host_states(fx: &Fixture) -> Vec<(String, bool)> {
    let hosts = fx.storage.hosts().list().await.unwrap();
    hosts
        .into_iter()
        .map(|host| (host.domain, host.disabled_at.is_none()))
        .collect()
}

async fn disabled_host_keeps_data_and_last_host_stays_enabled(fx: Fixture) {
    let hosts = fx.storage.hosts();
    let version = fx.storage.properties().version().await.unwrap();
    let only = hosts.set_disabled("capulet.example", true).await.unwrap();
    assert_eq!(only, HostChangeOutcome::LastHost);
    let montague = add_host(&fx).await;
    account(&fx, montague, "romeo").await;
    assert_eq!(
        hosts.set_disabled("montague.example", true).await.unwrap(),
        HostChangeOutcome::Done(())
    );
    assert_eq!(
        hosts.set_disabled("capulet.example", true).await.unwrap(),
        HostChangeOutcome::LastHost
    );
    assert_eq!(
        hosts.delete("capulet.example").await.unwrap(),
        HostChangeOutcome::LastHost
    );
    assert_eq!(
        hosts.set_disabled("nowhere.example", true).await.unwrap(),
        HostChangeOutcome::NotFound
    );
    let expected = [
        ("capulet.example".to_owned(), true),
        ("montague.example".to_owned(), false),
    ];
    assert_eq!(host_states(&fx).await, expected);
    assert_eq!(fx.storage.accounts().count(montague).await.unwrap(), 1);
    assert!(
        fx.storage.properties().version().await.unwrap() > version,
        "the change should be announced to all nodes"
    );
    assert_eq!(
        hosts.set_disabled("montague.example", false).await.unwrap(),
        HostChangeOutcome::Done(())
    );
    assert!(host_states(&fx).await[1].1);
}

async fn deleting_host_deletes_only_its_data(fx: Fixture) {
    let montague = add_host(&fx).await;
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let romeo = account(&fx, montague, "romeo").await;
    let tybalt = account(&fx, montague, "tybalt").await;
    let admins = fx.storage.administrators();
    admins.grant(juliet, Role::Owner, "x").await.unwrap();
    // Grant one role that is scoped to the host, and one to an account on the host.
    admins.grant(nurse, Role::Host(montague), "x").await.unwrap();
    admins.grant(romeo, Role::Owner, "x").await.unwrap();
    let tokens = fx.storage.api_tokens();
    for (hash, name, account, role) in [
        (1, "a", juliet, Role::Owner),
        (2, "b", juliet, Role::Host(montague)),
        (3, "c", romeo, Role::ReadOnly),
    ] {
        let token = NewApiToken {
            name: name.to_owned(),
            parent: storage::GrantParent::SERVER,
            account,
            role,
            expires_at: None,
            scopes: Vec::new(),
        };
        tokens.add(&[hash; 32], &token).await.unwrap();
    }
    // Create a group on each host, with members from both.
    let groups = fx.storage.groups();
    let config = GroupConfig {
        display_name: "x".to_owned(),
        description: String::new(),
        shown_to: ShownTo::Members,
        viewers: Vec::new(),
    };
    for host in [fx.host, montague] {
        assert!(groups.create(host, "both", &config).await.unwrap());
        let number = groups.get(host, "both").await.unwrap().unwrap().id;
        assert_eq!(groups.add_members(number, &[juliet, romeo]).await.unwrap(), 2);
    }
    for to in [juliet, romeo, tybalt] {
        fx.storage.log().append(fx.message(to, "hello")).unwrap().await.unwrap();
    }
    fx.storage.vcards().set(romeo, b"<vCard/>", 100).await.unwrap();

    let deleted = fx.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(
        deleted,
        HostChangeOutcome::Done(HostDeletionCounts { accounts: 2, groups: 1 })
    );
    assert_eq!(host_states(&fx).await, [("capulet.example".to_owned(), true)]);
    let remaining: Vec<String> = admins
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|it| it.localpart)
        .collect();
    assert_eq!(remaining, ["juliet"]);
    let remaining: Vec<String> = tokens.list().await.unwrap().into_iter().map(|it| it.name).collect();
    assert_eq!(remaining, ["a"]);
    assert_eq!(groups.get(fx.host, "both").await.unwrap().unwrap().member_count, 1);
    assert_eq!(fx.undelivered(juliet).await.len(), 1);
    for deleted_account in [romeo, tybalt] {
        assert_eq!(fx.undelivered(deleted_account).await, []);
    }
    assert_eq!(fx.storage.accounts().count(fx.host).await.unwrap(), 2);
    assert_eq!(
        fx.storage.hosts().delete("montague.example").await.unwrap(),
        HostChangeOutcome::NotFound
    );
    // The domain can be added again, without the old data.
    let again = add_host(&fx).await;
    assert_eq!(fx.storage.accounts().count(again).await.unwrap(), 0);
}

async fn host_holding_all_owners_cannot_be_deleted(fx: Fixture) {
    let montague = add_host(&fx).await;
    let romeo = account(&fx, montague, "romeo").await;
    let admins = fx.storage.administrators();
    admins.grant(romeo, Role::Owner, "x").await.unwrap();
    let hosts = fx.storage.hosts();
    assert_eq!(
        hosts.delete("montague.example").await.unwrap(),
        HostChangeOutcome::LastOwner
    );
    assert!(host_states(&fx).await[1].1, "the host is unchanged");
    assert_eq!(fx.storage.accounts().count(montague).await.unwrap(), 1);
    let juliet = fx.account("juliet").await;
    admins.grant(juliet, Role::Owner, "x").await.unwrap();
    let deleted = hosts.delete("montague.example").await.unwrap();
    assert_eq!(
        deleted,
        HostChangeOutcome::Done(HostDeletionCounts { accounts: 1, groups: 0 })
    );
}

async fn host_with_many_accounts_can_be_deleted(fx: Fixture) {
    let montague = add_host(&fx).await;
    // Create more accounts than a single transaction deletes.
    for number in 0..501 {
        account(&fx, montague, &format!("montague{number}")).await;
    }
    let deleted = fx.storage.hosts().delete("montague.example").await.unwrap();
    assert_eq!(
        deleted,
        HostChangeOutcome::Done(HostDeletionCounts {
            accounts: 501,
            groups: 0
        })
    );
}

async fn deleting_host_redacts_its_jids_from_audit_details(fx: Fixture) {
    let montague = add_host(&fx).await;
    account(&fx, montague, "romeo").await;
    let audit = fx.storage.audit();
    let operation = NewAuditEntry {
        actor: "romeo@montague.example".to_owned(),
        target: "romeo@montague.example".to_owned(),
        operation: "test".to_owned(),
        before: Some("juliet@capulet.example".to_owned()),
        after: Some("juliet@capulet.example, romeo@montague.example".to_owned()),
        ..NewAuditEntry::default()
    };
    let id = audit.begin(&operation).await.unwrap();
    audit.end(id, "done for romeo@montague.example").await.unwrap();
    fx.storage.hosts().delete("montague.example").await.unwrap();
    let entry = audit.list(&AuditFilter::default(), 10).await.unwrap().remove(0);
    assert_eq!(entry.details.before, operation.before);
    assert_eq!(
        entry.details.after.as_deref(),
        Some("juliet@capulet.example, (a deleted account)")
    );
    assert_eq!(entry.outcome.as_deref(), Some("done for (a deleted account)"));
    assert_eq!(
        (entry.details.actor, entry.details.target),
        (operation.actor, operation.target),
        "actor and target are kept"
    );
}
