//! Commands of root while the server of another user is stopped, as with `sudo hearth …`.
//!
//! The command stays root, for the files that its arguments name. A second process opens the database as the owner of
//! the data directory, so that new files there belong to that user. It answers on its standard input, which is a
//! socket, as a server does on its control socket.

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

/// Environment variable that marks the second process. It is not a setting, so it does not begin with `HEARTH_`.
const MARK: &str = "_HEARTH_OWNER_PROCESS";
/// Byte that the second process sends when the database is open.
const READY: u8 = 1;
/// Error of the command. The second process has printed the reason before.
const FAILED: &str = "the database could not be used as the owner of the data directory";

/// The second process. It ends when the connection with it is closed.
pub(crate) struct OwnerProcess(Child);

impl OwnerProcess {
    /// Starts the process, and waits until it has opened the database.
    pub(super) async fn start() -> anyhow::Result<(Self, UnixStream)> {
        let (mut ours, theirs) = UnixStream::pair()?;
        // With the same arguments, it has the same configuration.
        let process = Command::new(env::current_exe()?)
            .args(env::args_os().skip(1))
            .env(MARK, "1")
            .stdin(OwnedFd::from(theirs.into_std()?))
            .spawn()
            .context(FAILED)?;
        let process = Self(process);
        if ours.read_u8().await.is_err() {
            process.wait().await?;
            bail!(FAILED);
        }
        Ok((process, ours))
    }

    /// Waits until the process has closed the database.
    pub(super) async fn wait(mut self) -> anyhow::Result<()> {
        ensure!(self.0.wait().await?.success(), FAILED);
        Ok(())
    }
}

/// Returns whether this is the second process.
pub(super) fn is_current() -> bool {
    env::var_os(MARK).is_some()
}

/// Runs in the second process: answers the requests of the command.
pub(super) async fn serve(configuration: &Configuration, may_create: bool) -> anyhow::Result<()> {
    DataDir::new(&configuration.config.data_dir).become_owner()?;
    let mut stream = UnixStream::from_std(net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))?;
    let (cli::Connection::Database(api, _), backend) = Backend::find(configuration, may_create).await? else {
        bail!("the server has just started: run the command again");
    };
    stream.write_u8(READY).await?;
    // If the connection fails, the command reports that.
    let _ = control::serve_connection(stream, api, &CancellationToken::new()).await;
    backend.close().await
}
