//! Integration tests for the tokenizer: hostile input, canonicalization, chunk boundaries, and differential testing
//! against an independent strict parser.
#![allow(clippy::unwrap_used)]

mod agreement;
mod canonical;
mod chunks;
mod generator;
mod headers;
mod hostile;
mod idle;
mod large_stanzas;
mod oracle;
mod stanzas;

use protocol::{
    StreamCondition, ns,
    stream::{Frame, Limits, Tokenizer},
};

/// Header of a client stream.
const OPEN: &str = "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' to='example.org' version='1.0'>";

/// The result of tokenizing some input.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// Each frame as XML, or `open` and `close` for the stream's own tags.
    frames: Vec<String>,
    error: Option<StreamCondition>,
    /// Bytes fed to the tokenizer before the input ran out or an error occurred.
    consumed: usize,
}

/// Tokenizes `bytes` as a client stream, in chunks of `chunk` bytes.
fn read(bytes: &[u8], chunk: usize, limits: Limits) -> Outcome {
    read_with(&mut Tokenizer::new(ns::CLIENT, limits), bytes, chunk)
}

fn read_with(tokenizer: &mut Tokenizer, bytes: &[u8], chunk: usize) -> Outcome {
    let mut outcome = Outcome {
        frames: Vec::new(),
        error: None,
        consumed: 0,
    };
    for part in bytes.chunks(chunk) {
        outcome.consumed += part.len();
        let mut input = part;
        loop {
            match tokenizer.next(&mut input) {
                Ok(Some(frame)) => outcome.frames.push(describe(&frame)),
                Ok(None) => break,
                Err(error) => {
                    assert!(input.is_empty(), "input after an error is discarded");
                    outcome.error = Some(error.condition);
                    return outcome;
                }
            }
        }
        assert!(input.is_empty(), "all input is consumed");
    }
    outcome
}

fn describe(frame: &Frame) -> String {
    match frame {
        Frame::Open(_) => "open".into(),
        Frame::Stanza(stanza) => stanza.to_xml(),
        Frame::Malformed(malformed) => format!("{} {}", malformed.error.condition.as_str(), malformed.stanza.to_xml()),
        Frame::Element(element) => element.to_xml(),
        Frame::Close => "close".into(),
    }
}
