//! The command line: `hearth NOUN VERB`. A command parses its flags, sends a request to the REST API (`backend`) and
//! prints the response.

mod account;
mod acme;
mod admin;
mod announce;
mod archive;
mod argument_help;
mod backend;
mod backup;
mod blocklist;
mod calls;
mod certificate;
mod cluster;
mod component;
mod config;
mod confirmation;
mod device;
mod directory;
mod file;
mod group;
mod health;
mod host;
mod invite;
mod lockout;
mod log;
mod mail;
mod openfire;
mod output;
mod owner_process;
mod password;
mod password_link;
mod portable;
mod property;
mod published;
mod registration;
mod report;
mod room;
mod room_affiliation;
mod room_message;
mod room_visits;
mod s2s;
mod sender;
mod session;
mod shell;
mod stranger;
mod time;
mod token;
mod trace;
mod transfer;
mod warning;

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use storage::SchemaError;

pub(crate) use account::AccountCommand;
pub(crate) use admin::AdminCommand;
pub(crate) use announce::Announcement;
pub(crate) use archive::ArchiveCommand;
use argument_help::add_argument_help;
pub(crate) use backend::{AdminBackend, get, post};
pub(crate) use backup::{BackupOptions, RestoreOptions};
pub(crate) use blocklist::BlocklistCommand;
pub(crate) use calls::CallsCommand;
pub(crate) use certificate::CertificateCommand;
pub(crate) use cluster::ClusterCommand;
pub(crate) use component::ComponentCommand;
pub(crate) use config::ConfigCommand;
pub(crate) use directory::DirectoryCommand;
pub(crate) use file::FileCommand;
pub(crate) use group::GroupCommand;
pub(crate) use host::HostCommand;
pub(crate) use invite::InviteCommand;
pub(crate) use lockout::LockoutCommand;
pub(crate) use log::LogOptions;
pub(crate) use mail::MailCommand;
pub(crate) use openfire::OpenfireCommand;
pub(crate) use output::Output;
pub(crate) use property::PropertyCommand;
pub(crate) use published::PublishedCommand;
pub(crate) use registration::RegistrationCommand;
pub(crate) use report::ReportCommand;
pub(crate) use room::RoomCommand;
pub(crate) use s2s::S2sCommand;
pub(crate) use sender::SenderCommand;
pub(crate) use session::SessionCommand;
pub(crate) use stranger::StrangerCommand;
pub(crate) use token::TokenCommand;
pub(crate) use trace::TraceOptions;
pub(crate) use warning::WarningCommand;

use crate::{
    check,
    config::{CONFIG_VARIABLE, Configuration, Problems, Sources, add_flags, flags_of},
    data_dir::{DataDir, DataDirError},
    logs::Logs,
};

/// Hearth, an XMPP chat server.
#[derive(Debug, Parser)]
#[command(name = "hearth", version, max_term_width = 100)]
pub(crate) struct Cli {
    /// The command; without one, the server runs.
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) common: Common,
    #[command(flatten)]
    pub(crate) run: RunOptions,
}

