//! `/senders`: domains and accounts that write to strangers or hit limits.

use std::collections::BTreeMap;

use ops::{Needs, SenderInfo};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::{
    request::Caller,
    response::{Json, Outcome},
    routes::{Route, route},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![route(Needs::Login, routes!(list))]
}

/// Senders of the last 30 to 60 minutes.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct SenderList {
    /// The senders, the worst first. At most 300.
    pub senders: Vec<Sender>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// Counts of a sender, summed over all nodes.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Sender {
    /// Bare JID of a local account, host of guests, domain of a local service, or a remote domain with its subdomains.
    pub origin: String,
    /// Whether it is a remote domain.
    pub is_remote: bool,
    /// Stanzas of all kinds to strangers.
    pub stanzas: u64,
    /// Messages among them.
    pub messages: u64,
    /// Contact requests among them.
    pub requests: u64,
    /// Estimated number of different strangers that got these messages and requests.
    pub strangers: u64,
    /// Times that it has hit each limit, by the name of the limit.
    pub limits: BTreeMap<String, u64>,
    /// The one address of a remote domain that causes most of its counts.
    pub main_address: Option<String>,
    /// Whether the domain is blocked, or the account is locked or gone.
    pub is_stopped: bool,
    /// The warning about it.
    pub warning: Option<String>,
}

/// Lists the domains and accounts that write to strangers or hit limits. An administrator of one host sees its accounts.
#[utoipa::path(get, path = "/senders", responses((status = 200, body = SenderList)))]
async fn list(caller: Caller) -> Outcome<Json<SenderList>> {
    let list = caller.services.senders.list(&caller.actor).await?;
    Ok(Json(SenderList {
        senders: list.senders.into_iter().map(Sender::from).collect(),
        is_complete: list.is_complete,
    }))
}

impl From<SenderInfo> for Sender {
    fn from(info: SenderInfo) -> Self {
        Self {
            warning: info.warning().map(|text| text.to_string()),
            origin: info.origin,
            is_remote: info.kind == ops::SenderKind::Domain,
            stanzas: info.stanzas,
            messages: info.messages,
            requests: info.requests,
            strangers: info.strangers,
            limits: info.excesses.into_iter().collect(),
            main_address: info.main_address,
            is_stopped: info.is_stopped,
        }
    }
}
