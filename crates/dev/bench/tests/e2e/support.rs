//! Programs for tests with real servers.

use std::path::PathBuf;

pub(crate) const BENCH: &str = env!("CARGO_BIN_EXE_bench");

/// Path of the server: HEARTH_BIN, or `hearth` in the directory of `bench`.
pub(crate) fn server() -> PathBuf {
    let beside = || PathBuf::from(BENCH).with_file_name("hearth");
    let server = std::env::var_os("HEARTH_BIN").map_or_else(beside, PathBuf::from);
    let what_to_do = "run `cargo build -p hearth`, or everything by `cargo xtask test`";
    assert!(server.exists(), "{} does not exist: {what_to_do}", server.display());
    server
}
