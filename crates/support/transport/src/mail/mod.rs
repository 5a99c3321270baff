//! Outgoing mail, by way of a mail server (SMTP). The only module that uses lettre.
//!
//! `ops` decides who gets mail, and writes it. This module knows neither accounts nor the database.
//!
//! | topic | module |
//! |---|---|
//! | settings | `settings` |
//! | connections to the mail server | `mailer` |
//! | the form of a mail | `message` |

mod error;
mod mailer;
mod message;
mod settings;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use error::MailError;
pub use mailer::{AuthorityFiles, Mailer};
pub use settings::{Encryption, Settings, is_mail_address};
