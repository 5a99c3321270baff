//! Self-registration, either in-band (XEP-0077) or through an invitation page.
//!
//! | Registration | Per-IP quota | Needs approval (if enabled) | New account limits |
//! |---|---|---|---|
//! | With an administrator's invitation | no | no | no |
//! | From a trusted network | no | yes | no |
//! | Any other, including with a user's invitation | yes | yes | yes |

use jiff::Timestamp;
use std::net::IpAddr;

use base::{
    limits::{Bound, Limit, Unit},
    settings::Properties,
};
use i18n::{Text, Translatable, text};
use protocol::Jid;
use storage::{
    AccountId, Accounts, CreateAccountOutcome, Credentials, HostId, Invitation, Lock, NewAccount, NewRegistration,
    OriginKind, RegistrationLimit, RegistrationQuota, Role, StorageError, with_login_timeout,
};

use crate::{
    Authenticator, PasswordError, PolicyRejection,
    admission::{Denial, EntryPoint, Grant, Subject, charge_to_ip},
};

pub(crate) const REGISTRATIONS: Limit = Limit {
    name: "registration_accounts",
    subject: "Registrations per hour, excluding administrator invitations",
    unit: Unit::Count,
    bounds: &[
        ("cluster", Bound::Property("registration.max_per_hour")),
        ("IP network", Bound::Property("registration.max_per_network")),
        ("IP address", Bound::Property("registration.max_per_ip")),
    ],
    when_exceeded: "The registration is rejected. Open registration can use up to three quarters of the total.",
};

pub(crate) const AWAITING_APPROVAL: Limit = Limit {
    name: "registration_waiting",
    subject: "Accounts awaiting approval",
    unit: Unit::Count,
    bounds: &[
        ("cluster", Bound::Fixed(Accounts::MAX_PENDING as usize)),
        ("IP network", Bound::Fixed(Accounts::MAX_PENDING_PER_NETWORK as usize)),
    ],
    when_exceeded: "The registration is rejected. Open registration can use up to three quarters of the total.",
};

/// Self-registration settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct RegistrationSettings {
    /// Hourly registration quotas.
    #[property(
        "registration.max_per_ip", "Registrations per hour from one IP address", part = per_address, range = 1..=1_000_000,
        description = "Counted per IPv4 address or IPv6 /64. Registrations with an administrator's invitation do not \
             count."
    )]
    #[property(
        "registration.max_per_network", "Registrations per hour from one network", part = per_network, range = 1..=1_000_000,
        description = "Registrations are counted per IPv4 /24 or IPv6 /48."
    )]
    #[property(
        "registration.max_per_hour", "Total registrations per hour", part = per_server, range = 1..=1_000_000,
        description = "Counted across all hosts and all nodes in a cluster. The last quarter of this limit is reserved for \
             invitations sent by users."
    )]
    // Enough for a household behind one router, and a few households on one ISP.
    #[default(RegistrationQuota { per_address: 3, per_network: 10, per_server: 100 })]
    pub quota: RegistrationQuota,
    /// An administrator must approve each registered account. Accounts created with an administrator's invitation need
    /// no approval.
    #[property("registration.approval", "New accounts require approval")]
    #[effects(none)]
    pub needs_approval: bool,
    /// For this many days, a newly registered account has lower limits on recipients, rooms and uploads. Changes apply
    /// to future registrations.
    #[property("registration.new_account_days", "Apply new account limits for", range = 0..=365)]
    #[default(3)]
    pub new_account_days: u32,
    /// Applies to each new account, and to all guests from one IP address combined. Contacts do not count as new
    /// recipients. Changes apply at the next login.
    #[property("registration.new_account_max_recipients", "New recipients per hour for new accounts", range = 1..=100_000)]
    #[default(30)]
    pub new_account_max_recipients: u32,
    /// After this many days, the IP address an account was registered from is deleted.
    #[property("registration.ip_retention_days", "Keep registration IP addresses for", range = 1..=3650)]
    #[default(30)]
    pub ip_retention_days: u32,
    /// For this many days, a deleted account's name and its lookalikes cannot be registered. Administrators can still
    /// create such accounts.
    #[property("registration.reserved_days", "Reserve names of deleted accounts for", range = 0..=36_500)]
    // The default is long because room affiliations on remote servers never expire.
    #[default(3_650)]
    pub reserved_days: u32,
}

/// A client requesting a new account.
#[derive(Clone, Copy)]
pub struct Applicant<'a> {
    /// The host to create the account on.
    pub host: HostId,
    /// Bare JID of the new account.
    pub jid: &'a Jid,
    /// The requested password, in plaintext.
    pub password: &'a str,
    /// IP address of the client.
    pub address: IpAddr,
    /// The token hash and record of a valid account invitation, if one was presented.
    pub invitation: Option<(&'a [u8; 32], &'a Invitation)>,
}

