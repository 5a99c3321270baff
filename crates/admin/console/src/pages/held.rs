//! `/accounts/{address}/held`: how an account treats messages from strangers (senders who are not contacts).
//!
//! The page sets the account's policy and lists the messages that the policy has held back, which an administrator can
//! release or discard.

use askama::Template;
use i18n::text;
use ops::{
    Operation as _, OpsError,
    accounts::{
        DiscardHeldMessages, HeldMessage, HeldSelection, HeldSender, PolicyName, ReadHeldMessages, ReleaseHeldMessages,
        SetStrangerPolicy, ShowStrangers,
    },
};

use super::{
    account_nav::AccountNav,
    strangers::{Choice, choices, label},
};
use crate::{
    error_page::render_with_status,
    format,
    frame::PageLayout,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}/held", ShowStrangers::PERMISSION, page),
        Route::post(
            "/accounts/{address}/held/policy",
            SetStrangerPolicy::PERMISSION,
            set_policy,
        ),
        Route::post("/accounts/{address}/held/read", ReadHeldMessages::PERMISSION, read),
        Route::post(
            "/accounts/{address}/held/release",
            ReleaseHeldMessages::PERMISSION,
            release,
        ),
        Route::post(
            "/accounts/{address}/held/discard",
            DiscardHeldMessages::PERMISSION,
            discard,
        ),
    ]
}

#[derive(Template)]
#[template(path = "held.html")]
struct Page {
    layout: PageLayout,
    nav: AccountNav,
    choices: Vec<Choice>,
    /// The label of the host's policy, which applies unless the account has its own.
    host_policy: &'static str,
    senders: Vec<HeldSender>,
    /// The held messages from `sender`, if the user has asked to read them. This requires the owner role.
    opened_messages: Vec<HeldMessage>,
    sender: String,
    error: Option<String>,
}

const SUBPAGE: &str = "/held";

async fn page(request: PageRequest) -> PageResult {
    show(&request, Vec::new(), None).await
}

async fn set_policy(request: PageRequest) -> PageResult {
    let policy = Some(request.form.raw("policy").to_owned()).filter(|name| !name.is_empty());
    let jid = request.param("address").to_owned();
    let saved = request
        .call(SetStrangerPolicy {
            jid,
            body: PolicyName { policy },
        })
        .await;
    redirect_or_show(&request, saved, Label("The policy was saved.")).await
}

/// Shows one sender's held messages. The access is recorded in the audit log.
async fn read(request: PageRequest) -> PageResult {
    let address = request.param("address");
    let sender = request.form.raw("sender");
    match request
        .call(ReadHeldMessages {
            jid: address.to_owned(),
            sender: sender.to_owned(),
        })
        .await
        .map(|list| list.messages)
    {
        Ok(messages) => show(&request, messages, None).await,
        Err(error) => show(&request, Vec::new(), Some(error)).await,
    }
}

async fn release(request: PageRequest) -> PageResult {
    let address = request.param("address");
    let released = request
        .call(ReleaseHeldMessages {
            messages: HeldSelection::new(address, sender(&request)),
        })
        .await;
    let released = released.and_then(|released| match released.still_held {
        0 => Ok(()),
        _ => Err(OpsError::Rejected(text!(
            "some messages cannot be delivered right now and remain held"
        ))),
    });
    redirect_or_show(&request, released, Label("The messages were released.")).await
}

async fn discard(request: PageRequest) -> PageResult {
    let address = request.param("address");
    let discarded = request
        .call(DiscardHeldMessages {
            messages: HeldSelection::new(address, sender(&request)),
        })
        .await;
    redirect_or_show(&request, discarded.map(drop), Label("The messages were deleted.")).await
}

/// Returns the selected sender, or `None` if the action applies to all senders.
fn sender(request: &PageRequest) -> Option<&str> {
    (!request.form.is_set("all")).then(|| request.form.raw("sender"))
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    let path = super::account::path(request.param("address"));
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&format!("{path}{SUBPAGE}"), notice)),
        Err(error) => show(request, Vec::new(), Some(error)).await,
    }
}

async fn show(request: &PageRequest, messages: Vec<HeldMessage>, failure: Option<OpsError>) -> PageResult {
    let nav = AccountNav::find(request, SUBPAGE).await?;
    let info = request.call(ShowStrangers { jid: nav.jid.clone() }).await?;
    let page = Page {
        layout: request.layout(&nav.jid).await,
        choices: choices(info.policy),
        host_policy: label(info.host_policy),
        senders: info.senders,
        opened_messages: messages,
        sender: request.form.get("sender"),
        error: failure.as_ref().map(translate_message),
        nav,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
