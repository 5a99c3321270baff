//! Shared roster groups for tests, created as an administrator would.

use std::sync::Arc;

use protocol::Jid;
use router::Router;
use storage::{AccountId, Group, GroupConfig, HostId, ShownTo};

/// A handle to a shared roster group on one virtual host.
pub struct TestGroup<'a> {
    router: &'a Arc<Router>,
    host: HostId,
    name: String,
}

impl<'a> TestGroup<'a> {
    /// Creates a group that uses `name` as its display name in rosters.
    ///
    /// # Panics
    /// If the host is unknown, the group already exists or the query fails.
    pub async fn create(
        router: &'a Arc<Router>,
        domain: &str,
        name: &str,
        shown_to: ShownTo,
        viewers: &[&str],
    ) -> Self {
        let host = router.hosts().id(domain).expect("unknown host");
        let this = Self {
            router,
            host,
            name: name.to_owned(),
        };
        let config = config(name, shown_to, viewers);
        let created = router.storage().groups().create(host, name, &config);
        assert!(
            created.await.expect("database query failed"),
            "group {name} already exists"
        );
        this
    }

    /// Changes the group's visibility.
    ///
    /// # Panics
    /// If the update fails.
    pub async fn show_to(&self, shown_to: ShownTo, viewers: &[&str]) {
        let groups = self.router.storage().groups();
        let config = config(&self.name, shown_to, viewers);
        let changed = groups.update(self.host, &self.name, &config);
        assert!(changed.await.expect("database query failed"));
    }

    /// Adds existing accounts to the group.
    ///
    /// # Panics
    /// If any of the accounts cannot be added.
    pub async fn add(&self, members: &[&Jid]) {
        let mut accounts = Vec::new();
        for member in members {
            accounts.push(self.account(member).await);
        }
        let added = self
            .router
            .storage()
            .groups()
            .add_members(self.group().await.id, &accounts);
        assert_eq!(added.await.expect("database query failed"), members.len());
    }

    /// Removes a member from the group.
    ///
    /// # Panics
    /// If the account is not a member.
    pub async fn remove(&self, member: &Jid) {
        let account = self.account(member).await;
        let removed = self
            .router
            .storage()
            .groups()
            .remove_member(self.group().await.id, account);
        assert!(removed.await.expect("database query failed"));
    }

    /// Deletes the group.
    ///
    /// # Panics
    /// If the group cannot be deleted.
    pub async fn delete(self) {
        let deleted = self.router.storage().groups().delete(self.host, &self.name);
        assert!(deleted.await.expect("database query failed"));
    }

    async fn group(&self) -> Group {
        let group = self.router.storage().groups().get(self.host, &self.name).await;
        group.expect("database query failed").expect("group not found")
    }

    async fn account(&self, jid: &Jid) -> AccountId {
        let account = self.router.accounts().find(jid).await.expect("database query failed");
        account.expect("member account not found").id
    }
}

fn config(name: &str, shown_to: ShownTo, viewers: &[&str]) -> GroupConfig {
    GroupConfig {
        display_name: name.to_owned(),
        description: String::new(),
        shown_to,
        viewers: viewers.iter().map(|viewer| (*viewer).to_owned()).collect(),
    }
}
