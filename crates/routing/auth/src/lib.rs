//! SASL authentication, credential management and admission control.
//!
//! Given a [`ConnectionInfo`], [`Authenticator::offered_mechanisms`] lists the available mechanisms and [`Authenticator::start`]
//! begins an exchange. A login costs one database read and, with SCRAM, microseconds of CPU time:
//!
//! ```text
//! let mut step = authenticator.start(&connection, mechanism, initial_response).await;
//! loop {
//!     step = match step {
//!         Step::Challenge(data, exchange) => exchange.respond(&reply_to(data)).await,
//!         Step::Success(authenticated) => …,
//!         Step::Failure(failure) => …,
//!     }
//! }
//! ```
//!
//! Dropping an exchange aborts it. This crate is independent of stanza routing.
//!
//! - Access checks for every entry point: [`admission`]
//! - Mechanism selection: `authenticator`
//! - Mechanisms: `scram`, `plain`, `external`, `anonymous`, `token`, `oauth_bearer` and `self_test`
//! - Account lookup, login caching and authorization: `login_name` and `account_lookup`
//! - Brute-force protection: `lockout`, `guess_limits` and `component`
//! - Account enumeration protection: `fake_credentials`
//! - Authentication backends such as LDAP: `backends`
//! - Passwords and SCRAM keys: `passwords`, `password_rules`, `device_password`, `key_derivation` and `upgrade`
//! - Self-registration: `registration`, `invitation` and `reserved_names`
//! - Failed login reporting: `failed_connections`, `failure_report` and `unoffered_mechanisms`

mod account_lookup;
pub mod admission;
mod anonymous;
mod authenticator;
mod backends;
mod certificate;
mod component;
mod connection_info;
mod device_password;
mod error;
mod exchange;
mod external;
mod failed_connections;
mod failure_report;
mod fake_credentials;
mod guess_limits;
mod invitation;
mod key_derivation;
mod lockout;
mod login_name;
mod login_policy;
mod oauth_bearer;
mod password_rules;
mod passwords;
mod plain;
mod random;
mod registration;
mod rejection_delay;
mod reserved_names;
mod scram;
mod self_test;
mod settings;
mod step;
mod token;
pub mod totp;
mod unoffered_mechanisms;
mod upgrade;

// `#[crate::boxed]` makes an async function return a boxed future. Public functions use it so that their futures are
// not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use authenticator::Authenticator;
pub use backends::{AccountChange, AuthBackends, BackendRequirements, Decision, LoginCredential, backend_unavailable};
pub use connection_info::{ClientIdentity, ConnectionInfo};
pub use device_password::DeviceSecret;
pub use error::PasswordError;
pub use exchange::Exchange;
pub use failed_connections::{
    AttemptNotes, ClientTransport, ConnectionAttempt, ConnectionStage, FailedConnection, FailureEntry, FailureSnapshot,
    FailureTotal, Occurrences,
};
pub use failure_report::UNKNOWN_ACCOUNT;
pub use invitation::InvitationToken;
pub use lockout::{LimitedSource, LoginEvent, LoginKind, LoginSource, Outcome, SharedFailures, SourceFailures};
pub use login_policy::{LoginAttempt, PolicyRejection, Screening};
pub use password_rules::PasswordRules;
pub use random::{Random, SystemRandom};
pub use registration::{Applicant, PreparedRegistration, RegisteredAccount, RegistrationError, RegistrationSettings};
pub use self_test::SELF_TEST_MECHANISM;
pub use settings::{CertificateAccount, DowngradeProtection, InvalidCertificateAccount, Settings};
pub use step::{AuthenticatedClient, Step};
pub use token::{IssuedToken, PepperFuture, TokenPepper, TokenRequest, TokenUse};
pub use upgrade::{UnknownUpgrade, Upgrade, UpgradeTask};

use protocol::xep::Xep;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &admission::PENDING_REQUESTS,
    &failed_connections::ENTRIES,
    &failed_connections::LOG_LINES,
    &failure_report::QUEUED_FAILURES,
    &guess_limits::CONCURRENT_GUESSES,
    &guess_limits::FIRST_LOGINS,
    &key_derivation::QUEUE,
    &key_derivation::QUEUE_QUOTA,
    &lockout::FAILED_ACCOUNTS,
    &lockout::GUESSES,
    &registration::REGISTRATIONS,
    &registration::AWAITING_APPROVAL,
];

/// Authentication XEPs implemented by this crate.
pub const XEPS: &[Xep] = &[
    Xep(175, "1.2"),
    Xep(178, "1.2"),
    Xep(438, "0.2.0"),
    Xep(440, "1.0.0"),
    Xep(474, "0.5.0"),
    Xep(480, "0.2.0"),
    Xep(484, "0.2.0"),
    Xep(493, "0.1.0"),
    Xep(515, "0.1.0"),
];
