//! Accounts that people create themselves, in a client (XEP-0077) or on the page of an invitation.
//!
//! | registration | limited by address | approval, if it is on | young at first |
//! |---|---|---|---|
//! | with an administrator's invitation | no | no | no |
//! | from a trusted network | no | yes | no |
//! | any other, also with a user's invitation | yes | yes | yes |

use jiff::Timestamp;
use std::net::IpAddr;

use base::{
    limits::{Bound, Limit, Unit},
    settings::Properties,
};
use i18n::{Text, Translatable, text};
use protocol::Jid;
use storage::{
    AccountId, Accounts, Creation, Credentials, HostId, Invitation, Lock, NewAccount, NewRegistration, OriginKind,
    RegistrationLimit, RegistrationQuota, Role, StorageError, within_login_timeout,
};

use crate::{
    Authenticator, PasswordError, Refusal,
    admission::{Denial, EntryPoint, Grant, Subject, on_behalf_of},
};

pub(crate) const REGISTRATIONS: Limit = Limit {
    name: "registration_accounts",
    subject: "Registrations in one hour, without an administrator's invitation",
    unit: Unit::Count,
    bounds: &[
        ("cluster", Bound::Property("registration.max_per_hour")),
        ("IP network", Bound::Property("registration.max_per_network")),
        ("IP address", Bound::Property("registration.max_per_ip")),
    ],
    excess: "The registration is refused. Open registration gets three quarters of the total.",
};

pub(crate) const WAITING: Limit = Limit {
    name: "registration_waiting",
    subject: "Accounts that wait for approval",
    unit: Unit::Count,
    bounds: &[
        ("cluster", Bound::Fixed(Accounts::WAITING_MAX as usize)),
        ("IP network", Bound::Fixed(Accounts::WAITING_PER_NETWORK as usize)),
    ],
    excess: "The registration is refused. Open registration gets three quarters of the total.",
};

/// Rules for accounts that people create themselves.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct RegistrationSettings {
    /// Registrations in one hour.
    #[property(
        "registration.max_per_ip", "Registrations per hour from one address", part = per_address, range = 1..=1_000_000,
        description = "Counted per IPv4 address or IPv6 /64. Registrations with an administrator's invitation do not \
             count."
    )]
    #[property(
        "registration.max_per_network", "Registrations per hour from one network", part = per_network, range = 1..=1_000_000,
        description = "Registrations are counted per IPv4 /24 or IPv6 /48."
    )]
    #[property(
        "registration.max_per_hour", "Total registrations per hour", part = per_server, range = 1..=1_000_000,
        description = "Counted across all hosts and all servers in a cluster. The last quarter of this limit is \
             reserved for people invited by users."
    )]
    // A family behind one router, and a few of them at one provider.
    #[default(RegistrationQuota { per_address: 3, per_network: 10, per_server: 100 })]
    pub quota: RegistrationQuota,
    /// An administrator must approve each registered account. Accounts created with an administrator's invitation need
    /// no approval.
    #[property("registration.approval", "New accounts wait for approval")]
    #[effects(none)]
    pub needs_approval: bool,
    /// For this many days, a newly registered account has lower limits on recipients, rooms and uploads. Changes apply
    /// to future registrations.
    #[property("registration.new_account_days", "New accounts count as young for", range = 0..=365)]
    #[default(3)]
    pub young_days: u32,
    /// Applies to each young account, and to all guests from one IP address together. Contacts do not count as new
    /// recipients. Changes apply at the next login.
    #[property("registration.new_account_max_recipients", "New recipients per hour for young accounts", range = 1..=100_000)]
    #[default(30)]
    pub young_recipients: u32,
    /// After this many days, the IP address an account was registered from is deleted.
    #[property("registration.ip_retention_days", "Keep registration IP addresses for", range = 1..=3650)]
    #[default(30)]
    pub address_days: u32,
    /// For this many days, nobody can register the name of a deleted account or a lookalike. Administrators can still
    /// create such accounts.
    #[property("registration.reserved_days", "Reserve names of deleted accounts for", range = 0..=36_500)]
    // Rights in rooms of other servers do not expire.
    #[default(3_650)]
    pub reserved_days: u32,
}

/// Somebody who asks for an account.
#[derive(Clone, Copy)]
pub struct Applicant<'a> {
    /// The host.
    pub host: HostId,
    /// Bare JID of the new account.
    pub jid: &'a Jid,
    /// Its password.
    pub password: &'a str,
    /// IP address of the client.
    pub address: IpAddr,
    /// A valid invitation for an account, with the hash of its token.
    pub invitation: Option<(&'a [u8; 32], &'a Invitation)>,
}

