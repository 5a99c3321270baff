//! In-process scenario tests for ad-hoc commands.
#![allow(clippy::unwrap_used, missing_docs)]

mod domains;
mod fixture;
mod invitations;
mod lists;
mod own_account;
mod rooms;
mod second_factor;
mod strangers;
