//! XEP-0115: Entity Capabilities. A client that already knows this server's features need not request them.

use protocol::{Element, ns, xep::disco};
use router::{Disco, Feature, Features, Xep};

use crate::host_info::{CAPS_NODE, host_info};

/// Advertises a hash of the server's disco#info in the stream features.
pub(crate) struct Caps;

impl Feature for Caps {
    fn name(&self) -> &'static str {
        "caps"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(115, "1.6.0")]
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::CAPS],
            ..Disco::default()
        }
    }

    fn stream_feature(&self, all: &Features, _host: &str) -> Option<Element> {
        let caps = disco::Caps {
            hash: Some("sha-1".to_owned()),
            node: CAPS_NODE.to_owned(),
            ver: host_info(all).verification_string()?,
        };
        Some(caps.to_element())
    }
}
