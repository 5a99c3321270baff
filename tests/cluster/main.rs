//! Cluster tests that run real `hearth` processes on this machine against a private database.
//!
//! With users online, the tests start, kill, pause, join and partition nodes and take their database down. `fleet.rs`
//! manages the nodes and `user.rs` the clients. Each test prints its measurements but enforces only generous time
//! limits.
//!
//! Tests with network faults use a private network (`net.rs`) and require root. `faults.rs` defines the faults, and
//! `acked_messages.rs` checks that no acknowledged message is lost.
//!
//! These environment variables scale the tests (defaults in parentheses): `HEARTH_CLUSTER_TOGGLES` (10),
//! `HEARTH_CLUSTER_PAUSE_SECS` (20), `HEARTH_CLUSTER_BINDS` (200), `HEARTH_CLUSTER_MESSAGES` (5000),
//! `HEARTH_CLUSTER_AWAY_SECS` (15), `HEARTH_CLUSTER_STARTS` (3), `HEARTH_CLUSTER_FLAP_SECS` (15),
//! `HEARTH_CLUSTER_WATCH_SECS` (5), `HEARTH_CLUSTER_FAILOVERS` (2). See `rooms.rs`,
//! `room_actions.rs` and `chaos/` for others.
//!
//! `HEARTH_CLUSTER_LOG` sets the nodes' log level (default `info`). A failing test prints the location of their logs.

mod acked_messages;
mod blocked_writes;
mod bosh;
mod chaos;
mod clock;
mod connections;
mod console_allowlist;
mod copied_database;
mod crowd;
mod database;
mod database_partition;
mod database_setup;
mod discovery;
mod events;
mod failover;
mod faults;
mod flap;
mod fleet;
mod grants;
mod haproxy;
mod kill;
mod lockout;
mod lost_commits;
mod monitoring;
mod net;
mod network_fleet;
mod nodes;
mod one_way;
mod order;
mod outage_logins;
mod partition;
mod pause;
mod paused_writer;
mod pep;
mod power_loss;
mod race;
mod resume;
mod revocation;
mod rolling;
mod room_actions;
mod room_views;
mod rooms;
mod standbys;
mod start;
mod switch;
mod temporary_rooms;
mod throttling;
mod tokens;
mod triangle;
mod user;
mod web_proxies;
mod zone_loss;

use std::time::Duration;

use anyhow::{Context as _, Result};

/// Timeout for a single step, with headroom for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Parses an environment variable, or returns `default` if it is unset.
fn from_env<T>(name: &str, default: T) -> Result<T>
where
    T: std::str::FromStr,
    T::Err: std::error::Error + Send + Sync + 'static,
{
    let Ok(text) = std::env::var(name) else {
        return Ok(default);
    };
    text.parse().with_context(|| format!("invalid {name}: {text:?}"))
}
