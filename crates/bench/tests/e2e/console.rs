//! `bench console` with small numbers: the pages that it asks for exist.

use crate::support::{BENCH, server};
use std::process::Command;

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
