//! Space on the disk for the build, and what earlier builds have left there.

use std::path::Path;
use std::process::Command;

use crate::command;

/// Free space in KiB below which the build keeps no incremental data. They take up to 8 GB, and the rest of a first build
/// 5 GB.
const SPACE_FOR_INCREMENTAL: u64 = 20 * 1024 * 1024;

/// Whether the disk of the target directory is too full for incremental data. They make later builds faster.
pub(super) fn is_nearly_full(target: &Path) -> bool {
    let mut df = Command::new("df");
    let printed = command::output(df.args(["--output=avail", "-k"]).arg(target));
    let free: Option<u64> = printed.ok().and_then(|text| text.lines().nth(1)?.trim().parse().ok());
    free.is_some_and(|free| free < SPACE_FOR_INCREMENTAL)
}

/// Whether an earlier build of the server has left incremental data. Those of this program do not count.
pub(super) fn has_incremental_data(target: &Path) -> bool {
    let mut entries = target
        .join("debug/incremental")
        .read_dir()
        .into_iter()
        .flatten()
        .flatten();
    entries.any(|entry| entry.file_name().to_string_lossy().starts_with("protocol-"))
}
