//! XEP-0030: Service Discovery. Responses are built from the registered features.

use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::disco::{Info, Items},
};
use router::{Account, Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};

use crate::{
    contact::audience::may_see,
    errors,
    host_info::{CAPS_NODE, feature_vars, host_info, identity},
};

/// Handles disco#info and disco#items queries for hosts and accounts.
pub(crate) struct Disco;

#[async_trait]
impl Feature for Disco {
    fn name(&self) -> &'static str {
        "disco"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(30, "2.5.0"), Xep(128, "1.0.1")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "query", ns::DISCO_INFO),
            (IqTarget::Host, "query", ns::DISCO_ITEMS),
            (IqTarget::OwnAccount, "query", ns::DISCO_INFO),
            (IqTarget::OwnAccount, "query", ns::DISCO_ITEMS),
            (IqTarget::AnyAccount, "query", ns::DISCO_INFO),
            (IqTarget::AnyAccount, "query", ns::DISCO_ITEMS),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        // An account's disco nodes, such as PEP nodes and the owner's ad-hoc commands, belong to other features.
        if request.to != IqTarget::Host
            && !request.is_set()
            && let Some(response) = delegate_node_query(request).await
        {
            return response;
        }
        match (request.to, request.payload.ns == ns::DISCO_INFO) {
            (IqTarget::Host, true) => host_info_response(request).await,
            (IqTarget::Host, false) => host_items(request).await,
            (_, true) => account_info(request),
            (_, false) => account_items(request).await,
        }
    }
}

async fn host_info_response(request: &Request) -> IqResult {
    check_is_get(request)?;
    if let Some(response) = delegate_node_query(request).await {
        return response;
    }
    let mut info = host_info(request.cx.features());
    info.node = caps_node(request, &info)?;
    // Do not advertise multicast (XEP-0033) to untrusted remote servers, since they are not allowed to use it. A caps
    // query must still get the full list in order to match the advertised hash.
    if info.node.is_none()
        && request.sender_session.is_none()
        && request.cx.trust_policy().trust_for_server(request.from()).is_stranger()
    {
        info.features.retain(|feature| feature != ns::ADDRESSES);
    }
    Ok(Some(info.to_element()))
}

/// Lists the host's services.
async fn host_items(request: &Request) -> IqResult {
    check_is_get(request)?;
    if let Some(response) = delegate_node_query(request).await {
        return response;
    }
    check_no_node(request)?;
    let services = request.cx.services().into_iter();
    let items = services.filter_map(|(domain, service)| service.disco_item(&domain, target_host(request)));
    let items = Items {
        node: None,
        items: items.collect(),
    };
    Ok(Some(items.to_element()))
}

fn target_host(request: &Request) -> &str {
    request.stanza.to.as_ref().map_or_default(Jid::domain)
}

/// Delegates the query to the feature that owns the requested disco node, if there is one.
async fn delegate_node_query(request: &Request) -> Option<IqResult> {
    let node = request.payload.get("node")?;
    request.cx.features().handle_disco_node(node, request).await
}

/// Returns the requested disco node, if any. Fails unless it is the server's own caps node (XEP-0115 §6.2).
fn caps_node(request: &Request, info: &Info) -> Result<Option<String>, StanzaError> {
    let Some(node) = request.payload.get("node") else {
        return Ok(None);
    };
    match (node.strip_prefix(CAPS_NODE), info.verification_string()) {
        (Some(rest), Some(ver)) if rest.strip_prefix('#') == Some(&ver) => Ok(Some(node.to_owned())),
        _ => Err(Condition::ItemNotFound.into()),
    }
}

/// Returns an account's disco#info without revealing to unauthorized senders whether it exists (XEP-0030 §8).
fn account_info(request: &Request) -> IqResult {
    let account = visible_account(request).ok_or_else(|| errors::hidden_account(request))?;
    check_is_get(request)?;
    check_no_node(request)?;

    let kind = if account.is_anonymous {
        "anonymous"
    } else {
        "registered"
    };
    let mut identities = vec![identity("account", kind)];
    if !account.is_anonymous {
        for disco in request.cx.features().disco() {
            let additional = disco.account_identities.iter();
            identities.extend(additional.map(|(category, kind)| identity(category, kind)));
        }
    }
    let info = Info {
        identities,
        features: feature_vars(&request.cx.features().account_features(request.is_own())),
        ..Info::default()
    };
    Ok(Some(info.to_element()))
}

/// Returns an account's disco#items. A nonexistent account and one with no visible items both yield an empty list
/// (XEP-0030 §8).
async fn account_items(request: &Request) -> IqResult {
    check_is_get(request)?;
    if visible_account(request).is_some() {
        check_no_node(request)?;
    }
    let node = request.payload.get("node").map(str::to_owned);
    let mut items = Vec::new();
    if node.is_none() {
        for feature in request.cx.features().iter() {
            items.extend(feature.account_items(request).await?);
        }
    }
    Ok(Some(Items { node, items }.to_element()))
}

/// Returns the target account if the sender may see its presence.
fn visible_account(request: &Request) -> Option<&Account> {
    let account = request.account.as_deref();
    account.filter(|account| may_see(account, request.from()))
}

fn check_is_get(request: &Request) -> Result<(), StanzaError> {
    if request.is_set() {
        return Err(errors::wrong_type());
    }
    Ok(())
}

fn check_no_node(request: &Request) -> Result<(), StanzaError> {
    match request.payload.get("node") {
        Some(_) => Err(Condition::ItemNotFound.into()),
        None => Ok(()),
    }
}
