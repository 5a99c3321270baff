//! Runs `bench integrations` for a moment with a real server. Checks that all events arrive, never the figures.

use crate::support::{BENCH, server};
use std::process::Command;

#[test]
fn messages_pass_the_rules_and_reach_the_webhook() {
    let mut bench = Command::new(BENCH);
    bench.args("integrations --rate 100 --seconds 0.5 --rounds 1 --server-bin".split(' '));
    let output = bench.arg(server()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8(output.stdout).unwrap().contains("100 rules"));
}
