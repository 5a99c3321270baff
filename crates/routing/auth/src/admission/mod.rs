//! Admission: the one way to get access.
//!
//! Invariant: only [`Arrival::admit`] creates a [`Grant`], and code that binds or resumes a session, issues or accepts a
//! cookie, builds an API actor or redeems a link requires one.
//!
//! 1. [`Authenticator::arrive`] applies the barriers that need only the address, and charges it before any work.
//! 2. The entry point verifies its credential. Password checks also reserve a guess (`guess_limits`).
//! 3. [`Arrival::admit`] applies the barriers that depend on the account.
//!
//! Neither step queries the database. The local CLI is not an entry point, so it can always undo a lockout.

mod table;

use std::{net::IpAddr, ops::Deref, sync::Arc};

use base::limits::{Bound, Limit, Permit, Unit};
use i18n::{Text, Translatable, text};
use protocol::{
    Jid,
    sasl::{Failure, FailureCondition},
};
use transport::{Network, client_network};

pub use table::{Barrier, EntryPoint};

use crate::{Authenticated, Authenticator, ConnectionInfo, LoginAttempt, LoginSource, Refusal, lockout::is_exempt};

pub(crate) const PENDING_MAX: usize = 128;

pub(crate) const PENDING: Limit = Limit {
    name: "auth_pending_requests",
    subject: "HTTP requests whose credentials are being checked",
    unit: Unit::Count,
    bounds: &[("IP address, at each entry point", Bound::Fixed(PENDING_MAX))],
    excess: "The request is refused, and the console names the address.",
};

/// Proof that the holder of credential `C` has passed every barrier of an entry point. Dereferences to the credential,
/// which identifies the account and its credential version.
#[derive(Debug, Clone)]
pub struct Grant<C> {
    address: IpAddr,
    credential: C,
}

/// A client whose credential may now be verified. Counts against its address until it is admitted or dropped.
#[must_use = "only `admit` gives access"]
pub struct Arrival {
    authenticator: Authenticator,
    entry: EntryPoint,
    address: IpAddr,
    permit: Option<Permit<(EntryPoint, IpAddr)>>,
}

/// Whom a verified credential belongs to. The default is the server itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    account: Option<&'a Jid>,
    host: Option<&'a str>,
    is_locked: bool,
    mechanism: Option<&'static str>,
    software: Option<&'a str>,
}

/// Why a client was not admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The address has exhausted its budget.
    Busy,
    /// The address is blocked after failed logins.
    Blocked,
    /// An allow list excludes the address.
    Network,
    /// The account is locked.
    Locked,
    /// The host is disabled.
    DisabledHost,
    /// A rule or hook refused the login.
    Policy(Refusal),
}

/// Network allow lists. An empty list allows every address.
#[derive(Debug, Clone, Default)]
pub struct AllowedNetworks {
    /// `c2s.allowed`.
    pub users: Vec<Network>,
    /// `console.allowed`. Loopback addresses are always allowed.
    pub administrators: Vec<Network>,
    /// `openfire_api.allowed`.
    pub openfire_api: Vec<Network>,
}

/// Charges the database queries, key derivations and backend requests of `work` to the share of `address`.
pub fn on_behalf_of<F: Future>(address: IpAddr, work: F) -> impl Future<Output = F::Output> {
    base::limits::with_client(client_network(address), work)
}

impl Authenticator {
    /// Starts admission. Call it before looking up the credential, and do that [`on_behalf_of`] the address.
    ///
    /// # Errors
    /// [`Denial::Network`], [`Denial::Blocked`] or [`Denial::Busy`].
    pub fn arrive(&self, entry: EntryPoint, address: IpAddr) -> Result<Arrival, Denial> {
        if !self.is_network_allowed(entry, address) {
            return Err(Denial::Network);
        }
        let (kind, _) = entry.kind_and_name();
        if entry.has(Barrier::Lockout) && !entry.checks_passwords() && self.is_address_blocked(kind, address) {
            return Err(Denial::Blocked);
        }

        let source = LoginSource::new(kind, address);
        let mut permit = None;
        if entry.has(Barrier::AddressBudget) && !is_exempt(source, &self.settings()) {
            let Ok(taken) = self.inner.pending.try_take((entry, client_network(address)), 1) else {
                self.inner.lockout.note_flood(source, self.inner.clock.now());
                return Err(Denial::Busy);
            };
            permit = Some(taken);
        }
        Ok(Arrival {
            authenticator: self.clone(),
            entry,
            address,
            permit,
        })
    }

    /// Admits an XMPP client after a successful SASL exchange.
    ///
    /// # Errors
    /// The SASL failure (RFC 6120 §6.5). It is never `not-authorized`, which makes clients forget their password.
    #[crate::boxed]
    pub async fn admit_stream(
        &self,
        login: Authenticated,
        connection: &ConnectionInfo,
    ) -> Result<Grant<Authenticated>, Failure> {
        let jid = login.jid.clone();
        let subject = if login.is_self_test {
            Subject::host(jid.domain())
        } else {
            Subject {
                mechanism: Some(login.mechanism.as_str()),
                software: connection.software.as_deref(),
                ..Subject::authenticated(&jid)
            }
        };
        Ok(self
            .arrive(EntryPoint::Xmpp, connection.address)?
            .admit(subject, login)
            .await?)
    }

