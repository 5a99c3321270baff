//! Lets an owner explicitly link accounts to new backend identities.

use std::time::Duration;

use i18n::text;
use protocol::Jid;

use crate::{
    Answer, SourceError, Sources,
    accounts::{ATTEMPTS, Remembered, changed_meanwhile, known_name},
    identity::Approval,
    registry::{Existing, Order},
    source::Source,
};

/// Lifetime of an unused approval.
const APPROVAL_LIFETIME: Duration = storage::days(7);
/// Accounts read per query.
const PAGE_SIZE: u32 = 500;

impl Sources {
    /// Links an account, including its data and role, to the user with the same name in the given backend.
    ///
    /// `name` is that user's exact name, if it is spelled differently. Backends that support lookups are linked
    /// immediately, and issuers at the user's next login within 7 days.
    ///
    /// # Errors
    /// Fails if the backend, account or user does not exist, or an earlier backend manages the account.
    #[crate::boxed]
    pub async fn relink(&self, source: &str, jid: &Jid, name: Option<&str>) -> Result<(), SourceError> {
        for _ in 0..ATTEMPTS {
            if self.try_relink(source, jid, name).await? {
                return Ok(());
            }
        }
        Err(changed_meanwhile())
    }

    /// Returns false if a concurrent login or sync changed the account, in which case all checks must be repeated.
    async fn try_relink(&self, source: &str, jid: &Jid, name: Option<&str>) -> Result<bool, SourceError> {
        let order = self.order(jid.domain());
        let source = backend(&order, source)?;
        if let Some(name) = name
            && source.address_of(name)? != *jid
        {
            return Err(text!("the name {name} does not map to the JID {jid}").into());
        }
        let account = self.account(jid).await?.map(Existing::from);
        let account = account.ok_or_else(|| text!("account {account} not found", account = jid.to_string()))?;
        if !order.is_shared_with(source, &account) {
            self.require_claim(&order, source, jid, Some(&account)).await?;
        }

        let approved = self.approved(source, &account, name);
        if !source.checks_passwords {
            return self.try_store(&account, &approved).await;
        }

        let wanted = match name {
            Some(name) => name.to_owned(),
            None => known_name(account.belongs_to(source).then_some(&account)),
        };
        let Answer::Accepted(person) = source.find(jid, &wanted, None).await? else {
            return Err(text!("user not found in the backend").into());
        };
        self.require_identity(source, jid, Some(&approved), &person).await?;
        if !self.try_store(&account, &approved).await? {
            return Ok(false);
        }
        self.admit(source, jid, Some(approved), &person).await?;
        Ok(true)
    }

    /// Allows each account linked to a rebuilt backend to accept one new ID under its current name within 7 days.
    ///
    /// Returns the number of affected accounts. Departed users are skipped unless `includes_leavers` is set.
    ///
    /// # Errors
    /// Fails if the backend does not exist, or on a database error. The call is safe to retry.
    #[crate::boxed]
    pub async fn relink_all(&self, host: &str, source: &str, includes_leavers: bool) -> Result<u64, SourceError> {
        let order = self.order(host);
        let source = backend(&order, source)?;
        let host = self.host_id(host).await?;
        let accounts = self.storage.accounts();

        let mut after = String::new();
        let mut count = 0;
        loop {
            let page = accounts.for_comparison(host, &after, PAGE_SIZE).await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.account.localpart);
            for stored in page {
                let account = Existing::from(stored.account);
                let is_linked = account.belongs_to(source)
                    || (order.is_shared_with(source, &account)
                        && Remembered::of(&account.link).identities.get(source).is_some());
                if is_linked && (includes_leavers || account.link.left_at.is_none()) {
                    self.store(&account, &self.approved(source, &account, None)).await?;
                    count += 1;
                }
            }
        }
        accounts.request_comparison(host, source.name()).await?;
        Ok(count)
    }

    fn approved(&self, source: &Source, account: &Existing, name: Option<&str>) -> Existing {
        let approval = Approval {
            name: name.map(str::to_owned),
            expires_at: storage::later(self.storage.now(), APPROVAL_LIFETIME),
        };
        account.with_identities(|identities| identities.approve(source, approval))
    }
}

fn backend<'a>(order: &'a Order, name: &str) -> Result<&'a Source, SourceError> {
    let source = order.named(name).filter(|found| !found.config.is_local());
    source.ok_or_else(|| text!("this host has no authentication backend named {name}").into())
}
