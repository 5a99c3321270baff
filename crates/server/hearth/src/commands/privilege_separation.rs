//! Privilege separation for commands run as root (`sudo hearth …`) while the server is stopped and its data directory
//! belongs to another user.
//!
//! The command stays root so that it can access the files named in its arguments. A child process opens the database as
//! the data directory's owner, so that any new files belong to that user. The child's standard input is a socket, on
//! which it serves the same protocol as the control socket.

use std::{
    env, io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net,
    },
};

use anyhow::{Context, bail, ensure};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    process::{Child, Command},
};
use tokio_util::sync::CancellationToken;

use super::Backend;
use crate::{
    config::{Configuration, DataDir},
    control,
};

/// Environment variable that marks the child process. The leading underscore keeps it from being parsed as a
/// configuration key.
const MARKER_VARIABLE: &str = "_HEARTH_OWNER_PROCESS";
/// Byte that the child sends once the database is open.
const READY: u8 = 1;
/// Error reported by the parent. The child has already printed the cause.
const FAILURE_MESSAGE: &str = "failed to access the database as the owner of the data directory";

/// Handle to the child process, which exits when its connection is closed.
pub(crate) struct OwnerProcess(Child);

impl OwnerProcess {
    /// Spawns the child and waits until it has opened the database.
    pub(super) async fn start() -> anyhow::Result<(Self, UnixStream)> {
        let (mut ours, theirs) = UnixStream::pair()?;
        // Pass the same arguments so that the child loads the same configuration.
        let process = Command::new(env::current_exe()?)
            .args(env::args_os().skip(1))
            .env(MARKER_VARIABLE, "1")
            .stdin(OwnedFd::from(theirs.into_std()?))
            .spawn()
            .context(FAILURE_MESSAGE)?;
        let process = Self(process);
        if ours.read_u8().await.is_err() {
            process.wait().await?;
            bail!(FAILURE_MESSAGE);
        }
        Ok((process, ours))
    }

    /// Waits for the child to close the database and exit.
    pub(super) async fn wait(mut self) -> anyhow::Result<()> {
        ensure!(self.0.wait().await?.success(), FAILURE_MESSAGE);
        Ok(())
    }
}

/// Returns whether the current process is the child.
pub(super) fn is_child() -> bool {
    env::var_os(MARKER_VARIABLE).is_some()
}

/// Serves the parent's requests. This is the child's entry point.
pub(super) async fn serve(configuration: &Configuration, may_create: bool) -> anyhow::Result<()> {
    DataDir::new(&configuration.config.data_dir).switch_to_owner_user()?;
    let mut stream = UnixStream::from_std(net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))?;
    let (cli::Connection::Database(api, _), backend) = Backend::connect(configuration, may_create).await? else {
        bail!("the server has just started: run the command again");
    };
    stream.write_u8(READY).await?;
    // The parent reports connection errors.
    let _ = control::serve_connection(stream, api, &CancellationToken::new()).await;
    backend.close().await
}
