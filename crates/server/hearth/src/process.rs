//! Process-wide initialisation: TLS provider, file permissions, memory pages, file limit, panic hook; and the restart.

use std::{os::unix::process::CommandExt as _, panic, process::Command};

use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    stat::{Mode, umask},
};

/// Installs the TLS provider for all crates.
pub(crate) fn install_tls_provider() {
    // Fails only if a provider is installed already, which is then the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// Makes new files readable for their owner only: databases, keys, sockets.
pub(crate) fn write_for_owner_only() {
    umask(Mode::from_bits_truncate(0o077));
}

/// Keeps the kernel from using huge pages. Memory that is free again stays in them, so that the server would need up to
/// twice as much, and another amount after each start.
pub(crate) fn disable_huge_pages() {
    // An old kernel does not know the request. Then the server only needs more memory.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Raises the limit of open files to the allowed maximum, because each client needs one. Returns the new limit.
pub(crate) fn raise_file_limit() -> u64 {
    let (soft, hard) = file_limit();
    // macOS reports an unlimited hard limit, but rejects a soft limit above `OPEN_MAX`.
    let wanted = if cfg!(target_os = "macos") {
        hard.min(10_240).max(soft)
    } else {
        hard
    };
    match setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::warn!(%error, soft, hard, "could not raise the limit of open files");
            soft
        }
    }
}

/// Soft and hard limit of open files.
pub(crate) fn file_limit() -> (u64, u64) {
    getrlimit(Resource::RLIMIT_NOFILE).unwrap_or_default()
}

/// Counts panics and logs their location. The message is left out, because it may quote data from a client. A panic
/// ends one task only.
pub(crate) fn count_panics() {
    panic::set_hook(Box::new(|info| {
        base::metrics::PANICS.increment();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let thread = std::thread::current();
        tracing::error!(
            location,
            thread = thread.name().unwrap_or_default(),
            "a task panicked: this is a bug"
        );
    }));
}

/// Environment variable that passes the set-up token to the restarted process. It is not a setting, so it does not
/// begin with `HEARTH_`.
const SETUP_TOKEN: &str = "_HEARTH_SETUP_TOKEN";

/// Token of a set-up that began before the restart.
pub(crate) fn setup_token() -> Option<String> {
    std::env::var(SETUP_TOKEN).ok().filter(|token| !token.is_empty())
}

/// Restarts the program in the same process, with the same arguments. Returns only on failure.
pub(crate) fn restart(setup_token: &str) -> anyhow::Error {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return anyhow::Error::new(error).context("cannot restart: the program file was not found"),
    };
    let error = Command::new(&program)
        .args(std::env::args_os().skip(1))
        .env(SETUP_TOKEN, setup_token)
        .exec();
    anyhow::Error::new(error).context(format!("{} cannot be restarted", program.display()))
}
