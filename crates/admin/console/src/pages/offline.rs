//! `/accounts/{address}/offline`: an account's offline queue.

use askama::Template;
use i18n::text;
use ops::{
    Operation as _, OpsError,
    accounts::{
        DeleteOfflineMessages, ListOfflineMessages, OfflineMessageContent, OfflineMessagePage, ReadOfflineMessage,
    },
};

use super::account_nav::AccountNav;
use crate::{
    error_page::render_with_status,
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/offline", ListOfflineMessages::PERMISSION, page),
        Route::post("/accounts/{address}/offline/read", ReadOfflineMessage::PERMISSION, read),
        Route::post(
            "/accounts/{address}/offline/delete",
            DeleteOfflineMessages::PERMISSION,
            delete,
        ),
    ]
}

#[derive(Template)]
#[template(path = "offline.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    /// The current page of queued messages.
    queue: OfflineMessagePage,
    /// The message that the user has opened, if any.
    opened_message: Option<OfflineMessageContent>,
    paging: Paging,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 50;
const SUBPAGE: &str = "/offline";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None, None).await
}

/// Shows one message's content. The access is recorded in the audit log.
async fn read(request: PageRequest) -> PageResult {
    // An unparsable ID becomes -1, which matches no message.
    let id = request.form.raw("message").parse().unwrap_or(-1_i64);
    match request
        .call(ReadOfflineMessage {
            jid: request.param("address").to_owned(),
            message: id.to_string(),
        })
        .await
    {
        Ok(message) => show(&request, Some(message), None).await,
        Err(error) => show(&request, None, Some(error)).await,
    }
}

/// Deletes all offline messages, provided the confirmation box is checked.
async fn delete(request: PageRequest) -> PageResult {
    if !request.form.is_set("sure") {
        let error = OpsError::Rejected(text!("check the box to confirm that all messages should be deleted"));
        return show(&request, None, Some(error)).await;
    }
    match request
        .call(DeleteOfflineMessages {
            jid: request.param("address").to_owned(),
        })
        .await
    {
        Ok(_) => {
            let path = super::account::path(request.param("address"));
            Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), Label("The offline messages were deleted.")))
        }
        Err(error) => show(&request, None, Some(error)).await,
    }
}

async fn show(
    request: &PageRequest,
    opened_message: Option<OfflineMessageContent>,
    failure: Option<OpsError>,
) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let queue = request
        .call(ListOfflineMessages {
            jid: nav.jid.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let page = Page {
        layout: request.layout(&nav.jid).await,
        paging: request.paging("after", PAGE_SIZE, queue.next.as_ref(), |after| {
            with_query(&nav.url(), &[("after", after)])
        }),
        error: failure.as_ref().map(translate_message),
        queue,
        opened_message,
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
