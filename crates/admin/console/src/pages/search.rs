//! `/search`: global search across accounts, rooms, sessions, properties and console pages.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::FindAccounts,
    properties::ListProperties,
    rooms::{FindPastRooms, ListRooms, RoomPage},
    sessions::{FilterSessions, SessionFilter},
};

use super::{account, property, room, room_visits, session, settings};
use crate::{
    error_page::render_html,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1},
    menu,
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/search", FilterSessions::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "search.html")]
struct Page {
    layout: PageLayout,
    /// The search query.
    text: String,
    sections: Vec<Section>,
}

/// The results in one category.
struct Section {
    title: Label,
    hits: Vec<Hit>,
    /// A link to the remaining results, if there are more than `MAX_HITS`.
    more: Option<Hit>,
}

struct Hit {
    label: String,
    /// Secondary text shown with the label, such as a room's title.
    detail: String,
    /// Link target, if the result has a page.
    path: Option<String>,
}

/// Maximum number of results per category.
const MAX_HITS: u32 = 10;

async fn page(request: PageRequest) -> PageResult {
    let text = request.query.get("text");
    let layout = request.layout(t("Search")).await;
    let mut sections = Vec::new();
    if !text.is_empty() {
        sections = search_all(&request, &text).await?;
        sections.retain(|section| !section.hits.is_empty());
    }
    Ok(render_html(&Page { layout, text, sections }))
}

async fn search_all(request: &PageRequest, text: &str) -> Result<Vec<Section>, OpsError> {
    let mut sections = vec![
        search_pages(request, text),
        search_accounts(request, text).await?,
        search_rooms(request, text).await?,
        search_sessions(request, text).await?,
    ];
    if request.can_call::<FindPastRooms>() {
        sections.push(search_past_rooms(request, text).await?);
    }
    if request.can_call::<ListProperties>() {
        sections.push(search_properties(request, text).await?);
    }
    Ok(sections)
}

fn search_pages(request: &PageRequest, text: &str) -> Section {
    let results = menu::search(request.actor().role(), text).into_iter();
    let pages = results.map(|(path, label)| (path.to_owned(), label, ""));
    let views = super::accounts::matching_views(text).into_iter();
    let results = pages.chain(views.map(|(path, label)| (path, label, t("Accounts"))));
    let hits = results.map(|(path, label, detail)| Hit {
        label: label.to_string(),
        detail: detail.to_owned(),
        path: Some(path),
    });
    Section {
        title: Label("Pages"),
        hits: hits.collect(),
        more: None,
    }
}

async fn search_accounts(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let search = FindAccounts {
        text: text.to_owned(),
        allow_prefix_search: true,
        page: ops::Page::first(MAX_HITS),
        ..FindAccounts::default()
    };
    let results = request.call(search).await?;
    let hits = results.accounts.iter().map(|account| {
        let state = account.is_online.then(|| t("online now").to_owned());
        let detail: Vec<String> = account.name_and_email().into_iter().chain(state).collect();
        Hit {
            label: account.jid.clone(),
            detail: detail.join(", "),
            path: Some(account::path(&account.jid)),
        }
    });
    Ok(Section {
        title: Label("Accounts"),
        hits: hits.collect(),
        more: more_results_link(results.total, with_query("/accounts", &[("text", text)])),
    })
}

async fn search_rooms(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let search = ListRooms {
        text: text.to_owned(),
        page: ops::Page::first(MAX_HITS),
        ..ListRooms::default()
    };
    let RoomPage { rooms, next } = request.call(search).await?;
    let hits = rooms.into_iter().map(|info| Hit {
        path: Some(room::path(&info.jid)),
        label: info.jid,
        detail: info.title,
    });
    Ok(Section {
        title: Label("Chat rooms"),
        hits: hits.collect(),
        more: next.map(|_| Hit {
            label: t("Show all").to_owned(),
            detail: String::new(),
            path: Some(with_query("/rooms", &[("text", text)])),
        }),
    })
}

async fn search_past_rooms(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let search = FindPastRooms {
        host: None,
        text: text.to_owned(),
        limit: MAX_HITS,
    };
    let hits = request.call(search).await?.into_iter().map(|room| Hit {
        path: Some(room_visits::path(&room.jid)),
        detail: t1("last visit on {0}", format::day(&room.left_at)),
        label: room.jid,
    });
    Ok(Section {
        title: Label("Visits to former rooms"),
        hits: hits.collect(),
        more: None,
    })
}

async fn search_sessions(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let filter = SessionFilter {
        text: text.to_owned(),
        limit: MAX_HITS,
        ..SessionFilter::default()
    };
    let results = request.call(FilterSessions { node: None, filter }).await?;
    let total = usize::try_from(results.total).unwrap_or(usize::MAX);
    let hits = results.sessions.into_iter().map(|entry| Hit {
        path: Some(session::path(&entry.info.jid)),
        detail: t1("from {0}", entry.info.address),
        label: entry.info.jid,
    });
    Ok(Section {
        title: Label("Sessions"),
        hits: hits.collect(),
        more: more_results_link(total, with_query("/sessions", &[("text", text)])),
    })
}

async fn search_properties(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let infos = request.call(ListProperties::default()).await?.properties;
    let results = settings::search(infos, text);
    let total = results.len();
    let hits = results.into_iter().take(MAX_HITS as usize).map(|row| Hit {
        path: Some(property::path(&row.info.name)),
        detail: row.topic.title.to_string(),
        label: row.label,
    });
    Ok(Section {
        title: Label("Properties"),
        hits: hits.collect(),
        more: more_results_link(total, with_query("/settings", &[("text", text)])),
    })
}

/// Returns a link to the remaining results, if there are any.
fn more_results_link(total: usize, path: String) -> Option<Hit> {
    let rest = total.checked_sub(MAX_HITS as usize).filter(|rest| *rest > 0)?;
    Some(Hit {
        label: t1("{0} more", rest),
        detail: String::new(),
        path: Some(path),
    })
}
