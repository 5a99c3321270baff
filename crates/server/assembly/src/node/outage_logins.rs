//! Looks up accounts on peers during a database outage, so that users can still log in on any node.

use std::{sync::Arc, time::Duration};

use base::rpc::Handlers;
use cluster::{Cluster, Targets};
use serde::{Deserialize, Serialize};
use storage::{Accounts, LoginQuery, LoginResponse};

/// RPC timeout. A peer gives up on its own database query well within this time.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct FindLogin(LoginQuery);

base::rpc::requests! {
    "hearth.find-login": FindLogin => LoginResponse;
}

/// Registers the handler for login queries from peers.
pub(super) fn register(handlers: &Handlers, accounts: &Accounts) {
    let accounts = accounts.clone();
    handlers.register(move |_, FindLogin(query)| {
        let accounts = accounts.clone();
        async move { Ok(accounts.handle_login_query(query).await) }
    });
}

/// Enables `accounts` to send login queries to peers.
pub(super) fn connect(cluster: &Arc<Cluster>, accounts: &Accounts) {
    let cluster = Arc::downgrade(cluster);
    accounts.connect_peers(Box::new(move |query| {
        let cluster = cluster.upgrade();
        Box::pin(async move {
            let Some(cluster) = cluster else { return Vec::new() };
            let responses = cluster.call(Targets::Others, &FindLogin(query), Some(TIMEOUT)).await;
            responses.into_iter().map(|(_, response)| response.ok()).collect()
        })
    }));
}
