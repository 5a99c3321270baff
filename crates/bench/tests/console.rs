//! `bench console` with small numbers: the pages that it asks for exist.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod support;

use std::process::Command;
use support::{BENCH, server};

#[test]
fn every_page_of_the_console_is_measured() {
    let mut bench = Command::new(BENCH);
    bench.args("console --accounts 800 --sessions 2 --times 1 --without-postgres --hearth".split(' '));
    let output = bench.arg(server()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        String::from_utf8(output.stdout)
            .unwrap()
            .contains("accounts, from the middle")
    );
}
