//! The server's output, as a parser of others sees it.

use rxml::{Options, Parse, Parser, WithOptions};

/// Panics unless these bytes are one well-formed element.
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
