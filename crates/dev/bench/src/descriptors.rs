//! Raises the open file limit (`RLIMIT_NOFILE`) to allow one socket per session.

use anyhow::ensure;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// File descriptors set aside for the database, pipes and timers.
const RESERVED_FDS: u64 = 150;

/// Raises the open file limit for `sessions` as far as the system allows, and returns the number of sessions that fit.
///
/// Child processes spawned afterward inherit the limit.
pub fn raise_limit(sessions: usize) -> anyhow::Result<usize> {
    let required = sessions as u64 + RESERVED_FDS;
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    if soft >= required {
        return Ok(sessions);
    }
    if hard < required && setrlimit(Resource::RLIMIT_NOFILE, required, required).is_ok() {
        return Ok(sessions);
    }
    let limit = hard.min(required);
    setrlimit(Resource::RLIMIT_NOFILE, limit, hard)?;
    Ok(usize::try_from(limit.saturating_sub(RESERVED_FDS))?)
}

/// Like [`raise_limit`], but fails if not all sessions fit.
pub fn ensure_limit(sessions: usize) -> anyhow::Result<()> {
    let capacity = raise_limit(sessions)?;
    ensure!(
        capacity >= sessions,
        "the open file limit allows only {capacity} of {sessions} sessions; raise it (ulimit -Hn) or use fewer sessions"
    );
    Ok(())
}