/// A validated registration with derived keys that has not been stored yet.
pub struct PreparedRegistration<'a> {
    authenticator: Authenticator,
    applicant: Applicant<'a>,
    origin: OriginKind,
    registration: NewRegistration<'a>,
    lock: Option<Lock>,
    credentials: Credentials,
}

/// The result of a successful registration.
#[derive(Debug, Clone, Copy)]
pub struct RegisteredAccount {
    /// ID of the created account.
    pub account: AccountId,
    /// Whether the account is awaiting approval.
    pub is_waiting: bool,
}

/// The reason a registration was rejected.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RegistrationError {
    /// The name is taken or reserved.
    Taken,
    /// The name is confusable with an existing account (UTS #39). The message does not reveal which one.
    Lookalike,
    /// The invitation is used up or revoked, or is for another name.
    NotInvited,
    /// A registration quota is exhausted.
    TooMany(RegistrationLimit),
    /// An authentication backend that might own the name is unavailable.
    BackendUnavailable,
    /// A rule or hook rejected the registration.
    Rejected(PolicyRejection),
    /// The password cannot be used.
    Password(#[from] PasswordError),
    /// The database failed.
    Storage(#[from] StorageError),
}

impl Authenticator {
    /// Admits a client that registers in-band (XEP-0077, XEP-0445).
    ///
    /// # Errors
    /// Fails if the client's IP address is blocked or not allowlisted, or the host is disabled.
    pub async fn admit_applicant<'a>(&self, applicant: Applicant<'a>) -> Result<Grant<Applicant<'a>>, Denial> {
        let pending = self.begin_admission(EntryPoint::XmppRegistration, applicant.address)?;
        pending.admit(Subject::host(applicant.jid.domain()), applicant).await
    }

    /// Validates a registration and then derives its keys, which is thousands of times more expensive than the checks.
    /// Nothing is stored, so this is cancel safe.
    ///
    /// # Errors
    /// Fails if the registration is rejected.
    pub async fn prepare_registration<'a>(
        &self,
        grant: Grant<Applicant<'a>>,
    ) -> Result<PreparedRegistration<'a>, RegistrationError> {
        let applicant = *grant;
        let settings = self.settings();
        let now = self.inner.clock.now();
        let rules = &settings.registration;
        let origin = with_login_timeout(charge_to_ip(applicant.address, self.classify_origin(applicant))).await?;
        let is_unvetted = origin != OriginKind::Invitation;
        let is_limited = is_unvetted && !settings.is_trusted(applicant.address);
        let mut prepared = PreparedRegistration {
            authenticator: self.clone(),
            applicant,
            origin,
            registration: NewRegistration {
                address: applicant.address,
                invited_by: applicant
                    .invitation
                    .map(|(_, invitation)| invitation.created_by.as_str()),
                new_account_limits_until: is_limited.then(|| rules.new_account_limits_expiry(now)),
                quota: is_limited.then_some(rules.quota),
                reserved_since: rules.reserved_since(now),
            },
            lock: (is_unvetted && rules.needs_approval).then(Lock::pending_approval),
            credentials: Credentials::default(),
        };

        charge_to_ip(applicant.address, Box::pin(prepared.check())).await?;
        self.check_new_password(applicant.name(), applicant.password, false)?;
        if let Some(screening) = self.inner.screening.get() {
            let screened = screening.screen_registration(applicant.jid, applicant.address).await;
            screened.map_err(RegistrationError::Rejected)?;
        }
        prepared.credentials = charge_to_ip(applicant.address, self.derive_credentials(applicant.password)).await?;
        Ok(prepared)
    }

    /// Classifies a registration as open, invited by an administrator (`OriginKind::Invitation`) or invited by a user.
    /// An invitation that an account issued on its own behalf counts as a user's, unless that account administers the
    /// host.
    async fn classify_origin(&self, applicant: Applicant<'_>) -> Result<OriginKind, StorageError> {
        let Some((_, invitation)) = applicant.invitation else {
            return Ok(OriginKind::OpenRegistration);
        };
        let Some((inviter, _)) = invitation
            .account
            .as_ref()
            .filter(|(_, jid)| *jid == invitation.created_by)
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
    /// Creates the account. The database repeats the checks to guard against concurrent registrations.
    ///
    /// # Errors
    /// Fails if the registration is rejected.
    pub async fn complete(self) -> Result<RegisteredAccount, RegistrationError> {
        let accounts = self.authenticator.inner.storage.accounts();
        let account = match Box::pin(accounts.add(&self.new_account())).await? {
            CreateAccountOutcome::Created(account) => account,
            rejection => return Err(self.reject(&rejection)),
        };
        let is_waiting = self.lock.is_some();
        base::metrics::REGISTRATIONS.increment();
        tracing::info!(
            target: "registration", account = %self.applicant.jid, address = %self.applicant.address,
            source = self.origin.as_str(), invited_by = self.registration.invited_by, is_waiting,
            "account registered"
        );
        Ok(RegisteredAccount { account, is_waiting })
    }

    /// Checks the quota and then the name, so that an over-quota client cannot learn whether a name is taken.
    async fn check(&self) -> Result<(), RegistrationError> {
        let Self {
            authenticator,
            applicant,
            ..
        } = self;
        let accounts = authenticator.inner.storage.accounts();
        let name = applicant.name();
        if let Some(rejection) = with_login_timeout(accounts.check_registration(&self.new_account())).await? {
            return Err(self.reject(&rejection));
        }
        // An invitation for a specific name may use a reserved name, because only administrators can issue one.
        let is_named = applicant
            .invitation
            .is_some_and(|(_, invitation)| invitation.localpart.is_some());
        if (!is_named && authenticator.is_reserved_name(name))
            || with_login_timeout(accounts.find(applicant.host, name)).await?.is_some()
        {
            return Err(self.reject(&CreateAccountOutcome::NameTaken));
        }
        match authenticator.exists_in_backend(applicant.jid).await {
            Some(false) => Ok(()),
            Some(true) => Err(self.reject(&CreateAccountOutcome::NameTaken)),
            None => Err(RegistrationError::BackendUnavailable),
        }
    }

    fn new_account(&self) -> NewAccount<'_> {
        NewAccount {
            lock: self.lock.as_ref(),
            lookalikes: self.authenticator.settings().lookalikes(),
            invitation: self.applicant.invitation.map(|(hash, _)| hash.as_slice()),
            source: self.origin,
            registration: Some(&self.registration),
            ..NewAccount::new(self.applicant.host, self.applicant.name(), &self.credentials)
        }
    }

    /// Records a rejection and converts it to an error. An unavailable name counts against the IP address like a wrong
    /// password, because it reveals that an account exists.
    fn reject(&self, rejection: &CreateAccountOutcome) -> RegistrationError {
        let Applicant { jid, address, .. } = self.applicant;
        let error = match *rejection {
            CreateAccountOutcome::NotInvited => return RegistrationError::NotInvited,
            CreateAccountOutcome::LimitReached(limit) => {
                let exceeded_limit = if limit == RegistrationLimit::Pending {
                    &AWAITING_APPROVAL
                } else {
                    &REGISTRATIONS
                };
                exceeded_limit.count_rejection();
                if self.authenticator.should_log_rejection(address) {
                    tracing::warn!(target: "registration", %address, ?limit, "registration rejected: quota exceeded");
                }
                return RegistrationError::TooMany(limit);
            }
            CreateAccountOutcome::ConfusableWith(_) => RegistrationError::Lookalike,
            CreateAccountOutcome::Created(_) | CreateAccountOutcome::NameTaken | CreateAccountOutcome::NameReserved => {
                RegistrationError::Taken
            }
        };
        self.authenticator
            .count_rejected_registration(jid.domain(), self.applicant.name(), address);
        error
    }
}

