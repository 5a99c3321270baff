//! Runs the committed inputs of each target.
#![allow(clippy::unwrap_used, missing_docs)]

use fuzz::{TARGETS, Target};

fn replay(name: &str) {
    let target = Target::named(name).unwrap();
    let mut has_got_through = false;
    for (path, input) in target.corpus() {
        // Shown only after a failure. The last line names its input.
        println!("{}", path.display());
        has_got_through |= (target.run)(&input);
    }
    assert!(
        has_got_through,
        "no input gets all the way, so fuzzing would find little"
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
