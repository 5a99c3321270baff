//! Validates the server's output with an independent XML parser.

use rxml::{Options, Parse, Parser, WithOptions};

/// Panics unless `xml` is a single well-formed element.
pub(crate) fn assert_well_formed(xml: &[u8]) {
    let mut parser = Parser::with_options(Options {
        max_token_length: 1 << 24,
        ..Options::default()
    });
    let mut rest = xml;
    loop {
        match parser.parse(&mut rest, true) {
            Ok(Some(_)) => {}
            Ok(None) => return,
            Err(error) => panic!("not well-formed ({error:?}): {}", String::from_utf8_lossy(xml)),
        }
    }
}
