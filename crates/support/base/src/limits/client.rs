//! Tracks which client the current task is working for.
//!
//! Shared resources, such as the database connection pool, account for their usage per client network. A task-local
//! variable makes that network available to them without passing it through every call.

use std::net::IpAddr;

tokio::task_local! {
    static CLIENT: IpAddr;
}

/// Runs `work` on behalf of the client network `network`, which is an IPv4 address or an IPv6 /64. The database
/// queries, key derivations and authentication backend requests made by `work` count against that network's quotas.
/// Tasks spawned by `work` do not inherit the network.
pub fn with_client<F: Future>(network: IpAddr, work: F) -> impl Future<Output = F::Output> {
    CLIENT.scope(network, work)
}

/// Returns the network set by [`with_client`], or `None` in jobs, commands and established XMPP sessions.
#[must_use]
pub fn current_client() -> Option<IpAddr> {
    CLIENT.try_with(|network| *network).ok()
}
