//! XEP-0049: Private XML Storage.

use std::sync::Arc;

use protocol::{Condition, Element, StanzaError, ns, stream::tree};
use pubsub::Pubsub;
use router::{Account, Disco, Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};

use crate::{LiveSettings, errors};

/// Stores XML that an account's clients share.
pub(crate) struct PrivateStorage {
    settings: LiveSettings,
    /// Used to sync bookmarks with PEP, where newer clients store them.
    pubsub: Arc<Pubsub>,
}

impl PrivateStorage {
    pub(crate) fn new(settings: &LiveSettings, pubsub: &Arc<Pubsub>) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            pubsub: pubsub.clone(),
        })
    }
}

#[async_trait]
impl Feature for PrivateStorage {
    fn name(&self) -> &'static str {
        "private"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(49, "1.2")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::OwnAccount, "query", ns::PRIVATE)]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let account = errors::require_account(request)?;
        let elements: Vec<&Element> = request.payload.elements().collect();
        if elements.iter().any(|element| !has_own_namespace(element)) {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "a stored element must have its own namespace",
            ));
        }
        if elements.iter().any(|element| element.ns == ns::PRIVACY_LISTS) {
            // The server keeps the account's privacy lists under this key.
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "this namespace is reserved",
            ));
        }
        match (request.is_set(), elements.as_slice()) {
            (false, [requested]) => get(self, request, account, requested).await,
            (false, _) => Err(StanzaError::with_text(
                Condition::BadRequest,
                "only one element can be requested at a time",
            )),
            (true, []) => Err(StanzaError::with_text(Condition::NotAcceptable, "no element to store")),
            (true, elements) => set(self, request, account, elements).await,
        }
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::PRIVATE],
            ..Disco::default()
        }
    }
}

async fn get(feature: &PrivateStorage, request: &Request, account: &Account, requested: &Element) -> IqResult {
    let cx = &request.cx;
    if is_bookmarks(requested) {
        feature.pubsub.record_bookmarks_read(request).await?;
    }
    let xml = cx
        .storage()
        .private_xml()
        .get(account.id, &requested.name, &requested.ns)
        .await;
    let xml = xml.map_err(|error| cx.unavailable("reading private XML", &error))?;
    let stored = xml
        .and_then(|xml| tree::parse(&xml, "").ok())
        .unwrap_or_else(|| Element::new(&requested.name, &requested.ns));
    Ok(Some(Element::new("query", ns::PRIVATE).child(stored)))
}

async fn set(feature: &PrivateStorage, request: &Request, account: &Arc<Account>, elements: &[&Element]) -> IqResult {
    let cx = &request.cx;
    let max_bytes = feature.settings.load().private.max_bytes;
    // If the request repeats an element, the last one wins.
    let mut bookmarks = None;
    if let Some(list) = elements.iter().rev().find(|element| is_bookmarks(element)) {
        feature.pubsub.lock(request, account).await;
        bookmarks = Some(feature.pubsub.reconcile_bookmarks(request, account, list).await?);
    }

    let others = elements.iter().copied().filter(|element| !is_bookmarks(element));
    let elements: Vec<&Element> = others.chain(&bookmarks).collect();
    let xml: Vec<String> = elements.iter().map(|element| element.to_xml()).collect();
    let elements = elements.iter().zip(&xml);
    let elements: Vec<(&str, &str, &[u8])> = elements
        .map(|(element, xml)| (element.name.as_str(), element.ns.as_str(), xml.as_bytes()))
        .collect();
    cx.storage()
        .private_xml()
        .set_all(account.id, &elements, max_bytes)
        .await
        .map_err(|error| errors::storage(cx, "storing private XML", &error, Condition::ResourceConstraint))?;

    if let Some(bookmarks) = &bookmarks {
        feature.pubsub.set_bookmarks(request, account, bookmarks).await?;
    }
    Ok(None)
}

fn is_bookmarks(element: &Element) -> bool {
    element.is("storage", ns::LEGACY_BOOKMARKS)
}

/// Returns whether the element has "a proper namespace" (§3), rather than inheriting one from the stanza or query.
fn has_own_namespace(element: &Element) -> bool {
    !matches!(element.ns.as_str(), "" | ns::CLIENT | ns::SERVER | ns::PRIVATE)
}
