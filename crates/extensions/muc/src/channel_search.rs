//! Extended Channel Search (XEP-0433): keyword search over the names, descriptions and JIDs of public rooms.

use std::sync::Arc;

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::{
        channel_search::{Channel, ChannelSearch, channel_search_form},
        rsm::{PageInfo, PageRequest},
    },
};
use router::{Context, Session};
use storage::RoomService;

use crate::{config::Config, service::Shared};

/// Maximum number of rooms per response.
const MAX_RESULTS: usize = 50;
/// Number of rooms fetched per database query.
const PAGE_SIZE: u32 = 100;
/// Maximum number of rooms scanned per request. The next page resumes where the scan stopped.
const MAX_SCANNED: u32 = 500;
/// Cost of one search against the sender's rate limit, in bytes.
const SEARCH_COST: usize = 16 * 1024;

/// One page of search results.
struct SearchPage {
    channels: Vec<Channel>,
    /// Pagination cursor: the name of the last room scanned. `None` if the scan reached the end without a match.
    last: Option<String>,
}

/// Handles a `<search/>` request. Only local users may search.
pub(crate) async fn handle(
    cx: &Context,
    shared: &Shared,
    service: &Jid,
    sender: Option<&Arc<Session>>,
    payload: &Element,
) -> Result<Element, StanzaError> {
    let Some(sender) = sender else {
        let text = "only users of this server may search";
        return Err(StanzaError::with_text(Condition::Forbidden, text));
    };
    let Some(search) = ChannelSearch::parse(payload)? else {
        return Ok(channel_search_form());
    };
    let stored_service = shared.service_at(cx, service.domain()).ok_or(Condition::ItemNotFound)?;
    let page = PageRequest::find_in(payload)?;
    let after = page.as_ref().map_or(Ok(""), PageRequest::after)?;
    let max = page.as_ref().and_then(|page| page.max);
    let max = max.map_or(MAX_RESULTS, |max| MAX_RESULTS.min(max as usize));

    sender.add_cost(SEARCH_COST);
    let results = find(cx, &stored_service, service, &search, after, max).await?;
    let first = results.channels.first().and_then(|channel| channel.address.local());
    let info = PageInfo {
        first: first.map(|name| (name.to_owned(), None)),
        last: results.last,
        count: None,
    };
    Ok(Element::new("result", ns::CHANNEL_SEARCH)
        .children_from(results.channels.iter().map(Channel::to_element))
        .child(info.to_element()))
}

/// Scans the public rooms whose names sort after `after`, returning up to `max` matches.
async fn find(
    cx: &Context,
    stored_service: &RoomService,
    service: &Jid,
    search: &ChannelSearch,
    after: &str,
    max: usize,
) -> Result<SearchPage, StanzaError> {
    let mut channels = Vec::new();
    let mut last = after.to_owned();
    for _ in 0..MAX_SCANNED / PAGE_SIZE {
        let rooms = cx
            .storage()
            .rooms()
            .public_settings(stored_service.clone(), &last, PAGE_SIZE)
            .await;
        let rooms = rooms.map_err(|error| cx.unavailable("searching for rooms", &error))?;
        if rooms.is_empty() {
            let last = (!channels.is_empty()).then_some(last);
            return Ok(SearchPage { channels, last });
        }
        for (name, settings) in rooms {
            if channels.len() >= max {
                return Ok(SearchPage {
                    channels,
                    last: Some(last),
                });
            }
            let channel = channel(&name, service, Config::from_stored(&settings));
            channels.extend(channel.filter(|channel| search.matches(channel)));
            last = name;
        }
    }
    Ok(SearchPage {
        channels,
        last: Some(last),
    })
}

fn channel(name: &str, service: &Jid, config: Config) -> Option<Channel> {
    Some(Channel {
        address: Jid::from_parts(Some(name), service.domain(), None).ok()?,
        is_open: !config.is_members_only && !config.is_password_protected,
        is_non_anonymous: config.is_non_anonymous(),
        name: match config.title.is_empty() {
            true => name.to_owned(),
            false => config.title,
        },
        description: config.description,
        language: config.language,
    })
}
