//! The `hearth` program: command line, configuration, and administration around the server of the crate `assembly`.
//!
//! | to find | look in |
//! |---|---|
//! | start of the server, step by step | `server/` |
//! | ready, reload, stop | `lifecycle` |
//! | readiness for `/readyz` | `maintenance` |
//! | load of this server, and whether it is slow | `node_metrics`, `waits` |
//! | values for `/metrics` | `server/metrics_page` |
//! | limits of all crates | `limit_list` |
//! | the list of system properties, and their changes | `properties` |
//! | administrative requests between nodes | `cluster/` |
//! | uploaded files and invitations | `links` |
//! | the file for providers.xmpp.net | `provider_file` |
//! | chat rooms, for administrators | `rooms` |
//! | services for the console | `console`; for the first set-up: `install` |
//! | commands that need the configuration; the crate `cli` has the others | `commands/` |
//! | control socket, which connects commands to a running server | `control` |
//! | configuration file, environment and flags | `config/` |

mod cluster;
mod commands;
pub mod config;
mod console;
mod control;
mod deployment;
mod failed_servers;
mod host_services;
mod install;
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
mod waits;
mod wiring;

use std::{process::ExitCode, sync::Arc, time::Duration};

use anyhow::Context;
use assembly::Platform;
use base::{logging::Logs, metrics::Exporter};
use cli::Failure;
use commands::{Command, Invocation, RunOptions};
use config::{Configuration, DataDir, Sources};
use server::Server;
use signals::Signals;

/// Timeout for the runtime's threads after the server has stopped.
const THREADS_TIMEOUT: Duration = Duration::from_secs(2);

/// Initialises the process, and executes the command in its arguments.
#[must_use]
pub fn execute() -> ExitCode {
    process::disable_huge_pages();
    process::install_tls_provider();
    process::write_for_owner_only();
    let result = match Invocation::read() {
        (invocation, Command::Run(options)) => run(&invocation, &options),
        (invocation, command) => commands::run(command, &invocation),
    };
    result.map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS)
}

/// `hearth run`
fn run(invocation: &Invocation, options: &RunOptions) -> Result<(), Failure> {
    let configuration = invocation.configuration()?;
    DataDir::new(&configuration.config.data_dir)
        .become_owner()
        .map_err(anyhow::Error::from)?;
    let log = &configuration.config.log;
    let logs = Arc::new(Logs::start(&log.format, &log.level).context("logging cannot be started")?);
    let metrics = Exporter::install().context("metrics cannot be started")?;
    limit_list::all().for_each(base::limits::Limit::register);
    process::count_panics();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.context("the runtime cannot be started")?;
    let outcome = runtime.block_on(serve(
        configuration,
        invocation.sources.clone(),
        options,
        Arc::clone(&logs),
        metrics,
    ));
    // Threads that still run while the libraries' exit handlers are called could crash. A thread that hangs must not
    // keep the process alive.
    runtime.shutdown_timeout(THREADS_TIMEOUT);
    logs.flush();
    match outcome.map_err(commands::failure)? {
        ServerExit::Stopped => Ok(()),
        ServerExit::Restart(token) => Err(process::restart(&token).into()),
    }
}

/// Reason why the server has stopped.
enum ServerExit {
    Stopped,
    /// An administrator, or the set-up, has requested a restart. Carries the set-up token, which stays valid.
    Restart(String),
}

async fn serve(
    configuration: Configuration,
    sources: Sources,
    options: &RunOptions,
    logs: Arc<Logs>,
    metrics: Exporter,
) -> anyhow::Result<ServerExit> {
    let mut signals = Signals::catch()?;
    let database = deployment::database(&configuration.config);
    tokio::select! {
        () = diagnostics::wait_for_database(&database) => {}
        () = signals.stop() => return Ok(ServerExit::Stopped),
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
