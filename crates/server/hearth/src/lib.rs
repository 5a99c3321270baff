//! The `hearth` binary, which adds a CLI, configuration and administration to the server built by `assembly`.
//!
//! - `server` starts the node, and `lifecycle` announces readiness, reloads and shuts down.
//! - `config` merges the configuration file, environment and flags. `properties` applies runtime property changes.
//! - `commands` has the commands that need the configuration; the rest are in the `cli` crate. They reach a running
//!   node through the `control` socket.
//! - `cluster` carries administrative RPCs between nodes.
//! - `console` provides services to the admin console, and `install` to the setup wizard.
//! - `maintenance` tracks readiness for `/readyz`. `node_metrics` and `latency` measure load and detect a slow node.
//! - [`embedded`] lets the simulator run several servers in its own process.
//! - `links` wires up file uploads and invitations.

mod cluster;
mod commands;
pub mod config;
mod console;
mod control;
mod deployment;
pub mod embedded;
mod failed_nodes;
mod host_services;
mod install;
mod latency;
mod lifecycle;
mod limit_list;
mod links;
mod listeners;
mod maintenance;
mod node_metrics;
mod process;
mod properties;
mod provider_file;
mod reload;
mod remote_servers;
mod rooms;
mod server;
mod signals;
mod startup_message;
mod statistics;
mod systemd;
mod wiring;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context;
use assembly::Platform;
use base::{logging::Logs, metrics::Exporter};
use cli::Failure;
use commands::{Command, Invocation, RunOptions};
use config::{ConfigSources, Configuration, DataDir};
use server::Server;
use signals::Signals;

/// Timeout for runtime threads to exit after the server has stopped.
const THREADS_TIMEOUT: Duration = Duration::from_secs(2);

/// Initializes the process and runs the command given on the command line.
pub fn execute() -> ExitCode {
    process::disable_huge_pages();
    process::install_tls_provider();
    process::restrict_umask();
    let result = match Invocation::read() {
        (invocation, Command::Run(options)) => run(&invocation, &options),
        (invocation, command) => commands::run(command, &invocation),
    };
    result.map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS)
}

/// Implements `hearth run`.
fn run(invocation: &Invocation, options: &RunOptions) -> Result<(), Failure> {
    let configuration = invocation.configuration()?;
    DataDir::new(&configuration.config.data_dir)
        .switch_to_owner_user()
        .map_err(anyhow::Error::from)?;

    let log = &configuration.config.log;
    let logs = Arc::new(Logs::start(&log.format, &log.level).context("failed to initialize logging")?);
    let metrics = Exporter::install().context("failed to initialize metrics")?;
    limit_list::all().for_each(base::limits::Limit::register);
    process::install_panic_hook();

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("failed to start the async runtime")?;
    let outcome = runtime.block_on(serve(
        configuration,
        invocation.sources.clone(),
        options,
        Arc::clone(&logs),
        metrics,
    ));
    // Threads that are still running when library exit handlers run could crash, so wait for them. The timeout stops a
    // hung thread from keeping the process alive.
    runtime.shutdown_timeout(THREADS_TIMEOUT);
    logs.flush();
    match outcome.map_err(commands::to_failure)? {
        ServerExit::Stopped => Ok(()),
        ServerExit::Restart(token) => Err(process::restart(&token).into()),
    }
}

/// The reason the server exited.
enum ServerExit {
    Stopped,
    /// An administrator or the setup wizard requested a restart. Carries the setup wizard's access token, which remains
    /// valid after the restart.
    Restart(String),
}

async fn serve(
    configuration: Configuration,
    sources: ConfigSources,
    options: &RunOptions,
    logs: Arc<Logs>,
    metrics: Exporter,
) -> anyhow::Result<ServerExit> {
    let mut signals = Signals::install()?;
    let database = deployment::database(&configuration.config);
    tokio::select! {
        () = diagnostics::wait_for_database(&database) => {}
        () = signals.wait_for_stop() => return Ok(ServerExit::Stopped),
    }
    let mut server = Server::start(&Platform::system(), configuration, sources, logs, metrics).await?;
    if server.wait_until_active(&mut signals).await {
        server.announce_ready(options).await?;
        server.run_until_stopped(&mut signals).await;
    }
    let restart = server.restart.token();
    server.stop(&mut signals).await?;
    Ok(restart.map_or(ServerExit::Stopped, ServerExit::Restart))
}
