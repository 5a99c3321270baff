//! XMPP data types and parsers: JIDs, stanzas, errors, XML tokens, stream headers, SASL exchanges and, in [`xep`], a
//! module of payload types for each XEP.
//!
//! This crate is sans-I/O (no tokio, files, sockets or clock) and is fuzz-tested. Start with [`Stanza`], then read
//! [`stream::Tokenizer`], which turns bytes into stanzas.

pub mod element;
pub mod error;
pub mod jid;
pub mod ns;
pub mod sasl;
pub mod stanza;
pub mod stream;
pub mod xep;

pub use element::Element;
pub use error::{Condition, ErrorType, StanzaError, StreamCondition, StreamError};
pub use jid::{Jid, JidError};
pub use stanza::{Child, Children, IqType, Kind, MessageType, PresenceType, Stanza};

use xep::Xep;

/// XEPs used throughout the server rather than by a single feature.
pub const XEPS: &[Xep] = &[Xep(4, "2.13.2"), Xep(82, "1.1.1")];
