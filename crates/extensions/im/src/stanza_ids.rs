//! XEP-0359: Unique and Stable Stanza IDs. Announces that accounts give ids to messages.
//!
//! The router adds the ids when it stores a message (`routing/router/src/message_store.rs`). `sanitize` removes forged ones.

use protocol::ns;
use router::{Disco, Feature, Xep};

/// Announces stanza ids.
pub(crate) struct StanzaIds;

impl Feature for StanzaIds {
    fn name(&self) -> &'static str {
        "stanza_ids"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(359, "0.7.0")]
    }

    fn disco(&self) -> Disco {
        Disco {
            account: &[ns::STANZA_IDS],
            ..Disco::default()
        }
    }
}
