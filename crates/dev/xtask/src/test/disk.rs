//! Disk checks that decide whether to use incremental compilation.

use std::path::Path;
use std::process::Command;

use crate::command;

/// Minimum free space for incremental compilation, in KiB. The incremental cache takes up to 8 GB, on top of 5 GB for a
/// clean build.
const SPACE_FOR_INCREMENTAL: u64 = 20 * 1024 * 1024;

/// Returns whether the filesystem holding `target` has too little space for the incremental cache.
pub(super) fn is_nearly_full(target: &Path) -> bool {
    let mut df = Command::new("df");
    let stdout = command::output(df.args(["--output=avail", "-k"]).arg(target));
    let free: Option<u64> = stdout.ok().and_then(|text| text.lines().nth(1)?.trim().parse().ok());
    free.is_some_and(|free| free < SPACE_FOR_INCREMENTAL)
}

/// Returns whether a previous server build left an incremental cache. Looks for the `protocol` crate specifically,
/// because building xtask itself also creates cache entries.
pub(super) fn has_incremental_data(target: &Path) -> bool {
    let mut entries = target
        .join("debug/incremental")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with("protocol-"))
}
