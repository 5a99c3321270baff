//! `/blocklist`: the server-wide blocklist and subscriptions to shared blocklists.

use askama::Template;
use ops::{
    Operation as _, OpsError, SharedListState,
    abuse::{
        Block, BlockCheck, BlockResult, BlocklistEntry, BlocklistPage, CheckBlocklist, DEFAULT_LIST_NODE, Exempt,
        FollowBlocklist, ListBlocklist, ListSharedBlocklists, RemoveFromBlocklist, SharedBlocklist, UnfollowBlocklist,
    },
    hosts::ListDomains,
};

use crate::{
    error_page::render_with_status,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, n, t, t1, t2, t3, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ListBlocklist::PERMISSION, page),
        Route::post("/blocklist/add", Block::PERMISSION, block),
        Route::post("/blocklist/exempt", Exempt::PERMISSION, exempt),
        Route::post("/blocklist/remove", RemoveFromBlocklist::PERMISSION, remove),
        Route::post("/blocklist/follow", FollowBlocklist::PERMISSION, follow),
        Route::post("/blocklist/unfollow", UnfollowBlocklist::PERMISSION, unfollow),
    ]
}

#[derive(Template)]
#[template(path = "blocklist.html")]
struct Page {
    layout: PageLayout,
    entries: Vec<BlocklistEntry>,
    paging: Paging,
    lists: Vec<SharedBlocklist>,
    /// Enabled hosts that can act as the subscriber to a shared list.
    hosts: Vec<String>,
    submitted: FormValues,
    /// An explanation of whether and why a JID is blocked, if the user has looked one up.
    explanation: Option<String>,
    error: Option<String>,
}

/// Submitted values, used to repopulate the forms.
struct FormValues {
    jid: String,
    reason: String,
    /// The JID to look up in the blocklist.
    check: String,
    /// The PubSub service that publishes the shared blocklist.
    service: String,
    /// The PubSub node that holds the shared blocklist.
    node: String,
}

