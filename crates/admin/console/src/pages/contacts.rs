//! `/accounts/{address}/contacts`: an account's roster.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::{Contact, ContactPage, ListContacts, RemoveContact, SetContact},
};

use super::{account::path, account_nav::AccountNav};
use crate::{
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/contacts", ListContacts::PERMISSION, page),
        Route::post("/accounts/{address}/contacts", SetContact::PERMISSION, save),
        Route::post("/accounts/{address}/contacts/remove", RemoveContact::PERMISSION, remove),
    ]
}

#[derive(Template)]
#[template(path = "contacts.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    contacts: Vec<Contact>,
    /// The search filter.
    filter: String,
    paging: Paging,
    /// The submitted JID. It is redisplayed after an error, as are `name` and `groups`.
    contact: String,
    name: String,
    groups: String,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 50;
const SUBPAGE: &str = "/contacts";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Adds or updates a roster item.
async fn save(request: PageRequest) -> PageResult {
    let groups = parse_groups(&request);
    let contact = request.form.get("contact");
    let name = request.form.get("name");
    let saved = request.call(SetContact {
        jid: request.param("address").to_owned(),
        contact: contact.clone(),
        name: name.clone(),
        groups,
    });
    redirect_or_show(
        &request,
        saved.await,
        Label("The contact was saved, and the user’s clients are being notified."),
    )
    .await
}

async fn remove(request: PageRequest) -> PageResult {
    // Use the raw value: the stored roster may contain JIDs that would no longer pass validation.
    let contact = request.form.raw("contact");
    let removed = request.call(RemoveContact {
        jid: request.param("address").to_owned(),
        contact: contact.to_owned(),
    });
    let notice = Label(
        "The contact was removed from the user’s roster, but may still appear through a shared group. The user’s \
         clients are being notified.",
    );
    redirect_or_show(&request, removed.await, notice).await
}

/// Parses the roster groups field, which has one group per line.
fn parse_groups(request: &PageRequest) -> Vec<String> {
    let lines = request.form.raw("groups").lines().map(str::trim);
    lines.filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&format!("{}{SUBPAGE}", path(request.param("address"))), notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let filter = request.query.get("text");
    let ContactPage { contacts, next } = request
        .call(ListContacts {
            jid: nav.jid.clone(),
            text: filter.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let path = nav.url();
    let url = |after: &str| with_query(&path, &[("text", filter.as_str()), ("after", after)]);
    let page = Page {
        layout: request.layout(&nav.jid).await,
        paging: request.paging("after", PAGE_SIZE, next, url),
        contact: request.form.get("contact"),
        name: request.form.get("name"),
        groups: request.form.raw("groups").to_owned(),
        error: failure.as_ref().map(translate_message),
        contacts,
        filter: filter.clone(),
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
