//! Tests that the tokenizer's output is independent of chunk boundaries.

use proptest::prelude::*;
use protocol::{
    ns,
    stream::{Limits, Tokenizer},
};

use super::{OPEN, describe, generator};

/// Tokenizes `bytes` split at the offsets in `cuts`. `limits` takes effect after the stream header.
fn frames(bytes: &[u8], cuts: &[usize], limits: Limits) -> Vec<String> {
    let mut tokenizer = Tokenizer::new(ns::CLIENT, Limits::client());
    let mut frames = Vec::new();
    let mut rest = bytes;
    let mut done = 0;
    for cut in cuts.iter().copied().chain([bytes.len()]) {
        let (mut part, after) = rest.split_at(cut - done);
        (rest, done) = (after, cut);
        loop {
            match tokenizer.next(&mut part) {
                Ok(Some(frame)) => {
                    frames.push(describe(&frame));
                    tokenizer.set_limits(limits);
                }
                Ok(None) => break,
                Err(error) => {
                    frames.push(format!("{error:?}"));
                    break;
                }
            }
        }
    }
    frames
}

/// Generates either the default limits or tight ones, which can trip at any point in a stanza or while skipping it.
fn limits() -> impl Strategy<Value = Limits> {
    let stanza_bytes = prop_oneof![Just(Limits::client().stanza_bytes), 1..200_usize];
    let nodes = prop_oneof![Just(Limits::client().nodes), 1..8_usize];
    (stanza_bytes, 0..200_usize, nodes).prop_map(|(stanza_bytes, skipped_bytes, nodes)| Limits {
        stanza_bytes,
        skipped_bytes,
        nodes,
        ..Limits::client()
    })
}

proptest! {
    // `PROPTEST_CASES` can raise the number of cases.
    #![proptest_config(ProptestConfig {
        cases: ProptestConfig::default().cases.max(1000),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn chunk_boundaries_do_not_affect_frames(
        bytes in generator::damaged(),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..12),
        limits in limits(),
    ) {
        let mut cuts: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).collect();
        cuts.sort_unstable();
        prop_assert_eq!(frames(&bytes, &cuts, limits), frames(&bytes, &[], limits));
    }
}

#[test]
fn chunk_can_end_at_any_byte() {
    for inside in [
        "<>",
        "</>",
        "<a'>'/>",
        "<!-- -->",
        "<![CDATA[x]]>",
        "<![cdata[x]]>",
        "<?x?>",
        "<?>",
        "<\0",
        "<message><>",
        "<message></>",
        "<message><!x>",
        "<message id='>'/>",
        "<message>]]></message>",
        "<message>\u{1f600}&#13;\r\n</message>",
        "<message><![CDATA[]]]]></message>",
        "<message><a:b xmlns:a='u'/></message>",
    ] {
        let stream = [OPEN, inside].concat();
        // Hit the size limit at every offset, and also try a limit that the input fits within.
        let sizes = (1..inside.len() + 2).flat_map(|stanza_bytes| [0, 5, 100].map(|skipped| (stanza_bytes, skipped)));
        for (stanza_bytes, skipped_bytes) in sizes {
            let limits = Limits {
                stanza_bytes,
                skipped_bytes,
                ..Limits::client()
            };
            let whole = frames(stream.as_bytes(), &[], limits);
            let single = (OPEN.len()..stream.len()).map(|cut| vec![cut]);
            for cuts in single.chain([(OPEN.len()..stream.len()).collect()]) {
                let frames = frames(stream.as_bytes(), &cuts, limits);
                assert_eq!(
                    frames, whole,
                    "{inside} split at {cuts:?}, stanza_bytes={stanza_bytes}, skipped_bytes={skipped_bytes}"
                );
            }
        }
    }
}