/// A registration that has passed its checks, and has its keys. Nothing is stored yet.
pub struct PreparedRegistration<'a> {
    authenticator: Authenticator,
    applicant: Applicant<'a>,
    source: OriginKind,
    registration: NewRegistration<'a>,
    lock: Option<Lock>,
    credentials: Credentials,
}

/// A new account.
#[derive(Debug, Clone, Copy)]
pub struct Registered {
    /// Its id.
    pub account: AccountId,
    /// Whether it waits for approval.
    pub is_waiting: bool,
}

/// Reason why a registration was refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RegistrationError {
    /// The name is taken or reserved.
    Taken,
    /// The name looks like that of an account (UTS #39). The text does not reveal which.
    LooksLike,
    /// The invitation is used up or revoked, or is for another name.
    NotInvited,
    /// There are too many registrations.
    TooMany(RegistrationLimit),
    /// A source of accounts does not answer, and may have the name.
    NoSource,
    /// A rule or a hook does not allow it.
    Refused(Refusal),
    /// The password cannot be used.
    Password(#[from] PasswordError),
    /// The database failed.
    Storage(#[from] StorageError),
}

impl Authenticator {
    /// Admits a client that registers in-band (XEP-0077, XEP-0445).
    ///
    /// # Errors
    /// If its address is blocked or not allowed, or the host is disabled.
    pub async fn admit_applicant<'a>(&self, applicant: Applicant<'a>) -> Result<Grant<Applicant<'a>>, Denial> {
        let arrival = self.arrive(EntryPoint::XmppRegistration, applicant.address)?;
        arrival.admit(Subject::host(applicant.jid.domain()), applicant).await
    }

    /// Checks a registration, and only then derives its keys, which takes thousands of times longer. It stores nothing,
    /// so it can be cancelled.
    ///
    /// # Errors
    /// If the registration is refused.
    pub async fn prepare_registration<'a>(
        &self,
        grant: Grant<Applicant<'a>>,
    ) -> Result<PreparedRegistration<'a>, RegistrationError> {
        let applicant = *grant;
        let (settings, now) = (self.settings(), self.inner.clock.now());
        let rules = &settings.registration;
        let source = within_login_timeout(on_behalf_of(applicant.address, self.origin_of(applicant))).await?;
        let is_unknown = source != OriginKind::Invitation;
        let is_limited = is_unknown && !settings.is_trusted(applicant.address);
        let mut prepared = PreparedRegistration {
            authenticator: self.clone(),
            applicant,
            source,
            registration: NewRegistration {
                address: applicant.address,
                invited_by: applicant.invitation.map(|(_, invitation)| invitation.made_by.as_str()),
                young_until: is_limited.then(|| rules.young_until(now)),
                quota: is_limited.then_some(rules.quota),
                reserved_since: rules.reserved_since(now),
            },
            lock: (is_unknown && rules.needs_approval).then(Lock::until_approval),
            credentials: Credentials::default(),
        };
        on_behalf_of(applicant.address, Box::pin(prepared.check())).await?;
        self.check_new_password(applicant.name(), applicant.password, false)?;
        if let Some(screening) = self.inner.screening.get() {
            let screened = screening.screen_registration(applicant.jid, applicant.address).await;
            screened.map_err(RegistrationError::Refused)?;
        }
        prepared.credentials = on_behalf_of(applicant.address, self.make_credentials(applicant.password)).await?;
        Ok(prepared)
    }

    /// An invitation that an account has made in its own name is a user's, unless the account administers the host.
    async fn origin_of(&self, applicant: Applicant<'_>) -> Result<OriginKind, StorageError> {
        let Some((_, invitation)) = applicant.invitation else {
            return Ok(OriginKind::OpenRegistration);
        };
        let Some((inviter, _)) = invitation
            .account
            .as_ref()
            .filter(|(_, jid)| *jid == invitation.made_by)
        else {
            return Ok(OriginKind::Invitation);
        };
        Ok(match self.inner.storage.administrators().role(*inviter).await? {
            Some(Role::Owner) => OriginKind::Invitation,
            Some(Role::Host(host)) if host == applicant.host => OriginKind::Invitation,
            _ => OriginKind::UserInvitation,
        })
    }
}

