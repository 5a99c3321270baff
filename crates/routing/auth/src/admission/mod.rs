//! Admission control: the access checks that apply in addition to verifying a client's credential.
//!
//! An *entry point* is any way to gain access, such as an XMPP login, an admin console cookie or an API token. A
//! *barrier* is a check that can deny access despite a valid credential, such as a network allowlist or an account
//! lock. The `table` module defines which barriers apply to which entry points. Admission takes three steps:
//!
//! 1. [`Authenticator::begin_admission`] applies the barriers that depend only on the IP address. It also counts the request
//!    against that IP address's limit on pending requests, before any expensive work is done.
//! 2. The entry point verifies the credential. Password checks are subject to brute-force limits (see `guess_limits`).
//! 3. [`PendingAdmission::admit`] applies the barriers that depend on the account, and returns a [`Grant`].
//!
//! Invariant: only step 3 creates a `Grant`, and all code that gives access requires one, so an entry point cannot skip
//! the checks. This covers binding or resuming a session, issuing or accepting a cookie, authorizing an API caller and
//! redeeming a link.
//!
//! Admission itself never queries the database. The local CLI is not an entry point, so it can always undo a lockout.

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

use crate::{
    AuthenticatedClient, Authenticator, ConnectionInfo, LoginAttempt, LoginSource, PolicyRejection, lockout::is_exempt,
};

pub(crate) const MAX_PENDING_REQUESTS: usize = 128;

pub(crate) const PENDING_REQUESTS: Limit = Limit {
    name: "auth_pending_requests",
    subject: "HTTP requests whose credentials are being checked",
    unit: Unit::Count,
    bounds: &[("IP address, per entry point", Bound::Fixed(MAX_PENDING_REQUESTS))],
    when_exceeded: "The request is rejected, and the IP address is reported in the admin console.",
};

/// Proof that the holder of credential `C` has passed every barrier of an entry point. Dereferences to the credential,
/// which identifies the account and its credential version.
#[derive(Debug, Clone)]
pub struct Grant<C> {
    address: IpAddr,
    credential: C,
}

/// A client that has passed the IP address checks and is awaiting credential verification. It counts against its IP
/// address's limit on pending requests until it is admitted or dropped.
#[must_use = "only `admit` grants access"]
pub struct PendingAdmission {
    authenticator: Authenticator,
    entry: EntryPoint,
    address: IpAddr,
    permit: Option<Permit<(EntryPoint, IpAddr)>>,
}

/// The principal that a verified credential belongs to. Defaults to the server itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Subject<'a> {
    account: Option<&'a Jid>,
    host: Option<&'a str>,
    is_locked: bool,
    mechanism: Option<&'static str>,
    software: Option<&'a str>,
}

/// The reason a client was denied admission.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The IP address has too many pending requests.
    Busy,
    /// The IP address is blocked after failed logins.
    Blocked,
    /// The IP address is not on an applicable allowlist.
    Network,
    /// The account is locked.
    Locked,
    /// The host is disabled.
    DisabledHost,
    /// A login rule or an external policy hook rejected the login.
    Policy(PolicyRejection),
}

/// Network allowlists. An empty list allows every IP address.
#[derive(Debug, Clone, Default)]
pub struct AllowedNetworks {
    /// Networks that users may connect from (`c2s.allowed`).
    pub users: Vec<Network>,
    /// Networks that administrators may connect from (`console.allowed`). Loopback is always allowed.
    pub administrators: Vec<Network>,
    /// Networks that may call the Openfire API (`openfire_api.allowed`).
    pub openfire_api: Vec<Network>,
}

/// Runs `work`, charging its database queries, key derivations and backend requests to the quota for `address`.
pub fn charge_to_ip<F: Future>(address: IpAddr, work: F) -> impl Future<Output = F::Output> {
    base::limits::with_client(client_network(address), work)
}

impl Authenticator {
    /// Starts admission. Call this before looking up the credential, and wrap that lookup in [`charge_to_ip`].
    ///
    /// # Errors
    /// Returns [`Denial::Network`], [`Denial::Blocked`] or [`Denial::Busy`].
    pub fn begin_admission(&self, entry: EntryPoint, address: IpAddr) -> Result<PendingAdmission, Denial> {
        if !self.is_network_allowed(entry, address) {
            return Err(Denial::Network);
        }
        let (kind, _) = entry.kind_and_name();
        if entry.has_barrier(Barrier::Lockout) && !entry.checks_passwords() && self.is_address_blocked(kind, address) {
            return Err(Denial::Blocked);
        }

        let source = LoginSource::new(kind, address);
        let mut permit = None;
        if entry.has_barrier(Barrier::AddressBudget) && !is_exempt(source, &self.settings()) {
            let Ok(acquired) = self
                .inner
                .pending_admissions
                .try_acquire((entry, client_network(address)), 1)
            else {
                self.inner.lockout.record_flood(source, self.inner.clock.now());
                return Err(Denial::Busy);
            };
            permit = Some(acquired);
        }
        Ok(PendingAdmission {
            authenticator: self.clone(),
            entry,
            address,
            permit,
        })
    }

