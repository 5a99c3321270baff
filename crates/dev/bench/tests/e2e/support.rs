//! Locates the binaries used by the end-to-end tests.

use std::path::PathBuf;

pub(crate) const BENCH: &str = env!("CARGO_BIN_EXE_bench");

/// Returns the path to the server binary: `HEARTH_BIN` if set, otherwise `hearth` next to `bench`.
pub(crate) fn server() -> PathBuf {
    let sibling = || PathBuf::from(BENCH).with_file_name("hearth");
    let server = std::env::var_os("HEARTH_BIN").map_or_else(sibling, PathBuf::from);
    let hint = "run `cargo build -p hearth` first, or use `cargo xtask test`";
    assert!(server.exists(), "{} does not exist: {hint}", server.display());
    server
}
