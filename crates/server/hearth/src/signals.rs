//! Translates Unix signals into lifecycle commands.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signal streams for SIGTERM, SIGINT, SIGHUP and SIGUSR2.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    user2: Signal,
}

/// The action that a signal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Stop,
    Reload,
    Restart,
}

impl Signals {
    /// Installs the handlers, after which these signals no longer terminate the process.
    pub(crate) fn install() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            user2: signal(SignalKind::user_defined2())?,
        })
    }

    pub(crate) async fn next(&mut self) -> Command {
        tokio::select! {
            _ = self.terminate.recv() => Command::Stop,
            _ = self.interrupt.recv() => Command::Stop,
            _ = self.hangup.recv() => Command::Reload,
            _ = self.user2.recv() => Command::Restart,
        }
    }

    /// Waits for a stop signal, ignoring all other signals.
    pub(crate) async fn wait_for_stop(&mut self) {
        while self.next().await != Command::Stop {}
    }
}
