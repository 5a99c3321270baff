//! Argument parsing, and the commands that need direct access to the configuration or the data directory.
//!
//! All other commands live in the `cli` crate. The `backend` module connects them to the running server or the
//! database.

mod aliases;
mod backend;
mod calls;
mod check;
mod config;
mod health;
mod help;
mod privilege_separation;
mod restore;
mod shell;
mod suggestions;

use std::path::PathBuf;

use anyhow::Context;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use cli::{Commands, Failure, Output};
use storage::SchemaError;

use self::config::ConfigCommand;
pub(crate) use backend::Backend;
use calls::CallsCommand;
use restore::RestoreOptions;

use base::logging::Logs;

use crate::config::{CONFIG_VARIABLE, ConfigSources, Configuration, DataDir, add_flags, flag_values};

/// Hearth, an XMPP chat server.
#[derive(Debug, Parser)]
#[command(name = "hearth", version, max_term_width = 100)]
pub(crate) struct Options {
    /// Configuration file [default: /etc/hearth/hearth.toml for an installed binary, otherwise hearth.toml].
    #[arg(long, global = true, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    pub(crate) run: RunOptions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the server.
    Run(RunOptions),
    /// Check the configuration, database, certificates, ports, DNS, calls, XEP support and limits, and suggest fixes.
    Check,
    /// Check whether the running server is ready for clients. Exits with status 0 if ready and 1 otherwise.
    Health,
    /// Show the configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Set up coturn as the STUN/TURN relay for audio and video calls.
    #[command(subcommand)]
    Calls(CallsCommand),
    /// Restore a backup, optionally into a different database type. The server must be stopped.
    Restore(RestoreOptions),
    /// List all commands with a one-line summary.
    Commands,
    /// Print a shell completion script.
    Completions {
        /// Shell to generate completions for.
        shell: clap_complete::Shell,
    },
    /// Generate man pages for hearth and each of its commands.
    ManPages {
        /// Output directory, such as /usr/local/share/man/man1.
        directory: PathBuf,
    },
    /// A command implemented by the `cli` crate.
    #[command(skip)]
    Other(ArgMatches),
}

/// Options for `hearth run`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RunOptions {
    /// Write the bound socket addresses to this file as JSON once the server is ready.
    #[arg(long, value_name = "FILE")]
    pub(crate) ready_file: Option<PathBuf>,
}

/// The parsed command line and the configuration sources it selects.
pub(crate) struct Invocation {
    pub(crate) options: Options,
    pub(crate) sources: ConfigSources,
}

impl Invocation {
    /// Parses the arguments. Exits the process if they are invalid or ask for help.
    pub(crate) fn read() -> (Self, Command) {
        let matches = parser()
            .try_get_matches()
            .unwrap_or_else(|error| suggestions::replace_suggestions(error, &parser(), std::env::args_os()).exit());
        // Child processes inherit the arguments, and their parent has already printed the notices.
        if !privilege_separation::is_child() && !calls::is_turn_secret_helper() {
            aliases::print_notices(&matches);
        }
        let options = Options::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        let sources = ConfigSources {
            file: options.config.clone(),
            environment: std::env::vars_os().collect(),
            flags: flag_values(&matches),
        };
        let command = match matches.subcommand_name() {
            None => Command::Run(options.run.clone()),
            Some(name) if Command::has_subcommand(name) => {
                Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
            }
            Some(_) => Command::Other(matches),
        };
        (Self { options, sources }, command)
    }

    pub(crate) fn configuration(&self) -> Result<Configuration, Failure> {
        self.sources
            .load(&crate::properties::catalog())
            .map_err(|problems| Failure::Usage(problems.to_string()))
    }
}

/// Builds the full command tree, without the configuration flags.
fn command_tree() -> clap::Command {
    let builtin = Command::augment_subcommands(clap::Command::new("hearth"));
    let all = builtin
        .get_subcommands()
        .cloned()
        .chain(Commands::default().top_level());
    Options::command().subcommands(Commands::sort_by_order(all.collect(), &help::order()))
}

/// Builds the argument parser: the command tree plus configuration flags, aliases and grouped help.
fn parser() -> clap::Command {
    help::with_grouped_help(aliases::register(add_flags(command_tree()), ""))
}

/// Runs any command except `run`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = Output {
        is_json: invocation.options.json,
    };
    match command {
        Command::Config(command) => return config::run(command, invocation, output),
        Command::Commands => return Ok(command_tree().print_help()?),
        Command::Completions { shell } => return shell::completions(shell),
        Command::ManPages { directory } => return shell::man_pages(&directory),
        _ => {}
    }

    let configuration = match invocation.sources.load(&crate::properties::catalog()) {
        Err(problems) if matches!(command, Command::Check) => {
            return Err(check::invalid_configuration(&problems, output));
        }
        Err(problems) => return Err(Failure::Usage(problems.to_string())),
        Ok(configuration) => configuration,
    };
    let logs = Logs::start("human", "warn").context("failed to initialize logging")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("failed to start the async runtime")?;
    let result = runtime.block_on(run_with_config(command, &configuration, output));
    logs.flush();
    result
}

async fn run_with_config(command: Command, configuration: &Configuration, output: Output) -> Result<(), Failure> {
    // An import can run before the server has ever started.
    let may_create = matches!(&command, Command::Other(arguments) if arguments.subcommand_name() == Some("import"));
    if privilege_separation::is_child() {
        return privilege_separation::serve(configuration, may_create)
            .await
            .map_err(to_failure);
    }
    if calls::is_turn_secret_helper() {
        return calls::print_secret(configuration).await;
    }
    match &command {
        Command::Check => {
            // Run the checks with the same permissions as the server.
            DataDir::new(&configuration.config.data_dir)
                .switch_to_owner_user()
                .map_err(anyhow::Error::from)?;
            return check::run(configuration, output).await;
        }
        Command::Health => return health::run(&configuration.config, output).await,
        Command::Restore(options) => return restore::run(options, configuration, output).await,
        _ => {}
    }

    let (connection, backend) = Backend::connect(configuration, may_create).await.map_err(to_failure)?;
    let mut client = cli::Client::new(connection, output);
    if let Command::Other(arguments) = &command {
        client.uses_original_names = output.is_json && aliases::is_deprecated_command(arguments);
    }
    let result = match command {
        Command::Calls(command) => calls::run(command, &mut client).await,
        Command::Other(arguments) => match cli::expand_short_names(parser(), arguments, &mut client).await {
            Ok(arguments) => Commands::default().run(&arguments, &mut client).await,
            Err(failure) => Err(failure),
        },
        _ => unreachable!("handled above"),
    };
    drop(client);
    let closed = backend.close().await;
    result.and(closed.map_err(to_failure))
}

/// Converts an error to a `Failure`, treating permanent schema errors as usage errors.
#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub(crate) fn to_failure(error: anyhow::Error) -> Failure {
    let text = format!("{error:#}");
    match error.downcast_ref() {
        None | Some(SchemaError::OldNodeRunning { .. } | SchemaError::NeedsOfflineUpgrade { .. }) => {
            Failure::Operation(text)
        }
        // Retrying cannot help, so use the exit status that stops systemd from restarting the server.
        Some(_) => Failure::Usage(text),
    }
}
