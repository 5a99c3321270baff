//! Replays each target's checked-in corpus as a regression test.
#![allow(clippy::unwrap_used, missing_docs)]

use fuzz::{TARGETS, Target};

fn replay(name: &str) {
    let target = Target::by_name(name).unwrap();
    let mut reached_happy_path = false;
    for (path, input) in target.corpus() {
        // Output is shown only on failure, where the last line identifies the failing input.
        println!("{}", path.display());
        reached_happy_path |= (target.run)(&input);
    }
    assert!(
        reached_happy_path,
        "no corpus input completes the happy path, so fuzzing would have poor coverage"
    );
}

macro_rules! replays {
    ($($name:ident)*) => {
        $(#[test]
        fn $name() {
            replay(stringify!($name));
        })*

        #[test]
        fn each_target_is_replayed() {
            let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(names, [$(stringify!($name)),*]);
        }
    };
}

replays!(stanzas bosh websocket dialback socks5 import backup tokenizer agreement jid);
