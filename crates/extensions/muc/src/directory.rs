//! Requests addressed to the MUC service itself: feature discovery and the public room directory (XEP-0045 §6.1–§6.3).

use std::sync::Arc;

use protocol::{
    Child, Condition, Element, IqType, Jid, Kind, StanzaError, ns,
    xep::{
        disco::{Identity, Info, Item, Items},
        mam,
        muc::OFFLINE_FEATURE,
        rsm::{PageInfo, PageRequest},
    },
};
use router::{Context, RoutingState};
use storage::{RoomList, RoomServiceConfig};

use crate::{channel_search, lookups::max_list_bytes, service::Shared};

/// Maximum number of rooms per response.
const MAX_ROOMS: u32 = 200;

/// XEP-0307: Unique Room Names for Multi-User Chat.
const UNIQUE: &str = "http://jabber.org/protocol/muc#unique";

/// Features that the MUC service advertises.
const FEATURES: [&str; 12] = [
    ns::MUC,
    "http://jabber.org/protocol/muc#stable_id",
    "http://jabber.org/protocol/muc#self-ping-optimization",
    ns::DISCO_INFO,
    ns::DISCO_ITEMS,
    ns::PING,
    ns::VCARD,
    ns::OCCUPANT_ID,
    ns::RSM,
    ns::CHANNEL_SEARCH,
    UNIQUE,
    OFFLINE_FEATURE,
];

/// Handles a stanza addressed to the service domain.
pub(crate) async fn receive(
    cx: &Context,
    shared: &Arc<Shared>,
    flow: &mut RoutingState<'_>,
) -> Result<(), StanzaError> {
    let Kind::Iq(kind @ (IqType::Get | IqType::Set)) = flow.stanza.kind else {
        return match flow.stanza.kind {
            Kind::Message(_) => Err(Condition::ServiceUnavailable.into()),
            _ => Ok(()),
        };
    };
    let payload = flow.stanza.children.first().map(Child::to_element);
    let (Some(payload), Some(service)) = (payload, flow.stanza.to.clone()) else {
        return Err(Condition::BadRequest.into());
    };
    if payload.get("node").is_some() {
        return Err(Condition::ItemNotFound.into());
    }

    let response = match (payload.name.as_str(), payload.ns.as_str(), kind) {
        ("ping", ns::PING, IqType::Get) => None,
        ("query", ns::DISCO_INFO, IqType::Get) => Some(info(cx, shared, &service)),
        ("unique", UNIQUE, IqType::Get) => Some(Element::new("unique", UNIQUE).text(base::random::hex_id())),
        ("query", ns::DISCO_ITEMS, IqType::Get) => {
            let requester = flow.stanza.from.as_ref().unwrap_or(&service);
            Some(list_rooms(cx, shared, &service, &payload, max_list_bytes(cx, requester)).await?)
        }
        ("search", ns::CHANNEL_SEARCH, IqType::Get) => {
            Some(channel_search::handle(cx, shared, &service, flow.sender_session, &payload).await?)
        }
        _ => return Err(Condition::ServiceUnavailable.into()),
    };
    flow.send(flow.stanza.result(response.as_ref()));
    Ok(())
}

/// Returns a service's display name. `config` is `None` for a host's main service.
pub(crate) fn title(config: Option<&RoomServiceConfig>) -> &str {
    let configured_title = config.map(|config| config.title.as_str());
    configured_title
        .filter(|title| !title.is_empty())
        .unwrap_or("Chat rooms")
}

fn info(cx: &Context, shared: &Shared, service: &Jid) -> Element {
    let additional_services = cx.hosts().room_services();
    let title = title(additional_services.get(service.domain()).map(|(_, config)| config));
    let archive = shared.archive.get().map(|archive| archive.features());
    let archive = archive.unwrap_or_default().iter().copied();
    let archive = archive.filter(|feature| mam::Version::NAMESPACES.contains(feature));
    let info = Info {
        identities: vec![Identity::new("conference", "text", title)],
        features: FEATURES.into_iter().chain(archive).map(str::to_owned).collect(),
        ..Info::default()
    };
    info.to_element()
}

/// Returns one page of public rooms, sorted by name.
async fn list_rooms(
    cx: &Context,
    shared: &Shared,
    service: &Jid,
    payload: &Element,
    max_bytes: usize,
) -> Result<Element, StanzaError> {
    let stored_service = shared.service_at(cx, service.domain()).ok_or(Condition::ItemNotFound)?;
    let page = PageRequest::find_in(payload)?;
    let after = page.as_ref().map_or(Ok(""), PageRequest::after)?;
    // Some clients send the room's JID as the cursor instead of its name.
    let name = after
        .strip_suffix(service.domain())
        .and_then(|name| name.strip_suffix('@'));
    let after = name.unwrap_or(after);
    let max = page.as_ref().and_then(|page| page.max);
    let max = max.map_or(MAX_ROOMS, |max| max.min(MAX_ROOMS));

    // Fetch one extra room to detect whether there is another page.
    let list = cx
        .storage()
        .rooms()
        .list(stored_service, RoomList::Public, after, max + 1)
        .await;
    let mut list = list.map_err(|error| cx.unavailable("listing rooms", &error))?;
    let fetched_count = list.len();
    list.truncate(max as usize);
    let items = list.into_iter().filter_map(|room| {
        Some(Item {
            jid: Jid::from_parts(Some(&room.name), service.domain(), None).ok()?,
            node: None,
            name: Some(if room.title.is_empty() { room.name } else { room.title }),
        })
    });
    let mut items: Vec<Item> = items.collect();
    truncate_to_size(&mut items, max_bytes);

    let name = |item: &Item| item.jid.local().unwrap_or_default().to_owned();
    let info = PageInfo {
        first: items.first().map(|item| (name(item), None)),
        last: items.last().map(name),
        count: None,
    };
    let set = (page.is_some() || items.len() < fetched_count).then(|| info.to_element());
    Ok(Items { node: None, items }.to_element().children_from(set))
}

/// Truncates `items` so that their serialized size does not exceed `max_bytes`.
pub(crate) fn truncate_to_size(items: &mut Vec<Item>, max_bytes: usize) {
    let mut bytes = 0;
    items.retain(|item| {
        let element = Element::new("item", "").attr("jid", &item.jid);
        bytes += element.maybe_attr("name", item.name.as_ref()).to_xml().len();
        bytes <= max_bytes
    });
}
