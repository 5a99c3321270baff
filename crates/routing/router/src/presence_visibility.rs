//! Presence visibility between accounts, derived from rosters and shared groups.

use std::collections::HashSet;

use protocol::Jid;

use crate::{Account, Contact, Context, Profile, SharedGroupIndex};

impl Context {
    /// Returns the JIDs that see this account's presence through a subscription or a shared group, excluding blocked
    /// ones.
    #[must_use]
    pub fn watchers(&self, account: &Account) -> HashSet<Jid> {
        let by_shared_groups = |index: &SharedGroupIndex| self.shared_watchers(index, &account.jid);
        self.audience(
            account,
            account.loaded_profile(),
            Contact::has_subscription_from,
            by_shared_groups,
        )
    }

    /// Returns the JIDs whose presence this account sees through a subscription or a shared group, excluding blocked
    /// ones.
    #[must_use]
    pub fn watched_jids(&self, account: &Account) -> HashSet<Jid> {
        let by_shared_groups = |index: &SharedGroupIndex| self.shared_contacts(index, &account.jid);
        self.audience(
            account,
            account.loaded_profile(),
            Contact::has_subscription_to,
            by_shared_groups,
        )
    }

    fn audience(
        &self,
        account: &Account,
        profile: Option<&Profile>,
        is_included: impl Fn(&Contact) -> bool,
        by_shared_groups: impl Fn(&SharedGroupIndex) -> Vec<Jid>,
    ) -> HashSet<Jid> {
        let Some(profile) = profile else {
            return HashSet::new();
        };
        let contacts = profile.contacts();
        let blocked = profile.blocked();
        let subscribed = contacts.iter().filter(|contact| is_included(contact));
        let mut audience: HashSet<Jid> = subscribed.map(|contact| contact.jid.clone()).collect();
        let sharing = self.sharing();
        if !account.is_anonymous && !sharing.is_empty() {
            audience.extend(by_shared_groups(&sharing));
        }
        audience.retain(|jid| !blocked.matches(jid));
        audience
    }

    /// Like [`Self::watchers`], but based on an earlier `profile` of the account.
    #[must_use]
    pub fn watchers_for_profile(&self, account: &Account, profile: &Profile) -> HashSet<Jid> {
        let by_shared_groups = |index: &SharedGroupIndex| self.shared_watchers(index, &account.jid);
        self.audience(account, Some(profile), Contact::has_subscription_from, by_shared_groups)
    }
}
