//! Streams as data: bytes become [`Frame`]s, and stanzas and elements become bytes (RFC 6120 §4, §11).
//!
//! | step | module |
//! |---|---|
//! | find the ends of tags and texts, over chunk borders | `token` |
//! | parse one token strictly | `tag`, `name`, `text` |
//! | check tags, attributes and namespaces together | `builder`, `scope` |
//! | write children of stanzas, or build a tree | `canonical`, `tree` |
//! | return frames | `tokenizer` |
//! | read past a stanza that exceeds a limit | `skipper` |
//! | read large documents element by element | `reader` |
//!
//! Input of a peer is never forwarded as it was written. This crate writes it again from the parsed values, so that two
//! parsers in a row cannot understand it differently.

mod builder;
mod canonical;
mod declaration;
mod document;
mod fault;
mod head;
mod header;
pub mod limits;
mod name;
mod peek;
mod reader;
mod root;
mod scope;
mod skipper;
mod tag;
mod text;
mod token;
mod tokenizer;
pub mod tree;
pub mod writer;

pub(crate) use document::parse_stored;
pub use document::{document, is_too_complex};
pub(crate) use head::stanza_from_element;
pub use head::{ID_BYTES, LANG_BYTES};
pub use header::StreamHeader;
pub use limits::Limits;
pub(crate) use peek::{first_attribute, plain_content};
pub use reader::{DocumentPart, DocumentReader};
pub use text::is_character;
pub use tokenizer::{Frame, Malformed, Tokenizer};
