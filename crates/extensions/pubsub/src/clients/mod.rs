//! Tracks client interests: the nodes that a client advertises with a `+notify` feature (XEP-0163 §4.3.2).
//!
//! Clients include a hash of their features in presence, and the server resolves each hash once through service
//! discovery. A result is shared between clients only if it matches the hash.
//!
//! - `capabilities`: hash parsing and verification
//! - `caps_cache`: the cache of resolved hashes
//! - `offline`: remote clients that watch offline accounts
//! - `remote`: contacts' clients on remote servers

mod capabilities;
mod caps_cache;
mod offline;
mod remote;

use std::{collections::HashMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{Element, IqType, Jid, Stanza, ns, xep::disco::Info};
use router::Context;
use tokio::time::timeout;

pub(crate) use capabilities::Capabilities;
use caps_cache::CapsCache;
pub(crate) use offline::OfflineWatchers;
pub(crate) use remote::{REMOTE_CLIENTS, RemoteClients};

/// Maximum number of node names that one client can be interested in.
const MAX_NAMES: usize = 100;
/// Maximum length of each node name.
const MAX_NAME_BYTES: usize = 256;
/// Maximum combined length of one client's node names. Typical clients need less than 1 KiB.
const MAX_TOTAL_NAME_BYTES: usize = 4 << 10;
/// How long to wait for a pending query to another client with the same hash before querying the client directly.
const SHARED_QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to respond to a disco#info query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of clients tracked individually because their hash could not be verified.
const MAX_UNVERIFIED_CLIENTS: usize = 10_000;

/// Sorted names of the nodes that a client wants notifications for.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Interests(Vec<String>);

impl Interests {
    /// Extracts the `+notify` node names from a client's features, ignoring any beyond the limits.
    fn from_features(features: &[String]) -> Self {
        let names = features.iter().filter_map(|feature| feature.strip_suffix("+notify"));
        let mut bytes = 0;
        let names = names
            .filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))
            .take(MAX_NAMES)
            .take_while(|name| {
                bytes += name.len();
                bytes <= MAX_TOTAL_NAME_BYTES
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

    /// Returns the heap size in bytes.
    fn bytes(&self) -> usize {
        self.0.iter().map(|name| size_of::<String>() + name.len()).sum()
    }

    /// Returns the names that are not in `before`.
    pub(crate) fn added_since(&self, before: &Self) -> Vec<String> {
        self.0.iter().filter(|name| !before.contains(name)).cloned().collect()
    }
}

/// Interests reported by a client whose hash did not match, or `None` if it did not respond.
type UnverifiedInterests = Option<Arc<Interests>>;

/// Interests of all clients.
#[derive(Default)]
pub(crate) struct ClientInterests {
    cache: CapsCache,
    /// Clients that did not respond or whose hash did not match, keyed by full JID.
    unverified: Mutex<HashMap<Jid, (Capabilities, UnverifiedInterests)>>,
}

impl ClientInterests {
    /// Returns a client's cached interests, or `None` if it needs to be queried.
    pub(crate) fn interests(&self, client: &Jid, capabilities: &Capabilities) -> Option<Arc<Interests>> {
        let unverified = match self.unverified.lock().get(client) {
            Some((advertised, unverified)) if advertised == capabilities => Some(unverified.clone()),
            _ => None,
        };
        match unverified {
            Some(Some(interests)) => Some(interests),
            // This client did not respond, but another client may have resolved the same hash since.
            Some(None) => Some(self.cache.get(capabilities).unwrap_or_default()),
            None => self.cache.get(capabilities),
        }
    }

    /// Like [`ClientInterests::interests`], but queries the client on behalf of `from` if necessary.
    ///
    /// Must not be awaited on the task that processes the client's stanzas, because that task has to receive the
    /// response.
    pub(crate) async fn resolve(
        &self,
        cx: &Context,
        from: &Jid,
        client: &Jid,
        capabilities: &Capabilities,
    ) -> Arc<Interests> {
        if let Some(interests) = self.interests(client, capabilities) {
            return interests;
        }

        let cell = self.cache.entry(capabilities);
        // Only verified interests may fill the shared cell. Interests that apply to this client alone are returned as
        // `Err`.
        let shared_query = cell.get_or_try_init(|| async {
            // The client may have responded to another query while we were waiting.
            if let Some(interests) = self.interests(client, capabilities) {
                return Err(interests);
            }
            let response = query_interests(cx, from, client, capabilities).await;
            response
                .inspect(|interests| self.cache.add_bytes(capabilities, interests))
                .map_err(|unverified| self.add_unverified(client, capabilities, unverified))
        });
        match timeout(SHARED_QUERY_TIMEOUT, shared_query).await {
            Ok(Ok(interests)) => return interests.clone(),
            Ok(Err(interests)) => return interests,
            Err(_) => {}
        }

        match query_interests(cx, from, client, capabilities).await {
            Ok(interests) => {
                // Another client may have filled the cell by now, necessarily with the same value.
                if cell.set(interests.clone()).is_ok() {
                    self.cache.add_bytes(capabilities, &interests);
                }
                interests
            }
            Err(unverified) => self.add_unverified(client, capabilities, unverified),
        }
    }

    fn add_unverified(
        &self,
        client: &Jid,
        capabilities: &Capabilities,
        interests: UnverifiedInterests,
    ) -> Arc<Interests> {
        let mut unverified = self.unverified.lock();
        if unverified.len() >= MAX_UNVERIFIED_CLIENTS {
            unverified.clear();
        }
        unverified.insert(client.clone(), (capabilities.clone(), interests.clone()));
        interests.unwrap_or_default()
    }

    /// Returns whether the last query to this client got no valid response.
    pub(crate) fn is_unresponsive(&self, client: &Jid) -> bool {
        matches!(self.unverified.lock().get(client), Some((_, None)))
    }

    /// Removes a client that has gone offline or needs to be queried again.
    pub(crate) fn remove(&self, client: &Jid) {
        self.unverified.lock().remove(client);
    }
}

/// Queries a client's features and returns interests that are valid for every client with this hash.
///
/// # Errors
/// Returns the unverified interests if the hash does not match, or `None` if there was no valid response.
async fn query_interests(
    cx: &Context,
    from: &Jid,
    client: &Jid,
    capabilities: &Capabilities,
) -> Result<Arc<Interests>, UnverifiedInterests> {
    let query = Element::new("query", ns::DISCO_INFO).attr("node", capabilities.node());
    let request = Stanza::iq(IqType::Get).from(from.clone()).to(client.clone());
    let response = cx.request(request.child(&query), QUERY_TIMEOUT).await;
    let info = response
        .ok()
        .and_then(|response| Info::parse(&response.find("query", ns::DISCO_INFO)?.to_element()));
    let Some(info) = info else { return Err(None) };
    let interests = Arc::new(Interests::from_features(&info.features));
    match capabilities.verify(&info) {
        true => Ok(interests),
        false => Err(Some(interests)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interests_are_extracted_from_notify_features() {
        let features = ["b+notify", "a", "a+notify", "+notify", "c"].map(str::to_owned);
        let interests = Interests::from_features(&features);
        assert_eq!(interests.names(), ["a", "b"]);
        assert!(interests.contains("a") && !interests.contains("c") && !interests.contains("a+notify"));
        let before = Interests::from_features(&["a+notify".to_owned()]);
        assert_eq!(interests.added_since(&before), ["b"]);
        let many: Vec<String> = (0..200).map(|number| format!("{number}+notify")).collect();
        assert_eq!(Interests::from_features(&many).names().len(), MAX_NAMES);
        let long: Vec<String> = (0..MAX_NAMES).map(|number| format!("{number:0256}+notify")).collect();
        assert_eq!(
            Interests::from_features(&long).names().len(),
            MAX_TOTAL_NAME_BYTES / MAX_NAME_BYTES
        );
        assert!(
            Interests::from_features(&[format!("{}+notify", "n".repeat(300))])
                .names()
                .is_empty()
        );
    }
}
