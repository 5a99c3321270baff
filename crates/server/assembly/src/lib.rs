//! Assembles an XMPP server from its subsystems. The binary, the tests and the fuzzer all use this wiring.
//!
//! 1. A [`Platform`] supplies the clock, randomness, network and runtime. It opens the database and creates the
//!    authenticator.
//! 2. [`Server::assemble`] wires the router, the features and the optional subsystems of its [`Parts`].
//! 3. [`PendingNode`] connects the server to the cluster, and lets the caller add RPC handlers.
//! 4. A [`Node`] accepts connections on the caller's listeners, runs the background tasks, and shuts down gracefully.
//!
//! A caller without sockets stops after step 2. It passes client connections to
//! [`c2s::Server::serve_connection`], and other nodes to [`router::Router::join`].
//!
//! This crate reads no configuration and touches no process state, so a process can hold many servers. It must not
//! depend on administration: nearly every test waits for it to compile.

mod background;
mod node;
mod platform;
mod server;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use background::Background;
pub use node::{ClusterHost, FailedLogins, ForgetFailures, Node, PendingNode};
pub use platform::{Platform, PlatformGuard};
pub use server::{Clients, Federation, Parts, Server};
