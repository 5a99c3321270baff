//! `/registrations`: self-registered accounts and the approval queue. `/registrations/deleted`: deleted accounts whose
//! JIDs are reserved.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    accounts::{
        ApproveAccount, DeletedAccount, DeletedAccountPage, LiftLimits, ListDeletedAccounts, ListRegistrations,
        Registration, RejectAccount, ReleaseAccountName,
    },
};

use crate::{
    error_page::rendered_with,
    fields::address,
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{Answer, PageRequest},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ListRegistrations::NEEDS, page),
        Route::post("/registrations/approve", ApproveAccount::NEEDS, approve),
        Route::post("/registrations/reject", RejectAccount::NEEDS, reject),
        Route::post("/registrations/lift-limits", LiftLimits::NEEDS, lift_limits),
        Route::get(DELETED, ListDeletedAccounts::NEEDS, deleted_page),
        Route::post(DELETED, ReleaseAccountName::NEEDS, release),
    ]
}

#[derive(Template)]
#[template(path = "registrations.html")]
struct Page {
    frame: Frame,
    network: String,
    is_waiting: bool,
    registrations: Vec<Registration>,
    paging: Paging,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "deleted_accounts.html")]
struct DeletedPage {
    frame: Frame,
    hosts: Vec<String>,
    host: String,
    accounts: Vec<DeletedAccount>,
    paging: Paging,
    error: Option<String>,
}

const PATH: &str = "/registrations";
const DELETED: &str = "/registrations/deleted";
const PAGE: u32 = 100;

/// Returns the URL that lists registrations from one IP address.
pub(crate) fn path_from(client: &std::net::IpAddr) -> String {
    address(PATH, &[("network", &client.to_string())])
}

async fn page(request: PageRequest) -> Answer {
    show(&request, None).await
}

async fn approve(request: PageRequest) -> Answer {
    let jid = request.form.raw("jid");
    let approved = request.call(ApproveAccount { jid: jid.to_owned() }).await;
    after_decision(&request, approved, Label("The account was approved.")).await
}

async fn reject(request: PageRequest) -> Answer {
    let jid = request.form.raw("jid");
    let rejected = request.call(RejectAccount { jid: jid.to_owned() }).await;
    after_decision(&request, rejected, Label("The account was rejected and deleted.")).await
}

async fn after_decision(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Answer {
    match result {
        Ok(()) => Ok(request.done(&address(PATH, &[("waiting", "yes")]), notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn lift_limits(request: PageRequest) -> Answer {
    let jid = request.form.raw("jid");
    match request.call(LiftLimits { jid: jid.to_owned() }).await {
        Ok(()) => Ok(request.done(
            &super::account::path(jid),
            Label("The normal limits now apply to this account."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, mut wrong: Option<OpsError>) -> Answer {
    let (network, waiting) = (request.query.get("network"), request.query.raw("waiting"));
    let list = ListRegistrations {
        host: None,
        network: Some(network.clone()).filter(|network| !network.is_empty()),
        waiting: !waiting.is_empty(),
        page: request.page("before", PAGE),
    };
    let (registrations, next) = match request.call(list).await {
        Ok(found) => (found.registrations, found.next),
        Err(error @ OpsError::Field(_)) => {
            wrong = Some(error);
            (Vec::new(), None)
        }
        Err(error) => return Err(error.into()),
    };
    let url = |before: &str| address(PATH, &[("network", &network), ("waiting", waiting), ("before", before)]);
    let page = Page {
        frame: request.frame(t("Registrations")).await,
        is_waiting: !waiting.is_empty(),
        registrations,
        paging: request.paging("before", PAGE, next, url),
        error: wrong.as_ref().map(translate_message),
        network,
    };
    Ok(rendered_with(&page, wrong.as_ref()))
}

async fn deleted_page(request: PageRequest) -> Answer {
    show_deleted(&request, None).await
}

async fn release(request: PageRequest) -> Answer {
    let jid = request.form.raw("jid");
    match request.call(ReleaseAccountName { jid: jid.to_owned() }).await {
        Ok(()) => {
            let host = request.form.get("host");
            Ok(request.done(
                &address(DELETED, &[("host", &host)]),
                Label("The JID was released."),
            ))
        }
        Err(error) => show_deleted(&request, Some(error)).await,
    }
}

async fn show_deleted(request: &PageRequest, wrong: Option<OpsError>) -> Answer {
    let (hosts, host) = request.hosts().await?;
    let DeletedAccountPage { accounts, next } = request
        .call(ListDeletedAccounts {
            host: host.clone(),
            page: request.page("after", PAGE),
        })
        .await?;
    let url = |after: &str| address(DELETED, &[("host", host.as_str()), ("after", after)]);
    let page = DeletedPage {
        frame: request.frame(t("Deleted accounts")).await,
        accounts,
        paging: request.paging("after", PAGE, next, url),
        error: wrong.as_ref().map(translate_message),
        hosts,
        host,
    };
    Ok(rendered_with(&page, wrong.as_ref()))
}
