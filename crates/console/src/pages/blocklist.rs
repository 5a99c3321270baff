//! `/blocklist`: the block list of the server, and the shared lists that it follows.

use askama::Template;
use axum::response::Response;
use ops::{
    BlockCheck, BlockInfo, BlockResult, DEFAULT_LIST_NODE, Needs, OpsError, Removed, SharedListInfo, SharedListState,
    cut_page,
};

use crate::{
    error_page::rendered_with,
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, n, t, t1, t2, t3, translate_message},
    page_request::PageRequest,
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, Needs::Server, page),
        Route::post("/blocklist/add", Needs::Owner, block),
        Route::post("/blocklist/exempt", Needs::Owner, exempt),
        Route::post("/blocklist/remove", Needs::Owner, remove),
        Route::post("/blocklist/follow", Needs::Owner, follow),
        Route::post("/blocklist/unfollow", Needs::Owner, unfollow),
    ]
}

#[derive(Template)]
#[template(path = "blocklist.html")]
struct Page {
    frame: Frame,
    entries: Vec<BlockInfo>,
    paging: Paging,
    lists: Vec<SharedListInfo>,
    /// Enabled hosts, one of which subscribes to a list.
    hosts: Vec<String>,
    typed: Typed,
    /// Answer to the question about one address.
    checked: Option<String>,
    error: Option<String>,
}

/// Contents of the forms.
struct Typed {
    jid: String,
    reason: String,
    check: String,
    service: String,
    node: String,
}

const PATH: &str = "/blocklist";
/// Other pages with a button that blocks or locks. It leads back to its page.
const SOURCES: [&str; 2] = ["/abuse", "/reports"];
/// Entries per page.
const PAGE: u32 = 100;

async fn page(request: PageRequest) -> Response {
    show(&request, None).await
}

async fn block(request: PageRequest) -> Response {
    let (blocklist, form) = (&request.services().blocklist, &request.form);
    match blocklist
        .block(request.actor(), &form.get("jid"), &form.get("reason"))
        .await
    {
        Ok(result) => request.done_saying(source(&request).unwrap_or(PATH), &summary(&result)),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// The page that has sent the form, if it is one of [`SOURCES`].
pub(super) fn source(request: &PageRequest) -> Option<&'static str> {
    SOURCES.into_iter().find(|path| *path == request.form.raw("back"))
}

async fn exempt(request: PageRequest) -> Response {
    let (blocklist, form) = (&request.services().blocklist, &request.form);
    let exempted = blocklist
        .exempt(request.actor(), &form.get("jid"), &form.get("reason"))
        .await;
    after(&request, exempted, Label("The address is exempt from the block list.")).await
}

async fn remove(request: PageRequest) -> Response {
    let blocklist = &request.services().blocklist;
    let removed = blocklist.remove(request.actor(), &request.form.get("entry")).await;
    after(&request, removed, Label("The entry was removed from the block list.")).await
}

async fn follow(request: PageRequest) -> Response {
    let [service, node, host] = ["service", "node", "host"].map(|name| request.form.get(name));
    let blocklist = &request.services().blocklist;
    let followed = blocklist.follow(request.actor(), &service, &node, &host).await;
    after(
        &request,
        followed,
        Label("The server follows the list, and fetches it now."),
    )
    .await
}

async fn unfollow(request: PageRequest) -> Response {
    let (blocklist, form) = (&request.services().blocklist, &request.form);
    let unfollowed = blocklist
        .unfollow(request.actor(), form.raw("service"), form.raw("node"))
        .await;
    after(
        &request,
        unfollowed,
        Label("The server does not follow the list any more."),
    )
    .await
}

async fn after(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Response {
    match result {
        Ok(()) => request.done(PATH, notice),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, mut wrong: Option<OpsError>) -> Response {
    let (blocklist, actor, after) = (
        &request.services().blocklist,
        request.actor(),
        request.query.raw("after"),
    );
    let read = async {
        let entries = blocklist.list(actor, after, PAGE + 1).await?;
        let hosts = request.services().accounts.hosts(actor).await?;
        Ok::<_, OpsError>((entries, blocklist.shared_lists(actor).await?, hosts))
    };
    let (mut entries, lists, hosts) = match read.await {
        Ok(found) => found,
        Err(error) => return request.refuse(&error).await,
    };
    let (check, mut checked) = (request.query.get("check"), None);
    if !check.is_empty() {
        match blocklist.check(actor, &check).await {
            Ok(answer) => checked = Some(explain(&answer)),
            Err(error) => wrong = wrong.or(Some(error)),
        }
    }
    let next = cut_page(&mut entries, PAGE).map(|entry| entry.jid.clone());
    let page = Page {
        frame: request.frame(t("Block list")).await,
        entries,
        paging: Paging::new(after, next, |after| address(PATH, &[("after", after)])),
        lists,
        hosts,
        typed: Typed {
            jid: request.form.get("jid"),
            reason: request.form.get("reason"),
            check,
            service: request.form.get("service"),
            node: request.form.sent("node").unwrap_or(DEFAULT_LIST_NODE).to_owned(),
        },
        checked,
        error: wrong.as_ref().map(translate_message),
    };
    rendered_with(&page, wrong.as_ref())
}

/// Says what a block has done.
fn summary(result: &BlockResult) -> String {
    let mut sentences = vec![t1("{0} is blocked.", &result.jid)];
    sentences.extend(removal(result.removed, result.is_finished));
    if !result.is_everywhere {
        sentences.push(t("A server of the cluster has not confirmed the block.").to_owned());
    }
    sentences.join(" ")
}

/// Sentences that say what was removed.
pub(super) fn removal(removed: Removed, is_finished: bool) -> Vec<String> {
    let counts = [
        (
            removed.messages,
            n("{0} waiting message|{0} waiting messages", removed.messages),
        ),
        (removed.held, n("{0} held message|{0} held messages", removed.held)),
        (
            removed.requests,
            n("{0} contact request|{0} contact requests", removed.requests),
        ),
        (
            removed.subscriptions,
            n("{0} subscription|{0} subscriptions", removed.subscriptions),
        ),
        (
            removed.occupants,
            n("{0} occupant of a room|{0} occupants of rooms", removed.occupants),
        ),
    ];
    let counts: Vec<String> = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(_, text)| text)
        .collect();
    let mut sentences = Vec::new();
    if !counts.is_empty() {
        sentences.push(t1("Removed: {0}.", counts.join(", ")));
    }
    if !is_finished {
        sentences.push(t("The server removes the rest in the next minutes.").to_owned());
    }
    sentences
}

fn explain(check: &BlockCheck) -> String {
    match (&check.entry, &check.list) {
        (Some(entry), _) if check.is_blocked => t2("{0} is blocked by the entry {1}.", &check.jid, entry),
        (Some(entry), _) => t2("{0} is exempt by the entry {1}.", &check.jid, entry),
        (None, Some((service, node))) => t3(
            "{0} is blocked by the shared list {1} of {2}.",
            &check.jid,
            node,
            service,
        ),
        (None, None) => t1("{0} is not blocked.", &check.jid),
    }
}

/// Severity of the state of a list, for its colour.
fn severity(list: &SharedListInfo) -> &'static str {
    match list.state {
        SharedListState::Current => "good",
        SharedListState::Failed | SharedListState::Deleted => "bad",
        _ => "warn",
    }
}
