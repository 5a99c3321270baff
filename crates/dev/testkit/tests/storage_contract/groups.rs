//! Groups: membership, roster visibility and change notifications.

use storage::{AccountGroupId, GroupConfig, Groups, Member, SharedGroups, ShownTo, StorageError};

use crate::Fixture;

on_every_database!(
    group_round_trips,
    group_names_are_unique_per_host_and_compared_bytewise,
    members_are_paginated_and_removable,
    every_change_bumps_version_and_notifies_nodes,
    deleting_account_removes_memberships_and_bumps_version,
    deleted_group_is_removed_from_viewers,
    rejected_group_is_not_stored,
    groups_are_read_consistently,
);

fn config(shown_to: ShownTo, viewers: &[&str]) -> GroupConfig {
    GroupConfig {
        display_name: "Röster 🌹".to_owned(),
        description: "'; DROP TABLE hosts;--".to_owned(),
        shown_to,
        viewers: viewers.iter().map(|viewer| (*viewer).to_owned()).collect(),
    }
}

async fn create_group(fx: &Fixture, name: &str, shown_to: ShownTo, viewers: &[&str]) -> AccountGroupId {
    let groups = fx.storage.groups();
    assert!(groups.create(fx.host, name, &config(shown_to, viewers)).await.unwrap());
    groups.get(fx.host, name).await.unwrap().unwrap().id
}

async fn shared(fx: &Fixture) -> SharedGroups {
    fx.storage.groups().shared_snapshot(&[].into()).await.unwrap()
}

async fn group_round_trips(fx: Fixture) {
    let groups = fx.storage.groups();
    create_group(&fx, "b", ShownTo::Nobody, &[]).await;
    create_group(&fx, "a", ShownTo::MembersAndViewers, &["b", "nowhere"]).await;
    let group = groups.get(fx.host, "a").await.unwrap().unwrap();
    assert_eq!(group.config, config(ShownTo::MembersAndViewers, &["b"]));
    assert_eq!(
        (group.member_count, group.created_at),
        (0, storage::time(crate::fixture::START))
    );
    let names: Vec<String> = groups
        .list(fx.host)
        .await
        .unwrap()
        .into_iter()
        .map(|it| it.name)
        .collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(groups.list(fx.host).await.unwrap()[0], group);
    for shown_to in [ShownTo::Host, ShownTo::Members, ShownTo::Nobody] {
        assert!(groups.update(fx.host, "a", &config(shown_to, &["b"])).await.unwrap());
        let group = groups.get(fx.host, "a").await.unwrap().unwrap();
        assert_eq!(
            group.config,
            config(shown_to, &[]),
            "viewers only matter for ShownTo::MembersAndViewers"
        );
    }
    assert!(
        !groups
            .update(fx.host, "nowhere", &config(ShownTo::Host, &[]))
            .await
            .unwrap()
    );
    assert!(!groups.delete(fx.host, "nowhere").await.unwrap());
}

async fn group_names_are_unique_per_host_and_compared_bytewise(fx: Fixture) {
    let groups = fx.storage.groups();
    for name in ["staff", "Staff", "staff ", "stäff"] {
        create_group(&fx, name, ShownTo::Nobody, &[]).await;
    }
    assert!(
        !groups
            .create(fx.host, "staff", &config(ShownTo::Host, &[]))
            .await
            .unwrap()
    );
    assert_eq!(groups.list(fx.host).await.unwrap().len(), 4);
    assert_eq!(groups.get(fx.host, "STAFF").await.unwrap(), None);
}

async fn members_are_paginated_and_removable(fx: Fixture) {
    let groups = fx.storage.groups();
    let group = create_group(&fx, "staff", ShownTo::Members, &[]).await;
    let mut accounts = Vec::new();
    for name in ["nurse", "juliet", "romeo", "rosaline"] {
        accounts.push(fx.account(name).await);
    }
    assert_eq!(groups.add_members(group, &accounts[..3]).await.unwrap(), 3);
    assert_eq!(groups.add_members(group, &accounts).await.unwrap(), 1);
    assert_eq!(groups.add_members(group, &accounts).await.unwrap(), 0);
    assert!(groups.set_admin(group, accounts[0], true).await.unwrap());
    let page = async |prefix: &str, after: &str, limit| {
        let members = groups.members(group, prefix, after, limit).await.unwrap();
        members.into_iter().map(|member| member.localpart).collect::<Vec<_>>()
    };
    assert_eq!(page("", "", 3).await, ["juliet", "nurse", "romeo"]);
    assert_eq!(page("", "romeo", 3).await, ["rosaline"]);
    assert_eq!(page("ro", "", 9).await, ["romeo", "rosaline"]);
    assert_eq!(page("%", "", 9).await, [""; 0]);
    let nurse = Member {
        localpart: "nurse".to_owned(),
        is_admin: true,
    };
    assert_eq!(groups.members(group, "n", "", 9).await.unwrap(), [nurse]);
    assert!(groups.remove_member(group, accounts[2]).await.unwrap());
    assert!(!groups.remove_member(group, accounts[2]).await.unwrap());
    assert!(!groups.set_admin(group, accounts[2], true).await.unwrap());
    assert_eq!(page("ro", "", 9).await, ["rosaline"]);
    let memberships = groups.memberships(accounts[0]).await.unwrap();
    assert_eq!(
        (
            memberships.len(),
            memberships[0].group.as_str(),
            memberships[0].is_admin
        ),
        (1, "staff", true)
    );
    assert!(groups.memberships(accounts[2]).await.unwrap().is_empty());
}

