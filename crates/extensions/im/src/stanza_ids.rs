//! XEP-0359: Unique and Stable Stanza IDs.
//!
//! The router assigns IDs when it stores a message (see `routing/router/src/message_store.rs`), and the `sanitize`
//! feature strips forged ones.

use protocol::ns;
use router::{Disco, Feature, Xep};

/// Advertises stanza ID support in each account's disco#info.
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