    /// Whether the allow lists of `entry` include `address`. Listeners use it to refuse before asking for a password.
    #[must_use]
    pub fn is_network_allowed(&self, entry: EntryPoint, address: IpAddr) -> bool {
        self.inner.allowed_networks.load().allows(entry, address)
    }

    /// Replaces the network allow lists.
    pub fn set_allowed_networks(&self, networks: AllowedNetworks) {
        self.inner.allowed_networks.store(Arc::new(networks));
    }
}

impl Arrival {
    /// Grants access to `subject`, whose `credential` the caller has verified. A hook can delay this by seconds.
    ///
    /// # Errors
    /// [`Denial::Locked`], [`Denial::DisabledHost`] or [`Denial::Policy`].
    pub async fn admit<C>(self, subject: Subject<'_>, credential: C) -> Result<Grant<C>, Denial> {
        let Self {
            authenticator,
            entry,
            address,
            permit,
        } = self;
        if entry.has(Barrier::AccountLock) && subject.is_locked {
            return Err(Denial::Locked);
        }
        if entry.has(Barrier::DisabledHost) && subject.host.is_some_and(|host| authenticator.inner.is_disabled(host)) {
            return Err(Denial::DisabledHost);
        }

        let is_administration = entry.has(Barrier::AdminNetworks);
        // As with `console.allowed`, a bad rule or a failed hook must not lock out the server's own machine.
        let is_local_administration = is_administration && address.to_canonical().is_loopback();
        if entry.has(Barrier::Rules)
            && !is_local_administration
            && let Some(jid) = subject.account
            && let Some(screening) = authenticator.inner.screening.get()
        {
            let (_, entry_point) = entry.kind_and_name();
            let attempt = LoginAttempt {
                jid,
                address,
                entry_point,
                mechanism: subject.mechanism,
                software: subject.software,
                is_administration,
                calls_hooks: entry.has(Barrier::Hooks),
            };
            screening.screen_login(attempt).await.map_err(Denial::Policy)?;
        }

        drop(permit);
        Ok(Grant { address, credential })
    }
}

impl<'a> Subject<'a> {
    /// An account, by its bare JID.
    #[must_use]
    pub fn account(jid: &'a Jid, is_locked: bool) -> Self {
        Self {
            account: Some(jid),
            is_locked,
            ..Self::host(jid.domain())
        }
    }

    /// The account of an [`Authenticated`]. Its exchange has already refused and reported a lock.
    #[must_use]
    pub fn authenticated(jid: &'a Jid) -> Self {
        Self::account(jid, false)
    }

    /// A host, for a credential without an account.
    #[must_use]
    pub fn host(domain: &'a str) -> Self {
        Self {
            host: Some(domain),
            ..Self::default()
        }
    }

    /// Exempts an owner from [`Barrier::DisabledHost`], so that they can enable their host again.
    #[must_use]
    pub fn owner(mut self, is_owner: bool) -> Self {
        if is_owner {
            self.host = None;
        }
        self
    }
}

impl<C> Grant<C> {
    /// The client's IP address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Converts the credential, for example after its holder has changed the password.
    pub fn map<D>(self, convert: impl FnOnce(C) -> D) -> Grant<D> {
        Grant {
            address: self.address,
            credential: convert(self.credential),
        }
    }
}

impl Grant<Authenticated> {
    /// Removes the SASL additional data, which is sent only once (XEP-0388 §2.6).
    pub fn take_additional_data(&mut self) -> Option<Vec<u8>> {
        self.credential.additional_data.take()
    }
}

impl<C> Deref for Grant<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.credential
    }
}

impl AllowedNetworks {
    /// Whether every list that applies at `entry` includes `address`.
    #[must_use]
    pub fn allows(&self, entry: EntryPoint, address: IpAddr) -> bool {
        let passes = |barrier: Barrier, list: &[Network]| {
            !entry.has(barrier) || list.is_empty() || list.iter().any(|network| network.contains(address))
        };
        passes(Barrier::UserNetworks, &self.users)
            && (passes(Barrier::AdminNetworks, &self.administrators) || address.to_canonical().is_loopback())
            && passes(Barrier::OpenfireNetworks, &self.openfire_api)
    }
}

impl Denial {
    /// Whether the same request may succeed later without an administrator's action.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Busy | Self::Blocked => true,
            Self::Network | Self::Locked | Self::DisabledHost => false,
            Self::Policy(refusal) => refusal.is_temporary,
        }
    }
}

impl Translatable for Denial {
    fn text(&self) -> Text {
        match self {
            Self::Busy | Self::Blocked => text!("too many attempts from your address: try again later"),
            Self::Network => text!("access from your network is not allowed"),
            Self::Locked => text!("the account is locked"),
            Self::DisabledHost => text!("this domain is disabled"),
            Self::Policy(refusal) => Text::untranslated(&refusal.text),
        }
    }
}

i18n::impl_display!(Denial);

impl From<Denial> for Failure {
    fn from(denial: Denial) -> Self {
        let condition = if denial.is_temporary() {
            FailureCondition::TemporaryAuthFailure
        } else {
            FailureCondition::AccountDisabled
        };
        Self::new(condition, denial.to_string())
    }
}