impl<'a> Applicant<'a> {
    fn name(&self) -> &'a str {
        self.jid.local().unwrap_or_default()
    }
}

impl RegistrationSettings {
    /// Returns when the new account limits expire for an account activated at `now`.
    #[must_use]
    pub fn new_account_limits_expiry(&self, now: Timestamp) -> Timestamp {
        storage::later(now, storage::days(self.new_account_days))
    }

    /// Returns the cutoff for name reservations: accounts deleted after it still reserve their names.
    #[must_use]
    pub fn reserved_since(&self, now: Timestamp) -> Timestamp {
        match self.reserved_days {
            // Using `now` would be sensitive to clock skew between nodes.
            0 => Timestamp::MAX,
            days => storage::earlier(now, storage::days(days)),
        }
    }
}

impl Translatable for RegistrationError {
    fn text(&self) -> Text {
        match self {
            Self::Taken => text!("that name is already taken"),
            Self::Lookalike => text!("that name looks too much like an existing one; choose another"),
            Self::NotInvited => text!("the invitation is no longer valid, or is for a different name"),
            Self::TooMany(RegistrationLimit::Address | RegistrationLimit::Network) => {
                text!("too many accounts have been registered from your network; try again in an hour")
            }
            Self::TooMany(RegistrationLimit::Server) => {
                text!("too many accounts have been registered on this server; try again in an hour")
            }
            Self::TooMany(RegistrationLimit::Pending) => {
                text!("too many accounts are waiting for approval; try again in a few days")
            }
            Self::BackendUnavailable => text!("the login service is unavailable; try again later"),
            Self::Rejected(rejection) => Text::untranslated(&rejection.text),
            Self::Password(error) => error.text(),
            Self::Storage(error) => error.text(),
        }
    }
}

i18n::impl_display!(RegistrationError);
