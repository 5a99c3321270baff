//! The file descriptor limit of a test process.

use std::sync::Once;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The highest limit that macOS accepts.
const TARGET_LIMIT: u64 = 10_240;

/// Raises the soft limit toward `TARGET_LIMIT`, as far as the hard limit allows. `cargo test` runs one server per core
/// in a single process, which exhausts the usual defaults of 256 and 1,024.
pub fn raise_limit() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("failed to read the file descriptor limit");
        setrlimit(Resource::RLIMIT_NOFILE, TARGET_LIMIT.clamp(soft, hard), hard)
            .expect("failed to raise the file descriptor limit");
    });
}
