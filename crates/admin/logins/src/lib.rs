//! Logins other than SASL: the console, first-run setup, the account portal and the Openfire REST API.
//!
//! Each flow passes `auth::admission` for its grant. The crates `console`, `api` and `adhoc` provide the user interfaces.
//!
//! | to find | look in |
//! |---|---|
//! | console logins: password, second factor, SSO | `console/` |
//! | first-run setup; its interface to the process | `setup`; `install` |
//! | the account portal: devices, password reset, export | `self_service/` |
//! | callers of the Openfire REST API | `openfire` |

mod console;
mod install;
mod openfire;
pub mod self_service;
mod setup;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use console::{
    LOGIN_MAX, Login, LoginError, LoginInfo, LoginStep, Logins, finish_sign_on, log_out_everywhere, uses_sign_on,
};
pub use install::{CheckResults, Configured, Install, Written};
pub use openfire::openfire_caller;
pub use self_service::hand_over::chat_ticket;
pub use setup::{Applied, Setup, SetupInfo, SetupToken};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &console::SIGN_ONS,
    &self_service::RESET_REQUESTS,
    &self_service::RESET_MAILS,
    &self_service::CONFIRMATION_MAILS,
    &self_service::EXPORTS,
];
