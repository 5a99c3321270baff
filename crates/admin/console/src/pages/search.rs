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
    error_page::rendered,
    fields::with_query,
    format,
    frame::Frame,
    language::{Label, filters, t, t1},
    menu,
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/search", FilterSessions::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "search.html")]
struct Page {
    frame: Frame,
    /// The search query.
    text: String,
    sections: Vec<Section>,
}

/// The results in one category.
struct Section {
    title: Label,
    hits: Vec<Hit>,
    /// A link to the remaining results, if there are more than `HITS_MAX`.
    more: Option<Hit>,
}

struct Hit {
    label: String,
    /// Secondary text shown with the label, such as a room's title.
    about: String,
    /// Link target, if the result has a page.
    path: Option<String>,
}

/// Maximum number of results per category.
const HITS_MAX: u32 = 10;

async fn page(request: PageRequest) -> PageResult {
    let text = request.query.get("text");
    let frame = request.frame(t("Search")).await;
    let mut sections = Vec::new();
    if !text.is_empty() {
        sections = find(&request, &text).await?;
        sections.retain(|section| !section.hits.is_empty());
    }
    Ok(rendered(&Page { frame, text, sections }))
}

async fn find(request: &PageRequest, text: &str) -> Result<Vec<Section>, OpsError> {
    let mut sections = vec![
        pages(request, text),
        accounts(request, text).await?,
        rooms(request, text).await?,
        sessions(request, text).await?,
    ];
    if request.may::<FindPastRooms>() {
        sections.push(past_rooms(request, text).await?);
    }
    if request.may::<ListProperties>() {
        sections.push(properties(request, text).await?);
    }
    Ok(sections)
}

fn pages(request: &PageRequest, text: &str) -> Section {
    let found = menu::search(request.actor().role(), text).into_iter();
    let pages = found.map(|(path, label)| (path.to_owned(), label, ""));
    let views = super::accounts::matching_views(text).into_iter();
    let found = pages.chain(views.map(|(path, label)| (path, label, t("Accounts"))));
    let hits = found.map(|(path, label, about)| Hit {
        label: label.to_string(),
        about: about.to_owned(),
        path: Some(path),
    });
    Section {
        title: Label("Pages"),
        hits: hits.collect(),
        more: None,
    }
}

async fn accounts(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let search = FindAccounts {
        text: text.to_owned(),
        is_quick: true,
        page: ops::Page::first(HITS_MAX),
        ..FindAccounts::default()
    };
    let found = request.call(search).await?;
    let hits = found.accounts.iter().map(|account| {
        let state = account.is_online.then(|| t("online now").to_owned());
        let about: Vec<String> = account.name_and_email().into_iter().chain(state).collect();
        Hit {
            label: account.jid.clone(),
            about: about.join(", "),
            path: Some(account::path(&account.jid)),
        }
    });
    Ok(Section {
        title: Label("Accounts"),
        hits: hits.collect(),
        more: more(found.total, with_query("/accounts", &[("text", text)])),
    })
}

async fn rooms(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let page = ListRooms {
        text: text.to_owned(),
        page: ops::Page::first(HITS_MAX),
        ..ListRooms::default()
    };
    let RoomPage { rooms, next } = request.call(page).await?;
    let hits = rooms.into_iter().map(|found| Hit {
        path: Some(room::path(&found.jid)),
        label: found.jid,
        about: found.title,
    });
    Ok(Section {
        title: Label("Chat rooms"),
        hits: hits.collect(),
        more: next.map(|_| Hit {
            label: t("Show all").to_owned(),
            about: String::new(),
            path: Some(with_query("/rooms", &[("text", text)])),
        }),
    })
}

async fn past_rooms(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let search = FindPastRooms {
        host: None,
        text: text.to_owned(),
        limit: HITS_MAX,
    };
    let hits = request.call(search).await?.into_iter().map(|room| Hit {
        path: Some(room_visits::path(&room.jid)),
        about: t1("last visit on {0}", format::day(&room.left_at)),
        label: room.jid,
    });
    Ok(Section {
        title: Label("Visits to former rooms"),
        hits: hits.collect(),
        more: None,
    })
}

async fn sessions(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let filter = SessionFilter {
        text: text.to_owned(),
        limit: HITS_MAX,
        ..SessionFilter::default()
    };
    let found = request.call(FilterSessions { node: None, filter }).await?;
    let total = usize::try_from(found.total).unwrap_or(usize::MAX);
    let hits = found.sessions.into_iter().map(|on| Hit {
        path: Some(session::path(&on.info.jid)),
        about: t1("from {0}", on.info.address),
        label: on.info.jid,
    });
    Ok(Section {
        title: Label("Sessions"),
        hits: hits.collect(),
        more: more(total, with_query("/sessions", &[("text", text)])),
    })
}

async fn properties(request: &PageRequest, text: &str) -> Result<Section, OpsError> {
    let infos = request.call(ListProperties::default()).await?.properties;
    let found = settings::search(infos, text);
    let total = found.len();
    let hits = found.into_iter().take(HITS_MAX as usize).map(|row| Hit {
        path: Some(property::path(&row.info.name)),
        about: row.topic.title.to_string(),
        label: row.label,
    });
    Ok(Section {
        title: Label("Properties"),
        hits: hits.collect(),
        more: more(total, with_query("/settings", &[("text", text)])),
    })
}

/// Returns a link to the remaining results, if there are any.
fn more(total: usize, path: String) -> Option<Hit> {
    let rest = total.checked_sub(HITS_MAX as usize).filter(|rest| *rest > 0)?;
    Some(Hit {
        label: t1("{0} more", rest),
        about: String::new(),
        path: Some(path),
    })
}
