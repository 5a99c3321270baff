//! XEP-0054: vcard-temp. vCards are stored as opaque XML.

use std::sync::Arc;

use protocol::{Condition, Element, ns, stream::tree, xep::search::fields_from_vcard};
use pubsub::Pubsub;
use router::{Account, Disco, Feature, IqPayload, IqResult, IqTarget, Request, Xep, async_trait};

use crate::{LiveSettings, contact::audience::may_read_vcard, errors};

/// Stores vCards and serves them to authorized readers.
pub(crate) struct Vcard {
    settings: LiveSettings,
    /// Used to keep the corresponding PEP nodes in sync.
    pubsub: Arc<Pubsub>,
}

impl Vcard {
    pub(crate) fn new(settings: &LiveSettings, pubsub: &Arc<Pubsub>) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            pubsub: pubsub.clone(),
        })
    }
}

#[async_trait]
impl Feature for Vcard {
    fn name(&self) -> &'static str {
        "vcard"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(54, "1.3.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::OwnAccount, "vCard", ns::VCARD),
            (IqTarget::AnyAccount, "vCard", ns::VCARD),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        match request.to {
            IqTarget::OwnAccount => handle_own(self, request).await,
            _ => handle_other(self, request).await,
        }
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::VCARD],
            ..Disco::default()
        }
    }
}

async fn handle_own(feature: &Vcard, request: &Request) -> IqResult {
    let account = errors::require_account(request)?;
    if !request.is_set() {
        let card = load(request, account).await?;
        return Ok(Some(card.unwrap_or_else(|| Element::new("vCard", ns::VCARD))));
    }

    let max_bytes = feature.settings.load().vcard.max_bytes;
    let cx = &request.cx;
    let xml = request.payload.to_xml();
    // An oversized vCard must not reach PEP. Storing it fails below.
    if xml.len() <= max_bytes {
        feature.pubsub.lock(request, account).await;
        feature.pubsub.set_vcard(request, account, &request.payload).await?;
    }
    cx.storage()
        .vcards()
        .set(account.id, xml.as_bytes(), max_bytes)
        .await
        .map_err(|error| errors::storage(cx, "storing a vCard", &error, Condition::NotAcceptable))?;

    let names = fields_from_vcard(&request.payload);
    let stored = cx.storage().vcards().set_names(account.id, &names).await;
    stored.map_err(|error| cx.unavailable("storing the names in a vCard", &error))?;
    Ok(None)
}

/// Returns another user's vCard. The response is the same whether the account has no vCard or hides it from the sender.
/// For a stranger, it is also the same if the account does not exist (XEP-0054 §3.3).
async fn handle_other(feature: &Vcard, request: &Request) -> IqResult {
    if request.is_set() {
        return Err(errors::hidden_account(request));
    }
    match visible_card(feature, request).await? {
        Some(card) => Ok(Some(card)),
        // COMPAT(Smack, 4.0 to 4.4): `VCard.load` throws on an error, and Spark repeats the request.
        None if gets_empty_card(request) => Ok(Some(Element::new("vCard", ns::VCARD))),
        None => Err(errors::hidden_account(request)),
    }
}

async fn visible_card(feature: &Vcard, request: &Request) -> IqResult {
    let Some(account) = &request.account else {
        return Ok(None);
    };
    let audience = feature.settings.load().vcard.audience;
    if !may_read_vcard(account, audience, request.from()) {
        return Ok(None);
    }
    let Some(card) = load(request, account).await? else {
        return Ok(None);
    };
    feature.pubsub.visible_vcard(request, account, card).await
}

/// Returns whether an empty vCard tells the sender nothing new. Contacts already know that the account exists, and the
/// users of an Openfire-compatible host get one for every address on that host.
fn gets_empty_card(request: &Request) -> bool {
    let reader = request.from();
    let is_contact = request.account.as_ref().is_some_and(|account| {
        account.shares_presence_with(reader.bare_str()) || account.can_see_presence(reader.bare_str())
    });
    let is_same_host = request
        .stanza
        .to
        .as_ref()
        .is_some_and(|to| to.domain() == reader.domain());
    is_contact || is_same_host && request.cx.hosts().is_openfire_compatible(reader.domain())
}

async fn load(request: &Request, account: &Account) -> IqResult {
    if account.is_anonymous {
        return Ok(None);
    }
    let cx = &request.cx;
    let xml = cx.storage().vcards().get(account.id).await;
    let xml = xml.map_err(|error| cx.unavailable("reading a vCard", &error))?;
    Ok(xml.and_then(|xml| tree::parse(&xml, "").ok()))
}
