//! XML stream parsing and serialization (RFC 6120 §4, §11): decodes bytes into [`Frame`]s, and encodes stanzas and
//! elements as bytes.
//!
//! Input is never forwarded verbatim. It is always re-serialized from the parsed values, so a downstream parser cannot
//! interpret it differently than we did.
//!
//! - `token` finds token boundaries, even across input chunks.
//! - `tag`, `name` and `text` strictly parse individual tokens.
//! - `builder` and `scope` validate nesting, attributes and namespaces.
//! - `canonical` serializes stanza children, and `tree` builds element trees.
//! - `tokenizer` drives the steps above and yields frames.
//! - `skipper` discards the rest of a stanza that exceeds a limit.
//! - `reader` reads large documents one element at a time.

mod builder;
mod canonical;
mod declaration;
mod document;
mod errors;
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
pub use head::{MAX_ID_BYTES, MAX_LANG_BYTES};
pub use header::StreamHeader;
pub use limits::Limits;
pub(crate) use peek::{plain_content, root_attribute};
pub use reader::{DocumentPart, DocumentReader};
pub use text::is_xml_char;
pub use tokenizer::{Frame, MalformedStanza, Tokenizer};
