//! Assembles an XMPP server from its subsystems. The binary, the tests and the fuzzer all use this wiring.
//!
//! 1. A [`Platform`] supplies the clock, randomness, network and runtime. It opens the database and creates the
//!    authenticator.
//! 2. [`Server::assemble`] wires the router, the features and the optional subsystems of its [`ServerParts`].
//! 3. [`PendingNode`] connects the server to the cluster, and lets the caller add RPC handlers.
//! 4. A [`Node`] accepts connections on the caller's listeners, runs the background tasks, and shuts down gracefully.
//!
//! A caller that does not use sockets stops after step 2. It hands client connections directly to
//! [`c2s::Server::serve_connection`], and connects the server to other nodes with [`router::Router::join`].
//!
//! This crate reads no configuration and touches no process-wide state, so one process can run many servers. It must
//! not depend on the administration crates, because nearly every test depends on it and would have to wait for them to
//! compile.

mod background;
mod node;
mod platform;
mod server;

// `#[boxed]` makes a public async function return a boxed future. Without it, every calling crate would compile the
// function's body again.
use async_recursion::async_recursion as boxed;

pub use background::BackgroundTasks;
pub use node::{ClearLoginFailures, ClusterEventHandler, FailedLogins, Node, PendingNode};
pub use platform::{Platform, PlatformGuard};
pub use server::{C2sConfig, S2sConfig, Server, ServerParts};
