//! Process-wide setup (TLS provider, umask, huge pages, open file limit and panic hook), installation paths and
//! in-place restart.

use std::{
    os::unix::process::CommandExt as _,
    panic,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    stat::{Mode, umask},
};

/// Installs the TLS provider for all crates.
pub(crate) fn install_tls_provider() {
    // Fails only if a provider is already installed, in which case it is this same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// Returns the directory of files shipped with the binary: `/usr/share/hearth` for `/usr/bin/hearth`, or
/// `target/share/hearth` for `target/debug/hearth`.
pub(crate) fn share_directory() -> PathBuf {
    let executable = std::env::current_exe().unwrap_or_default();
    let prefix = executable.ancestors().nth(2).unwrap_or(Path::new("/usr"));
    prefix.join("share/hearth")
}

/// Makes new files, such as databases, keys and sockets, accessible only to their owner.
pub(crate) fn restrict_umask() {
    umask(Mode::from_bits_truncate(0o077));
}

/// Disables transparent huge pages. Freed memory stays resident inside huge pages, which can double memory usage and
/// makes it vary between runs.
pub(crate) fn disable_huge_pages() {
    // Old kernels do not support this call. The only consequence is higher memory usage.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
}

/// Raises the open file limit as far as allowed, since every client needs a descriptor. Returns the new limit.
pub(crate) fn raise_file_limit() -> u64 {
    let (soft, hard) = file_limit();
    // macOS reports an unlimited hard limit, but rejects a soft limit above OPEN_MAX (10,240).
    let wanted = if cfg!(target_os = "macos") {
        hard.min(10_240).max(soft)
    } else {
        hard
    };
    match setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) {
        Ok(()) => wanted,
        Err(error) => {
            tracing::warn!(%error, soft, hard, "failed to raise the open file limit");
            soft
        }
    }
}

/// Returns the soft and hard open file limits.
pub(crate) fn file_limit() -> (u64, u64) {
    getrlimit(Resource::RLIMIT_NOFILE).unwrap_or_default()
}

/// Installs a hook that counts panics and logs their location. A panic only terminates its own task.
///
/// The panic message is omitted because it may contain client data.
pub(crate) fn install_panic_hook() {
    panic::set_hook(Box::new(|info| {
        base::metrics::PANICS.increment();
        let location = info.location().map_or_default(ToString::to_string);
        let thread = std::thread::current();
        tracing::error!(
            location,
            thread = thread.name().unwrap_or_default(),
            "a task panicked: this is a bug"
        );
    }));
}

/// Environment variable that passes the setup wizard's access token across a restart. The leading underscore keeps it
/// from being parsed as a configuration key.
const SETUP_TOKEN: &str = "_HEARTH_SETUP_TOKEN";

/// Returns the setup token inherited from before a restart, if any.
pub(crate) fn setup_token() -> Option<String> {
    std::env::var(SETUP_TOKEN).ok().filter(|token| !token.is_empty())
}

/// Re-executes the binary in place with the same arguments. Returns only on failure.
pub(crate) fn restart(setup_token: &str) -> anyhow::Error {
    let program = match std::env::current_exe() {
        Ok(program) => program,
        Err(error) => return anyhow::Error::new(error).context("failed to restart: executable not found"),
    };
    let error = Command::new(&program)
        .args(std::env::args_os().skip(1))
        .env(SETUP_TOKEN, setup_token)
        .exec();
    anyhow::Error::new(error).context(format!("failed to restart {}", program.display()))
}
