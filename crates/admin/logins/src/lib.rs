//! Non-SASL login flows: the admin console, first-run setup, the account portal and the Openfire REST API.
//!
//! Every flow passes through admission control (`auth::admission`), which checks the client's IP address and the
//! account's state and then issues a `Grant` as proof. The `console`, `api` and `adhoc` crates provide the user
//! interfaces.
//!
//! - `console`: admin console login with a password, 2FA or SSO
//! - `setup`, `install`: first-run setup and its interface to the server process
//! - `self_service`: the account portal, including devices, password reset and export
//! - `openfire`: authentication for the Openfire REST API

mod console;
mod install;
mod openfire;
pub mod self_service;
mod setup;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use console::{
    Login, LoginError, LoginInfo, LoginStep, Logins, MAX_LOGIN_LIFETIME, finish_sso, log_out_everywhere, uses_sso,
};
pub use install::{CheckResults, CurrentConfig, Installer, WriteOutcome};
pub use openfire::authenticate_openfire_caller;
pub use self_service::web_client_login::issue_web_client_ticket;
pub use setup::{ApplyOutcome, Setup, SetupInfo, SetupToken};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &console::SSO_CALLBACK_LIMIT,
    &self_service::RESET_REQUESTS,
    &self_service::RESET_MAILS,
    &self_service::CONFIRMATION_MAILS,
    &self_service::EXPORTS,
];
