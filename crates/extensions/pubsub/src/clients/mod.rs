//! Interests of clients: the names of nodes with `+notify` among their features (XEP-0163 §4.3.2). Clients put a
//! hash of their features into their presence, and the server asks once what a hash means.
//!
//! | to find | look in |
//! |---|---|
//! | hashes in presence, and checks of them | `capabilities` |
//! | meanings of hashes | `known` |
//! | clients of contacts on other servers | `remote` |

mod capabilities;
mod known;
mod remote;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{Element, IqType, Jid, Stanza, ns, xep::disco::Info};
use router::Context;
use tokio::time::timeout;

pub(crate) use capabilities::Capabilities;
use known::Known;
pub(crate) use remote::{REMOTE_CLIENTS, RemoteClients};

/// Maximum number of names that one client can be interested in.
const NAMES_MAX: usize = 100;
/// Maximum length of such a name, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// Maximum length of all names of one client, in bytes. Usual clients have less than 1 KiB.
const NAMES_BYTES_MAX: usize = 4 << 10;
/// Time in which another client with the same hash must answer. After that, this one is asked.
const SHARED_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time in which a client must answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of clients whose interests are theirs alone, because their hash is wrong.
const ODD_CLIENTS_MAX: usize = 10_000;

/// Names of nodes whose notifications a client wants, sorted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Interests(Vec<String>);

impl Interests {
    /// The names among a client's features. Those beyond the limits are ignored.
    fn of(features: &[String]) -> Self {
        let names = features.iter().filter_map(|feature| feature.strip_suffix("+notify"));
        let mut bytes = 0;
        let names = names
            .filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()))
            .take(NAMES_MAX)
            .take_while(|name| {
                bytes += name.len();
                bytes <= NAMES_BYTES_MAX
            });
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        names.sort_unstable();
        names.dedup();
        Self(names)
    }

    pub(crate) fn contains(&self, node: &str) -> bool {
        self.0.binary_search_by(|name| name.as_str().cmp(node)).is_ok()
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    /// Size in memory.
    fn bytes(&self) -> usize {
        self.0.iter().map(|name| size_of::<String>() + name.len()).sum()
    }

    /// The names that `before` does not have.
    pub(crate) fn without(&self, before: &Self) -> Vec<String> {
        self.0.iter().filter(|name| !before.contains(name)).cloned().collect()
    }
}

/// Answer of a client with a wrong hash; `None` if it did not answer.
type OwnInterests = Option<Arc<Interests>>;

/// Interests of all clients.
#[derive(Default)]
pub(crate) struct Clients {
    known: Known,
    /// Clients that did not answer, or whose hash is wrong, by their full JID.
    odd: Mutex<HashMap<Jid, (Capabilities, OwnInterests)>>,
}

impl Clients {
    /// Interests of a client with these capabilities; `None` if it must be asked.
    pub(crate) fn interests(&self, client: &Jid, capabilities: &Capabilities) -> Option<Arc<Interests>> {
        let own = match self.odd.lock().get(client) {
            Some((known, own)) if known == capabilities => Some(own.clone()),
            _ => None,
        };
        match own {
            Some(Some(interests)) => Some(interests),
            // Another client may have told what the hash means.
            Some(None) => Some(self.known.get(capabilities).unwrap_or_default()),
            None => self.known.get(capabilities),
        }
    }

    /// Like [`Clients::interests`], and asks the client if necessary. `from` is the address that asks. Must not be
    /// awaited by the task that handles the client's stanzas: its answer is one of them.
    pub(crate) async fn learn(
        &self,
        cx: &Context,
        from: &Jid,
        client: &Jid,
        capabilities: &Capabilities,
    ) -> Arc<Interests> {
        if let Some(interests) = self.interests(client, capabilities) {
            return interests;
        }
        let meaning = self.known.entry(capabilities);
        let shared = meaning.get_or_try_init(|| async {
            // The client may have answered another request while this one waited.
            if let Some(interests) = self.interests(client, capabilities) {
                return Err(interests);
            }
            let answer = ask(cx, from, client, capabilities).await;
            answer
                .inspect(|interests| self.known.add_bytes(capabilities, interests))
                .map_err(|own| self.add_odd(client, capabilities, own))
        });
        match timeout(SHARED_ANSWER_TIMEOUT, shared).await {
            Ok(Ok(interests)) => return interests.clone(),
            Ok(Err(interests)) => return interests,
            Err(_) => {}
        }
        match ask(cx, from, client, capabilities).await {
            Ok(interests) => {
                // Another client may have answered by now. Both answers are the same.
                if meaning.set(interests.clone()).is_ok() {
                    self.known.add_bytes(capabilities, &interests);
                }
                interests
            }
            Err(own) => self.add_odd(client, capabilities, own),
        }
    }

    fn add_odd(&self, client: &Jid, capabilities: &Capabilities, own: OwnInterests) -> Arc<Interests> {
        let mut odd = self.odd.lock();
        if odd.len() >= ODD_CLIENTS_MAX {
            odd.clear();
        }
        odd.insert(client.clone(), (capabilities.clone(), own.clone()));
        own.unwrap_or_default()
    }

    /// Forgets a client that is gone.
    pub(crate) fn forget(&self, client: &Jid) {
        self.odd.lock().remove(client);
    }
}

/// Asks a client for its features. Returns the interests of every client with this hash.
///
/// # Errors
/// Returns the client's own interests if its hash is wrong.
async fn ask(
    cx: &Context,
    from: &Jid,
    client: &Jid,
    capabilities: &Capabilities,
) -> Result<Arc<Interests>, OwnInterests> {
    let query = Element::new("query", ns::DISCO_INFO).attr("node", capabilities.node());
    let request = Stanza::iq(IqType::Get).from(from.clone()).to(client.clone());
    let answer = cx.request(request.child(&query), ANSWER_TIMEOUT).await;
    let info = answer
        .ok()
        .and_then(|answer| Info::parse(&answer.find("query", ns::DISCO_INFO)?.to_element()));
    let Some(info) = info else { return Err(None) };
    let interests = Arc::new(Interests::of(&info.features));
    match capabilities.match_hash_of(&info) {
        true => Ok(interests),
        false => Err(Some(interests)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interests_are_the_features_with_notify() {
        let features = ["b+notify", "a", "a+notify", "+notify", "c"].map(str::to_owned);
        let interests = Interests::of(&features);
        assert_eq!(interests.names(), ["a", "b"]);
        assert!(interests.contains("a") && !interests.contains("c") && !interests.contains("a+notify"));
        let before = Interests::of(&["a+notify".to_owned()]);
        assert_eq!(interests.without(&before), ["b"]);
        let many: Vec<String> = (0..200).map(|number| format!("{number}+notify")).collect();
        assert_eq!(Interests::of(&many).names().len(), NAMES_MAX);
        let long: Vec<String> = (0..NAMES_MAX).map(|number| format!("{number:0256}+notify")).collect();
        assert_eq!(Interests::of(&long).names().len(), NAMES_BYTES_MAX / NAME_BYTES_MAX);
        assert!(
            Interests::of(&[format!("{}+notify", "n".repeat(300))])
                .names()
                .is_empty()
        );
    }
}
