//! Federation stories. Servers run in-process and connect over loopback, while clients are in-process sessions.
#![allow(clippy::unwrap_used, missing_docs)]

// Connects from many addresses in 127.0.0.0/8, which only Linux routes by default.
#[cfg(target_os = "linux")]
mod budgets;
mod exchange;
mod failures;
mod guests;
mod hostile;
mod outages;
mod secret;
mod sizes;
mod strangers;
mod test_server;

use testkit::peer;
