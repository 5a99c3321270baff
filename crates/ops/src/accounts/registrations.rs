//! Origins of accounts, and accounts that people have registered themselves: where they came from, and their approval.

use std::net::IpAddr;

use storage::{AccountId, AccountSource, Lock, Registration, RegistrationFilter};
use text::text;
use transport::Network;

use super::{Accounts, Found, account_address};
use crate::{Actor, OpsError, PAGE_MAX, Role, audit::AuditAction, cut_page};

/// Days after which an account that nobody has approved is deleted.
pub const APPROVAL_DAYS: u32 = 14;

const DAY_MICROS: i64 = 86_400_000_000;

/// The origin of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginInfo {
    /// The way in which it was created.
    pub source: AccountSource,
    /// Person or program that made its invitation.
    pub invited_by: Option<String>,
    /// IP address from which it was registered, as long as that is kept.
    pub address: Option<IpAddr>,
    /// End of its lower limits, in microseconds since 1970. `None` if it is not young.
    pub young_until: Option<i64>,
}

/// An account that its user has registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrationInfo {
    /// Bare JID.
    pub jid: String,
    /// Time of the registration, in microseconds since 1970.
    pub registered_at: i64,
    /// Whether it waits for approval.
    pub is_waiting: bool,
    /// Its origin.
    pub origin: OriginInfo,
}

/// Page of a list of registrations.
#[derive(Debug, Clone, Copy, Default)]
pub struct RegistrationPage<'a> {
    /// Host. Empty: all that the actor may see.
    pub host: &'a str,
    /// IP address or network (CIDR) from which they came. Empty: all.
    pub network: &'a str,
    /// Only accounts that wait for approval.
    pub is_waiting: bool,
    /// Cursor that [`Accounts::registrations`] returned. `None`: first page.
    pub before: Option<i64>,
    /// Page size, below [`PAGE_MAX`].
    pub limit: u32,
}