/// Options of all commands.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// The configuration file [default: /etc/hearth/hearth.toml for an installed program, else hearth.toml].
    #[arg(long, global = true, value_name = "FILE", env = CONFIG_VARIABLE)]
    config: Option<PathBuf>,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the server.
    Run(RunOptions),
    /// Check configuration, database, certificates, ports, DNS, calls, compliance and limits, and say what to do.
    Check,
    /// Ask the running server whether it is ready for clients. The exit status is 0 if it is, and 1 if not.
    Health,
    /// Show the configuration.
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Accounts: add, list, change, export and import.
    #[command(subcommand)]
    Account(AccountCommand),
    /// Archives: the messages that users have received and sent.
    #[command(subcommand)]
    Archive(ArchiveCommand),
    /// Administrators: accounts that may use the console.
    #[command(subcommand)]
    Admin(AdminCommand),
    /// Tokens for programs that use the REST API.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Print a link with which somebody creates an account. Also lists and revokes such invitations.
    Invite(InviteCommand),
    /// Accounts that people have created themselves: where they came from, and their approval.
    #[command(subcommand)]
    Registration(RegistrationCommand),
    /// Uploaded files.
    #[command(subcommand)]
    File(FileCommand),
    /// Groups of accounts, which can appear in rosters.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Hosts: the domains that are served.
    #[command(subcommand)]
    Host(HostCommand),
    /// Directories (LDAP) with the accounts of hosts.
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// Addresses that are blocked after failed logins.
    #[command(subcommand)]
    Lockout(LockoutCommand),
    /// System properties: settings that change while the server runs.
    #[command(subcommand)]
    Property(PropertyCommand),
    /// Live sessions.
    #[command(subcommand)]
    Session(SessionCommand),
    /// Send a message to everybody who is online, or to some of them. The property greetings.message_of_the_day reaches
    /// the others, too.
    Announce(Announcement),
    /// Data that accounts publish, and that users publish at the service of a host.
    #[command(subcommand)]
    Published(PublishedCommand),
    /// Chat rooms.
    #[command(subcommand)]
    Room(RoomCommand),
    /// Audio and video calls: set up coturn, which relays them.
    #[command(subcommand)]
    Calls(CallsCommand),
    /// Groups and chat rooms of an Openfire server.
    #[command(subcommand)]
    Openfire(OpenfireCommand),
    /// Connections with the servers of other domains.
    #[command(subcommand, name = "s2s")]
    S2s(S2sCommand),
    /// Components: programs that serve a domain of their own, such as gateways to other networks.
    #[command(subcommand)]
    Component(ComponentCommand),
    /// Reports of spam and abuse by users.
    #[command(subcommand)]
    Report(ReportCommand),
    /// Addresses and domains that this server does not talk to, and shared lists of them.
    #[command(subcommand)]
    Blocklist(BlocklistCommand),
    /// Domains and accounts that write to strangers or hit limits.
    #[command(subcommand)]
    Sender(SenderCommand),
    /// Where is my message? Show the way of each message between two addresses, without its text.
    Trace(TraceOptions),
    /// Messages of strangers: refuse or hold them, and release those that are held.
    #[command(subcommand)]
    Stranger(StrangerCommand),
    /// Certificates of the hosts: list, import, request, order.
    #[command(subcommand, visible_alias = "cert")]
    Certificate(CertificateCommand),
    /// The cluster: all servers that share a database.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Warnings: failed servers, and problems with DNS and certificates.
    #[command(subcommand)]
    Warning(WarningCommand),
    /// Mail: test its settings.
    #[command(subcommand)]
    Mail(MailCommand),
    /// Print the latest log lines of the server.
    Log(LogOptions),
    /// Save everything in one file, while the server runs: accounts, messages, uploaded files, settings and keys.
    ///
    /// The backup does not contain the configuration file, or the files that it names.
    Backup(BackupOptions),
    /// Restore a backup while no server runs, also to another kind of database.
    Restore(RestoreOptions),
    /// Print a script with which a shell completes these commands.
    Completions {
        /// The shell that reads the script.
        shell: clap_complete::Shell,
    },
    /// Write the pages for `man`: one for the program, and one for each command.
    ManPages {
        /// Directory for the pages, such as /usr/local/share/man/man1.
        directory: PathBuf,
    },
}

/// Options of `hearth run`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct RunOptions {
    /// Write all listening addresses to this file, as JSON, once the server is ready.
    #[arg(long, value_name = "FILE")]
    pub(crate) ready_file: Option<PathBuf>,
}

/// Error that ends a command.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The operation failed: exit status 1.
    Operation(String),
    /// The command line or the configuration is wrong, or the database does not fit: exit status 2.
    Usage(String),
}

/// The parsed command line, with the sources of the configuration.
pub(crate) struct Invocation {
    pub(crate) cli: Cli,
    pub(crate) sources: Sources,
}

impl Invocation {
    /// Parses the arguments. Exits the process if they are invalid or ask for help.
    pub(crate) fn read() -> Self {
        let matches = add_flags(add_argument_help(Cli::command())).get_matches();
        let flags = flags_of(&matches);
        let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        let environment = std::env::vars_os().collect();
        let sources = Sources {
            file: cli.common.config.clone(),
            environment,
            flags,
        };
        Self { cli, sources }
    }

    pub(crate) fn configuration(&self) -> Result<Configuration, Failure> {
        Ok(self.sources.load(&crate::properties::catalogue())?)
    }
}

/// Runs any command except `run`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<(), Failure> {
    let output = Output {
        is_json: invocation.cli.common.json,
    };
    match command {
        Command::Config(command) => return config::run(command, invocation, output),
        Command::Completions { shell } => return shell::completions(shell),
        Command::ManPages { directory } => return shell::man_pages(&directory),
        _ => {}
    }
    let configuration = match invocation.sources.load(&crate::properties::catalogue()) {
        Err(problems) if matches!(command, Command::Check) => {
            return Err(check::invalid_configuration(&problems, output));
        }
        loaded => loaded?,
    };
    let logs = Logs::start("human", "warn").context("logging cannot be started")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("the runtime cannot be started")?;
    let done = runtime.block_on(run_on_backend(command, &configuration, output));
    logs.flush();
    done
}

