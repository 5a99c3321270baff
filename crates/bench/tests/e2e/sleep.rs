//! Runs `bench sleep` with a few phones in a real server. Checks that they are woken, never the figures.

use crate::support::{BENCH, server};
use std::process::Command;

#[test]
fn phones_fall_asleep_in_rooms_and_are_woken() {
    let mut bench = Command::new(BENCH);
    bench.args([
        "sleep",
        "--groups",
        "1",
        "--rooms",
        "2",
        "--messages",
        "3",
        "--server-bin",
    ]);
    let output = bench.arg(server()).output().unwrap();
    let figures = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(figures.matches(" bytes").count(), 4, "{figures}");
}
