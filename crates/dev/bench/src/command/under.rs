//! `bench under`: internal command for starting child processes, see [`crate::child`].

use std::ffi::OsString;

/// Replace this process by another program, which ends when the parent ends.
#[derive(Debug, clap::Args)]
pub(super) struct Under {
    /// User that runs the program.
    #[arg(long)]
    user: Option<String>,
    /// The program and its arguments.
    #[arg(last = true, required = true)]
    program: Vec<OsString>,
}

impl Under {
    pub(super) fn execute(&self) -> anyhow::Result<()> {
        crate::child::become_program(self.user.as_deref(), &self.program)
    }
}