async fn every_change_bumps_version_and_notifies_nodes(fx: Fixture) {
    let other = fx.open_again(|_| {}).await;
    let mut changes = other.cluster().changes();
    let mut seen = changes.changed().await.unwrap().groups;
    let account = fx.account("juliet").await;
    let groups = fx.storage.groups();
    let group = create_group(&fx, "staff", ShownTo::Members, &[]).await;
    let mut last = 0;
    for step in 0..4 {
        match step {
            0 => {}
            1 => assert_eq!(groups.add_members(group, &[account]).await.unwrap(), 1),
            2 => assert!(
                groups
                    .update(fx.host, "staff", &config(ShownTo::Host, &[]))
                    .await
                    .unwrap()
            ),
            _ => assert!(groups.remove_member(group, account).await.unwrap()),
        }
        let version = shared(&fx).await.groups[0].version;
        assert!(version > last, "step {step}: {version} after {last}");
        assert_eq!(version, groups.version().await.unwrap());
        last = version;
        while seen < version {
            seen = changes.changed().await.unwrap().groups;
        }
    }
    // A no-op does not bump the version.
    assert!(!groups.remove_member(group, account).await.unwrap());
    assert_eq!(groups.version().await.unwrap(), last);
    other.close().await.unwrap();
}

async fn deleting_account_removes_memberships_and_bumps_version(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let groups = fx.storage.groups();
    let group = create_group(&fx, "staff", ShownTo::Members, &[]).await;
    groups.add_members(group, &[juliet]).await.unwrap();
    let before = shared(&fx).await;
    assert!(fx.storage.accounts().delete(romeo).await.unwrap());
    assert_eq!(
        shared(&fx).await,
        before,
        "deleting a non-member should not change any group"
    );
    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    let after = shared(&fx).await;
    assert!(after.version > before.version && after.groups[0].version == after.version);
    assert!(after.groups[0].members.is_empty());
}

async fn deleted_group_is_removed_from_viewers(fx: Fixture) {
    let groups = fx.storage.groups();
    let viewers = create_group(&fx, "viewers", ShownTo::Nobody, &[]).await;
    create_group(&fx, "seen", ShownTo::MembersAndViewers, &["viewers"]).await;
    let before = shared(&fx).await;
    let numbers: Vec<_> = before.groups.iter().map(|group| group.id).collect();
    assert_eq!(
        numbers.len(),
        2,
        "a viewer group should be included even if it is not shown itself"
    );
    assert!(numbers.contains(&viewers));
    assert!(groups.delete(fx.host, "viewers").await.unwrap());
    let after = shared(&fx).await;
    assert_eq!(after.groups.len(), 1);
    assert!(after.groups[0].viewers.is_empty() && after.groups[0].version == after.version);
}

async fn rejected_group_is_not_stored(fx: Fixture) {
    let groups = fx.storage.groups();
    let too_long = "x".repeat(Groups::MAX_NAME_BYTES + 1);
    let rejected = groups.create(fx.host, &too_long, &config(ShownTo::Nobody, &[])).await;
    assert!(matches!(rejected, Err(StorageError::TooLarge { .. })), "{rejected:?}");
    let rejected = groups.create(fx.host, "a\0b", &config(ShownTo::Nobody, &[])).await;
    assert!(matches!(rejected, Err(StorageError::Nul)), "{rejected:?}");
    assert!(groups.list(fx.host).await.unwrap().is_empty());
}

/// Reads a group from another node while its membership changes. A given version must always have the same members.
async fn groups_are_read_consistently(fx: Fixture) {
    const CHANGES: usize = 60;
    let other = fx.open_again(|_| {}).await;
    let group = create_group(&fx, "staff", ShownTo::Members, &[]).await;
    let juliet = fx.account("juliet").await;
    let changing = async {
        for _ in 0..CHANGES {
            fx.storage.groups().add_members(group, &[juliet]).await.unwrap();
            assert!(fx.storage.groups().remove_member(group, juliet).await.unwrap());
        }
    };
    let mut seen = std::collections::HashMap::new();
    let reading = async {
        loop {
            let found = other
                .groups()
                .shared_snapshot(&[].into())
                .await
                .unwrap()
                .groups
                .remove(0);
            let members = seen.entry(found.version).or_insert_with(|| found.members.clone());
            assert_eq!(*members, found.members, "version {}", found.version);
        }
    };
    tokio::select! {
        () = changing => {}
        () = reading => {}
    }
    // The last change is visible too.
    assert_eq!(shared(&fx).await.groups[0].members, [""; 0]);
}