    /// Admits an XMPP client after a successful SASL exchange.
    ///
    /// # Errors
    /// Returns the SASL failure to send (RFC 6120 §6.5). This is never `not-authorized`, which would make clients
    /// discard their saved password.
    #[crate::boxed]
    pub async fn admit_stream(
        &self,
        login: AuthenticatedClient,
        connection: &ConnectionInfo,
    ) -> Result<Grant<AuthenticatedClient>, Failure> {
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
        let admitted = match self.begin_admission(EntryPoint::Xmpp, connection.address) {
            Ok(pending) => pending.admit(subject, login).await,
            Err(denial) => Err(denial),
        };
        Ok(admitted.inspect_err(|denial| connection.notes.fail_admission(denial))?)
    }

    /// Returns whether the allowlists for `entry` include `address`, so that listeners can reject a client before
    /// prompting for a password.
    #[must_use]
    pub fn is_network_allowed(&self, entry: EntryPoint, address: IpAddr) -> bool {
        self.inner.allowed_networks.load().allows(entry, address)
    }

    /// Replaces the network allowlists.
    pub fn set_allowed_networks(&self, networks: AllowedNetworks) {
        self.inner.allowed_networks.store(Arc::new(networks));
    }
}

impl PendingAdmission {
    /// Grants access to `subject`, whose `credential` the caller has verified. This can take seconds if an external
    /// policy hook has to be consulted.
    pub async fn admit<C>(self, subject: Subject<'_>, credential: C) -> Result<Grant<C>, Denial> {
        let Self {
            authenticator,
            entry,
            address,
            permit,
        } = self;
        if entry.has_barrier(Barrier::AccountLock) && subject.is_locked {
            return Err(Denial::Locked);
        }
        if entry.has_barrier(Barrier::DisabledHost)
            && subject.host.is_some_and(|host| authenticator.inner.is_disabled(host))
        {
            return Err(Denial::DisabledHost);
        }

        let is_admin_login = entry.has_barrier(Barrier::AdminNetworks);
        // Administrators on localhost bypass login rules and hooks, just as they bypass `console.allowed`, so that a
        // bad rule or failing hook cannot lock them out.
        let is_local_administration = is_admin_login && address.to_canonical().is_loopback();
        if entry.has_barrier(Barrier::Rules)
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
                is_admin_login,
                calls_hooks: entry.has_barrier(Barrier::Hooks),
            };
            screening.screen_login(attempt).await.map_err(Denial::Policy)?;
        }

        drop(permit);
        Ok(Grant { address, credential })
    }
}

impl<'a> Subject<'a> {
    /// Creates a subject for the account with the bare JID `jid`.
    #[must_use]
    pub fn account(jid: &'a Jid, is_locked: bool) -> Self {
        Self {
            account: Some(jid),
            is_locked,
            ..Self::host(jid.domain())
        }
    }

    /// Creates a subject for an [`AuthenticatedClient`] login. The exchange has already rejected and reported locked
    /// accounts.
    #[must_use]
    pub fn authenticated(jid: &'a Jid) -> Self {
        Self::account(jid, false)
    }

    /// Creates a subject for a credential that belongs to a host rather than an account.
    #[must_use]
    pub fn host(domain: &'a str) -> Self {
        Self {
            host: Some(domain),
            ..Self::default()
        }
    }

    /// Exempts the subject from [`Barrier::DisabledHost`] if it is an administrator with the owner role, who must be
    /// able to log in to re-enable the host.
    #[must_use]
    pub fn exempt_if_owner(mut self, is_owner: bool) -> Self {
        if is_owner {
            self.host = None;
        }
        self
    }
}

impl<C> Grant<C> {
    /// Returns the client's IP address.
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

impl Grant<AuthenticatedClient> {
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
    /// Returns whether every allowlist that applies to `entry` includes `address`.
    #[must_use]
    pub fn allows(&self, entry: EntryPoint, address: IpAddr) -> bool {
        let passes = |barrier: Barrier, list: &[Network]| {
            !entry.has_barrier(barrier) || list.is_empty() || list.iter().any(|network| network.contains(address))
        };
        passes(Barrier::UserNetworks, &self.users)
            && (passes(Barrier::AdminNetworks, &self.administrators) || address.to_canonical().is_loopback())
            && passes(Barrier::OpenfireNetworks, &self.openfire_api)
    }
}

impl Denial {
    /// Returns whether a retry may succeed without administrator intervention.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Busy | Self::Blocked => true,
            Self::Network | Self::Locked | Self::DisabledHost => false,
            Self::Policy(rejection) => rejection.is_temporary,
        }
    }
}

impl Translatable for Denial {
    fn text(&self) -> Text {
        match self {
            Self::Busy | Self::Blocked => text!("too many attempts from your IP address; try again later"),
            Self::Network => text!("access from your network is not allowed"),
            Self::Locked => text!("the account is locked"),
            Self::DisabledHost => text!("this domain is disabled"),
            Self::Policy(rejection) => Text::untranslated(&rejection.text),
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