const PATH: &str = "/blocklist";
/// The other pages that have a block or lock button. Their forms pass the page to return to in the `back` field, and
/// only these values are accepted.
const RETURN_PATHS: [&str; 2] = ["/abuse", "/reports"];
const PAGE_SIZE: u32 = 100;

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn block(request: PageRequest) -> PageResult {
    let form = &request.form;
    match request
        .call(Block {
            address: form.get("jid"),
            reason: Some(form.get("reason")),
        })
        .await
    {
        Ok(result) => Ok(request.redirect_with_message(return_path(&request).unwrap_or(PATH), &summary(&result))),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Returns the page that submitted the form, if it is one of [`RETURN_PATHS`].
pub(super) fn return_path(request: &PageRequest) -> Option<&'static str> {
    RETURN_PATHS.into_iter().find(|path| *path == request.form.raw("back"))
}

async fn exempt(request: PageRequest) -> PageResult {
    let form = &request.form;
    let exempted = request
        .call(Exempt {
            address: form.get("jid"),
            reason: Some(form.get("reason")),
        })
        .await;
    redirect_or_show(&request, exempted, Label("The JID is now exempt from the blocklist.")).await
}

async fn remove(request: PageRequest) -> PageResult {
    let removed = request
        .call(RemoveFromBlocklist {
            address: request.form.get("entry"),
            keeps_exemption: false,
        })
        .await;
    redirect_or_show(&request, removed, Label("The entry was removed from the blocklist.")).await
}

async fn follow(request: PageRequest) -> PageResult {
    let [service, node, host] = ["service", "node", "host"].map(|name| request.form.get(name));
    let followed = request
        .call(FollowBlocklist {
            service: service.clone(),
            node: node.clone(),
            host: Some(host.clone()),
        })
        .await;
    redirect_or_show(
        &request,
        followed,
        Label("The server now follows the list and is fetching it."),
    )
    .await
}

async fn unfollow(request: PageRequest) -> PageResult {
    let form = &request.form;
    let unfollowed = request
        .call(UnfollowBlocklist {
            service: form.raw("service").to_owned(),
            node: form.raw("node").to_owned(),
        })
        .await;
    redirect_or_show(&request, unfollowed, Label("The server no longer follows the list.")).await
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(PATH, notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, mut failure: Option<OpsError>) -> PageResult {
    let page = request.page("after", PAGE_SIZE);
    let BlocklistPage { entries, next } = request.call(ListBlocklist { page }).await?;
    let hosts = request.call(ListDomains).await?;
    let lists = request.call(ListSharedBlocklists {}).await?.lists;

    let check = request.query.get("check");
    let mut explanation = None;
    if !check.is_empty() {
        match request.call(CheckBlocklist { address: check.clone() }).await {
            Ok(response) => explanation = Some(explain(&response)),
            Err(error) => failure = failure.or(Some(error)),
        }
    }

    let page = Page {
        layout: request.layout(t("Blocklist")).await,
        entries,
        paging: request.paging("after", PAGE_SIZE, next, |after| with_query(PATH, &[("after", after)])),
        lists,
        hosts,
        submitted: FormValues {
            jid: request.form.get("jid"),
            reason: request.form.get("reason"),
            check,
            service: request.form.get("service"),
            node: request.form.raw_opt("node").unwrap_or(DEFAULT_LIST_NODE).to_owned(),
        },
        explanation,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

/// Builds the flash message that summarizes a block's effects.
fn summary(result: &BlockResult) -> String {
    let mut sentences = vec![t1("{0} is blocked.", &result.jid)];
    let counts = [
        result.messages,
        result.held_messages,
        result.contact_requests,
        result.subscriptions,
        result.occupants,
    ];
    sentences.extend(describe_removals(counts, result.is_finished));
    if !result.all_nodes_confirmed {
        sentences.push(t("A cluster node has not confirmed the block.").to_owned());
    }
    sentences.join(" ")
}

/// Returns sentences that describe what was removed when a sender was blocked or locked.
///
/// `counts` holds the number of pending messages, held messages, contact requests, subscriptions and room occupants, in
/// that order. Zero counts are omitted. `is_finished` is false if the cleanup is continuing in the background.
pub(super) fn describe_removals(counts: [u64; 5], is_finished: bool) -> Vec<String> {
    let [messages, held, requests, subscriptions, occupants] = counts;
    let phrases = [
        n("{0} pending message|{0} pending messages", messages),
        n("{0} held message|{0} held messages", held),
        n("{0} contact request|{0} contact requests", requests),
        n("{0} subscription|{0} subscriptions", subscriptions),
        n("{0} room occupant|{0} room occupants", occupants),
    ];
    let counts: Vec<String> = counts
        .into_iter()
        .zip(phrases)
        .filter(|(count, _)| *count > 0)
        .map(|(_, text)| text)
        .collect();

    let mut sentences = Vec::new();
    if !counts.is_empty() {
        sentences.push(t1("Removed: {0}.", counts.join(", ")));
    }
    if !is_finished {
        sentences.push(t("The rest will be removed in the next few minutes.").to_owned());
    }
    sentences
}

/// Explains whether a JID is blocked, and which entry or shared blocklist is responsible.
fn explain(check: &BlockCheck) -> String {
    match (&check.entry, check.service.as_ref().zip(check.node.as_ref())) {
        (Some(entry), _) if check.is_blocked => t2("{0} is blocked by the entry {1}.", &check.jid, entry),
        (Some(entry), _) => t2("{0} is exempt because of the entry {1}.", &check.jid, entry),
        (None, Some((service, node))) => t3(
            "{0} is blocked by the shared blocklist {1} from {2}.",
            &check.jid,
            node,
            service,
        ),
        (None, None) => t1("{0} is not blocked.", &check.jid),
    }
}

/// Returns the CSS class for a shared list's status dot.
fn severity(list: &SharedBlocklist) -> &'static str {
    match list.state {
        SharedListState::Current => "good",
        SharedListState::Failed | SharedListState::Deleted => "bad",
        _ => "warn",
    }
}
