//! Authentication: SASL logins against the accounts in the database, and the keys and tokens for them.
//!
//! A [`ConnectionInfo`] describes a connection. [`Authenticator::offered`] lists the mechanisms for it, and
//! [`Authenticator::start`] starts an exchange. That costs one database read and, for SCRAM, microseconds of CPU time:
//!
//! ```text
//! let mut step = authenticator.start(&connection, mechanism, initial_response).await;
//! loop {
//!     step = match step {
//!         Step::Challenge(data, exchange) => exchange.respond(&answer_to(data)).await,
//!         Step::Success(authenticated) => …,
//!         Step::Failure(failure) => …,
//!     }
//! }
//! ```
//!
//! To abandon an exchange, drop it. This crate knows nothing about stanza routing.
//!
//! | topic | module |
//! |---|---|
//! | entry points, barriers and grants | [`admission`] |
//! | mechanisms offered on a connection | `authenticator` |
//! | the mechanisms | `scram`, `plain`, `external` with `certificate`, `anonymous`, `token`, `oauth_bearer` |
//! | steps that all mechanisms share: account lookup, authorization | `account_lookup` |
//! | use of the login cache in `storage`: only from addresses that logged in before | `account_lookup`, `lockout/` |
//! | limits on password guessing | `lockout/`, `guess_limits`, `component` |
//! | accounts of sources, such as an LDAP directory | `sources` |
//! | passwords for one device | `device_password` |
//! | the login of the self-test | `self_test` |
//! | tokens of invitations | `invitation` |
//! | reasons of failed logins, for administrators | `failure_report`, `unoffered` |
//! | protection against account enumeration | `fake_credentials` |
//! | passwords and their keys | `passwords`, `key_derivation`, `upgrade` |
//! | rules for new passwords | `password_rules` |
//! | names that new accounts cannot have | `new_names` |
//! | accounts that people create themselves | `registration` |

mod account_lookup;
pub mod admission;
mod anonymous;
mod authenticator;
mod certificate;
mod component;
mod connection_info;
mod device_password;
mod error;
mod exchange;
mod external;
mod failure_report;
mod fake_credentials;
mod guess_limits;
mod invitation;
mod key_derivation;
mod lockout;
mod new_names;
mod oauth_bearer;
mod password_rules;
mod passwords;
mod plain;
mod random;
mod refusal_time;
mod registration;
mod scram;
mod screening;
mod self_test;
mod settings;
mod sources;
mod step;
mod token;
pub mod totp;
mod unoffered;
mod upgrade;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use authenticator::Authenticator;
pub use connection_info::{ClientIdentity, ConnectionInfo};
pub use device_password::DeviceSecret;
pub use error::PasswordError;
pub use exchange::Exchange;
pub use invitation::InvitationToken;
pub use lockout::{CountedLogin, LimitedSource, LoginKind, LoginSource, Outcome, SharedFailures, SourceFailures};
pub use password_rules::PasswordRules;
pub use random::{Random, SystemRandom};
pub use registration::{Applicant, PreparedRegistration, Registered, RegistrationError, RegistrationSettings};
pub use screening::{LoginAttempt, Refusal, Screening};
pub use self_test::SELF_TEST_MECHANISM;
pub use settings::{BadCertificateAccount, CertificateAccount, Settings};
pub use sources::{AccountChange, Decision, Proof, SourceNeeds, Sources, no_source_answer};
pub use step::{Authenticated, Step};
pub use token::{IssuedToken, PepperReply, TokenPepper, TokenRequest, TokenUse};
pub use upgrade::{UnknownUpgrade, Upgrade, UpgradeTask};

use protocol::xep::Xep;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &admission::PENDING,
    &failure_report::UNWRITTEN,
    &guess_limits::CONCURRENT_GUESSES,
    &guess_limits::FIRST_LOGINS,
    &key_derivation::QUEUE,
    &key_derivation::QUEUE_SHARE,
    &lockout::FAILED_ACCOUNTS,
    &lockout::GUESSES,
    &registration::REGISTRATIONS,
    &registration::WAITING,
];

/// XEPs about logins.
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
