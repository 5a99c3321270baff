//! Outgoing email through an SMTP relay. This is the only module that uses lettre.
//!
//! `ops` chooses the recipients and composes the messages; this module knows nothing about accounts or the database.

mod error;
mod mailer;
mod message;
mod settings;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use error::MailError;
pub use mailer::{CaFiles, Mailer};
pub use settings::{Encryption, Settings, is_mail_address};