impl PreparedRegistration<'_> {
    /// Creates the account. Others may have registered since the checks, so the database repeats them.
    ///
    /// # Errors
    /// If the registration is refused.
    pub async fn complete(self) -> Result<Registered, RegistrationError> {
        let accounts = self.authenticator.inner.storage.accounts();
        let account = match Box::pin(accounts.add(&self.new_account())).await? {
            Creation::Made(account) => account,
            refusal => return Err(self.refuse(&refusal)),
        };
        let is_waiting = self.lock.is_some();
        base::metrics::REGISTRATIONS.increment();
        tracing::info!(
            target: "registration", account = %self.applicant.jid, address = %self.applicant.address,
            source = self.source.word(), invited_by = self.registration.invited_by, is_waiting,
            "an account was registered"
        );
        Ok(Registered { account, is_waiting })
    }

    /// The quota comes first: a client that is over it does not learn whether a name is taken.
    async fn check(&self) -> Result<(), RegistrationError> {
        let Self {
            authenticator,
            applicant,
            ..
        } = self;
        let (accounts, name) = (authenticator.inner.storage.accounts(), applicant.name());
        if let Some(refusal) = within_login_timeout(accounts.refusal_of_registration(&self.new_account())).await? {
            return Err(self.refuse(&refusal));
        }
        // An invitation for one name comes from an administrator.
        let is_named = applicant.invitation.is_some_and(|(_, it)| it.localpart.is_some());
        if (!is_named && authenticator.is_reserved_name(name))
            || within_login_timeout(accounts.find(applicant.host, name))
                .await?
                .is_some()
        {
            return Err(self.refuse(&Creation::Taken));
        }
        match authenticator.is_in_source(applicant.jid).await {
            Some(false) => Ok(()),
            Some(true) => Err(self.refuse(&Creation::Taken)),
            None => Err(RegistrationError::NoSource),
        }
    }

    fn new_account(&self) -> NewAccount<'_> {
        NewAccount {
            lock: self.lock.as_ref(),
            lookalikes: self.authenticator.settings().lookalikes(),
            invitation: self.applicant.invitation.map(|(hash, _)| hash.as_slice()),
            source: self.source,
            registration: Some(&self.registration),
            ..NewAccount::open(self.applicant.host, self.applicant.name(), &self.credentials)
        }
    }

    /// Counts a refusal. One of a name counts against the address like a wrong password: it tells who has an account.
    fn refuse(&self, refusal: &Creation) -> RegistrationError {
        let Applicant { jid, address, .. } = self.applicant;
        let error = match *refusal {
            Creation::NotInvited => return RegistrationError::NotInvited,
            Creation::TooMany(limit) => {
                let declared = if limit == RegistrationLimit::Waiting {
                    &WAITING
                } else {
                    &REGISTRATIONS
                };
                declared.count_refusal();
                if self.authenticator.mark_refusal_logged(address) {
                    tracing::warn!(target: "registration", %address, ?limit, "too many registrations; one was refused");
                }
                return RegistrationError::TooMany(limit);
            }
            Creation::LooksLike(_) => RegistrationError::LooksLike,
            Creation::Made(_) | Creation::Taken | Creation::Reserved => RegistrationError::Taken,
        };
        self.authenticator
            .count_refused_registration(jid.domain(), self.applicant.name(), address);
        error
    }
}

impl<'a> Applicant<'a> {
    fn name(&self) -> &'a str {
        self.jid.local().unwrap_or_default()
    }
}

impl RegistrationSettings {
    /// End of the lower limits for an account that can log in from `now` on.
    #[must_use]
    pub fn young_until(&self, now: Timestamp) -> Timestamp {
        storage::later(now, storage::days(self.young_days))
    }

    /// Time after which the deletion of an account still reserves its name.
    #[must_use]
    pub fn reserved_since(&self, now: Timestamp) -> Timestamp {
        match self.reserved_days {
            // The clocks of nodes differ a little.
            0 => Timestamp::MAX,
            days => storage::earlier(now, storage::days(days)),
        }
    }
}

impl Translatable for RegistrationError {
    fn text(&self) -> Text {
        match self {
            Self::Taken => text!("that name is already taken"),
            Self::LooksLike => text!("that name looks too much like an existing one; choose another"),
            Self::NotInvited => text!("the invitation is not valid any more, or is for another name"),
            Self::TooMany(RegistrationLimit::Address | RegistrationLimit::Network) => {
                text!("too many accounts were registered from your network: try again in an hour")
            }
            Self::TooMany(RegistrationLimit::Server) => {
                text!("too many accounts were registered at this server: try again in an hour")
            }
            Self::TooMany(RegistrationLimit::Waiting) => {
                text!("too many accounts are waiting for approval: try again in a few days")
            }
            Self::NoSource => text!("the server cannot reach its source of accounts: try again later"),
            Self::Refused(refusal) => Text::untranslated(&refusal.text),
            Self::Password(error) => error.text(),
            Self::Storage(error) => error.text(),
        }
    }
}

i18n::impl_display!(RegistrationError);
