//! `bench under`: the internal launcher used by [`crate::child`].

use std::ffi::OsString;

/// Exec a program so that it exits when the parent process does.
#[derive(Debug, clap::Args)]
pub(super) struct UnderArgs {
    /// User to run the program as.
    #[arg(long)]
    user: Option<String>,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

impl UnderArgs {
    pub(super) fn execute(&self) -> anyhow::Result<()> {
        crate::child::exec_program(self.user.as_deref(), &self.program)
    }
}
