//! Runs `bench sources` with a few people in a real server. Checks that all log in and are compared, never the figures.

use crate::support::{BENCH, server};
use std::process::Command;

#[test]
fn people_log_in_with_tokens_and_during_comparisons() {
    let mut bench = Command::new(BENCH);
    bench.args("sources --people 20 --accounts 2 --rate 5 --seconds 0.1 --rounds 1 --server-bin".split(' '));
    let output = bench.arg(server()).output().unwrap();
    let figures = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(figures.matches("ratio").count(), 2, "{figures}");
    assert_eq!(figures.matches("person of the source").count(), 3, "{figures}");
}
