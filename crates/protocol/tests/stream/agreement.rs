//! Differential tests against rxml, an independent strict parser. Anything the tokenizer accepts, rxml must accept and
//! interpret identically.

use proptest::prelude::*;

use super::{generator, oracle};

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn agrees_on_valid_streams(stream in generator::stream()) {
        oracle::check(stream.as_bytes());
    }

    #[test]
    fn agrees_on_damaged_streams(bytes in generator::damaged()) {
        oracle::check(&bytes);
    }

    #[test]
    fn agrees_on_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        oracle::check(&bytes);
    }
}

/// Covers inputs that have tripped up this parser or others in the past.
#[test]
fn agrees_on_known_edge_cases() {
    let open = super::OPEN;
    for inside in [
        "<message><body>\u{1f600}</body></message>",
        "<message xmlns:a='u' xmlns:b='u'><x a:y='1'/><x b:y='2'/></message>",
        "<message><a xmlns='jabber:client&#10;x'/></message>",
        "<message\r\n>\r\n<a b='\r\n'\r\n/>\r\n</message\r\n>",
    ] {
        oracle::check([open, inside].concat().as_bytes());
    }
    for before in [
        "\u{feff}",
        " ",
        "\u{feff}\r\n\t",
        "<?xml version='1.0'?> ",
        " <?xml version='1.0'?>",
    ] {
        oracle::check([before, open, "<message/>"].concat().as_bytes());
    }
}