impl Accounts {
    /// The origin of an account. `None` if an earlier version has created it.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn origin(&self, actor: &Actor, address: &str) -> Result<Option<OriginInfo>, OpsError> {
        let (id, accounts) = (self.found(actor, address).await?.account.id, self.storage.accounts());
        let address = accounts.registration(id).await?.map(|it| it.address);
        let origin = accounts.origin(id).await?;
        Ok(origin.map(|origin| self.origin_info(origin, address)))
    }

    /// Lists the registrations whose IP addresses are still kept, the newest first. Also returns the cursor for the next
    /// page, if there is one.
    ///
    /// # Errors
    /// If there is no such host, the network is not valid, or the actor lacks permission.
    pub async fn registrations(
        &self,
        actor: &Actor,
        page: RegistrationPage<'_>,
    ) -> Result<(Vec<RegistrationInfo>, Option<i64>), OpsError> {
        let host = match (page.host, actor.role()) {
            ("", Role::Host(own)) => Some(self.host(actor, own).await?),
            ("", _) => actor.require_server().map(|()| None)?,
            (host, _) => Some(self.host(actor, host).await?),
        };
        let addresses = match page.network.trim() {
            "" => None,
            text => Some(parse_network(text)?.addresses()),
        };
        let filter = RegistrationFilter {
            host,
            addresses,
            is_waiting: page.is_waiting,
            before: page.before.map(AccountId::new),
        };
        let limit = page.limit.clamp(1, PAGE_MAX - 1);
        let mut rows = self.storage.accounts().registrations(&filter, limit + 1).await?;
        let next = cut_page(&mut rows, limit).map(|row| row.account.get());
        Ok((rows.into_iter().map(|row| self.registration_info(row)).collect(), next))
    }

    /// Approves an account that waits. Its days as a young account begin now.
    ///
    /// # Errors
    /// If there is no such account, it does not wait, or the actor lacks permission.
    #[crate::boxed]
    pub async fn approve(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        let change = |found: Found| async move {
            let is_approved = self.end_waiting(found.account.id).await?;
            is_approved.then_some(()).ok_or_else(|| not_waiting(&found))
        };
        let action = AuditAction::new("account.approve", address);
        self.change(actor, action, change).await
    }

    /// Lets an account log in, and begins its young days. Returns `false` if it does not wait for approval.
    pub(super) async fn end_waiting(&self, account: AccountId) -> Result<bool, OpsError> {
        let now = self.storage.now_micros();
        let young_until = self.authenticator.settings().registration.young_until(now);
        Ok(self.storage.accounts().approve(account, young_until).await?)
    }

    /// Deletes an account that waits for approval. Its name is free again.
    ///
    /// # Errors
    /// Same as [`Accounts::approve`].
    #[crate::boxed]
    pub async fn reject(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        let change = |found: Found| async move {
            if !found.account.lock.as_ref().is_some_and(Lock::is_until_approval) || found.account.last_login.is_some() {
                return Err(not_waiting(&found));
            }
            self.remove(found).await.map(|_| ())
        };
        let action = AuditAction::new("account.reject", address);
        self.change(actor, action, change).await
    }

    /// Ends the lower limits of a young account.
    ///
    /// # Errors
    /// If there is no such account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn lift_limits(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        let change =
            |found: Found| async move { Ok(self.storage.accounts().end_young_limits(found.account.id).await?) };
        let action = AuditAction::new("account.lift-limits", address);
        self.change(actor, action, change).await
    }

    /// Returns the accounts that have begun to wait for approval. They are new only once, on whatever server this is
    /// called.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn take_newly_waiting(&self) -> Result<Vec<RegistrationInfo>, OpsError> {
        let rows = self.storage.accounts().take_newly_waiting().await?;
        Ok(rows.into_iter().map(|row| self.registration_info(row)).collect())
    }

    /// Rejects the accounts that have waited for [`APPROVAL_DAYS`]. Forgets the IP addresses of registrations, the names of
    /// deleted accounts and the counts of young ones when their time is over. This is a job of the server; the audit log
    /// names `actor` for the rejections.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn expire_registrations(&self, actor: &Actor) -> Result<(), OpsError> {
        let (accounts, now) = (self.storage.accounts(), self.storage.now_micros());
        let days_ago = |days| now - i64::from(days) * DAY_MICROS;
        let rules = self.authenticator.settings().registration.clone();
        accounts.forget_registrations(days_ago(rules.address_days)).await?;
        accounts.forget_deleted(days_ago(rules.reserved_days)).await?;
        accounts.forget_young_uses().await?;
        for waiting in accounts.waiting_since(days_ago(APPROVAL_DAYS)).await? {
            match self.reject(actor, &waiting.jid).await {
                Err(error) if error.is_unavailable() => return Err(error),
                // An administrator has decided in the meantime.
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Lists a page of the deleted accounts of a host whose names are reserved, each with the time of its deletion in
    /// microseconds since 1970. `after` is the last name of the previous page. Also returns the start of the next page.
    ///
    /// # Errors
    /// If there is no such host, or the actor lacks permission.
    #[crate::boxed]
    pub async fn deleted(
        &self,
        actor: &Actor,
        domain: &str,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<(String, i64)>, Option<String>), OpsError> {
        let (host, limit) = (self.host(actor, domain).await?, limit.clamp(1, PAGE_MAX));
        let now = self.storage.now_micros();
        let since = self.authenticator.settings().registration.reserved_since(now);
        let mut names = self.storage.accounts().deleted(host, since, after, limit + 1).await?;
        let next = cut_page(&mut names, limit).map(|(name, _)| name.clone());
        let accounts = names.into_iter().map(|(name, at)| (format!("{name}@{domain}"), at));
        Ok((accounts.collect(), next))
    }

    /// Lets everybody register the name of a deleted account again.
    ///
    /// # Errors
    /// If the name is not reserved, or the actor lacks permission.
    #[crate::boxed]
    pub async fn release(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        let work = async {
            let (jid, local) = account_address(address)?;
            actor.require_change(jid.domain())?;
            let host = self.host(actor, jid.domain()).await?;
            if !self.storage.accounts().release_name(host, &local).await? {
                return Err(OpsError::NoAccount(jid));
            }
            tracing::info!(%actor, account = %jid, "the name of a deleted account was released");
            Ok(())
        };
        let action = AuditAction::new("account.release", address);
        self.audit.record(actor, action, work).await
    }

    fn registration_info(&self, row: Registration) -> RegistrationInfo {
        RegistrationInfo {
            jid: row.jid,
            registered_at: row.registered_at,
            is_waiting: row.is_waiting,
            origin: self.origin_info(row.origin, Some(row.address)),
        }
    }

    fn origin_info(&self, origin: storage::AccountOrigin, address: Option<IpAddr>) -> OriginInfo {
        OriginInfo {
            source: origin.source,
            invited_by: origin.invited_by,
            address,
            young_until: origin.young_until.filter(|until| *until > self.storage.now_micros()),
        }
    }
}

/// An address with a prefix means its network, whatever the bits after the prefix are.
fn parse_network(text: &str) -> Result<Network, OpsError> {
    match text.parse() {
        Ok(network) | Err(transport::NetworkError::HostBits(_, network)) => Ok(network),
        Err(_) => Err(OpsError::Field(text!(
            "write an IP address, or a network such as 192.0.2.0/24"
        ))),
    }
}

fn not_waiting(found: &Found) -> OpsError {
    OpsError::Refused(text!("{account} does not wait for approval", account = &found.jid))
}