async fn run_on_backend(command: Command, configuration: &Configuration, output: Output) -> Result<(), Failure> {
    if owner_process::is_current() {
        return Ok(owner_process::serve(configuration).await?);
    }
    if calls::is_secret_reader() {
        return calls::print_secret(configuration).await;
    }
    if matches!(command, Command::Check) {
        // The check has to see what the server's user sees.
        DataDir::new(&configuration.config.data_dir).become_owner()?;
        return check::run(configuration, output).await;
    }
    if matches!(command, Command::Health) {
        return health::run(&configuration.config, output).await;
    }
    if let Command::Restore(options) = &command {
        return backup::restore(options, configuration, output).await;
    }
    let mut backend = AdminBackend::find(configuration).await?;
    let done = match command {
        Command::Account(command) => account::run(command, &mut backend, output).await,
        Command::Invite(command) => invite::run(command, &mut backend, output).await,
        Command::File(command) => file::run(command, &mut backend, output).await,
        Command::Group(command) => group::run(command, &mut backend, output).await,
        Command::Host(command) => host::run(command, &mut backend, output).await,
        Command::Directory(command) => directory::run(command, &mut backend, output).await,
        Command::Lockout(command) => lockout::run(command, &mut backend, output).await,
        Command::Archive(command) => archive::run(command, &mut backend, output).await,
        Command::Admin(command) => admin::run(command, &mut backend, output).await,
        Command::Token(command) => token::run(command, &mut backend, output).await,
        Command::Property(command) => property::run(command, &mut backend, output).await,
        Command::Session(command) => session::run(command, &mut backend, output).await,
        Command::Announce(new) => announce::run(new, &mut backend, output).await,
        Command::Log(options) => log::run(&options, &mut backend, output).await,
        Command::Mail(command) => mail::run(command, &mut backend, output).await,
        Command::Backup(options) => backup::run(&options, &mut backend, output).await,
        Command::Published(command) => published::run(command, &mut backend, output).await,
        Command::Room(command) => room::run(command, &mut backend, output).await,
        Command::Calls(command) => calls::run(command, &mut backend, output).await,
        Command::Openfire(command) => openfire::run(command, &mut backend, output).await,
        Command::S2s(command) => s2s::run(command, &mut backend, output).await,
        Command::Component(command) => component::run(command, &mut backend, output).await,
        Command::Registration(command) => registration::run(command, &mut backend, output).await,
        Command::Blocklist(command) => blocklist::run(command, &mut backend, output).await,
        Command::Report(command) => report::run(command, &mut backend, output).await,
        Command::Trace(options) => trace::run(options, &mut backend, output).await,
        Command::Sender(command) => sender::run(command, &mut backend, output).await,
        Command::Stranger(command) => stranger::run(command, &mut backend, output).await,
        Command::Certificate(command) => certificate::run(command, &mut backend, output).await,
        Command::Cluster(command) => cluster::run(command, &mut backend, output).await,
        Command::Warning(command) => warning::run(command, &mut backend, output).await,
        Command::Completions { .. }
        | Command::ManPages { .. }
        | Command::Run(_)
        | Command::Check
        | Command::Health
        | Command::Config(_)
        | Command::Restore(_) => {
            unreachable!("handled above")
        }
    };
    let closed = backend.close().await;
    done?;
    Ok(closed?)
}

impl Failure {
    /// Prints the error on standard error and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        let (text, status) = match self {
            Self::Operation(text) => (text, 1),
            Self::Usage(text) => (text, 2),
        };
        for line in text.lines() {
            eprintln!("hearth: {line}");
        }
        ExitCode::from(status)
    }
}

impl From<Problems> for Failure {
    fn from(problems: Problems) -> Self {
        Self::Usage(problems.to_string())
    }
}

impl From<DataDirError> for Failure {
    fn from(error: DataDirError) -> Self {
        Self::Operation(error.to_string())
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        let text = format!("{error:#}");
        match error.downcast_ref() {
            None | Some(SchemaError::OldServerRuns { .. }) => Self::Operation(text),
            // Another try does not help, so systemd must not restart the server.
            Some(_) => Self::Usage(text),
        }
    }
}
