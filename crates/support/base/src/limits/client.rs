//! Task-local client IP address, to which shared queues charge the current task's work.

use std::net::IpAddr;

tokio::task_local! {
    static CLIENT: IpAddr;
}

/// Charges the database queries, key derivations and backend requests of `work` to `network`, which is an IPv4
/// address or an IPv6 /64. Tasks that `work` spawns do not inherit it.
pub fn with_client<F: Future>(network: IpAddr, work: F) -> impl Future<Output = F::Output> {
    CLIENT.scope(network, work)
}

/// Returns the network set by [`with_client`], or `None` in jobs, commands and established XMPP sessions.
#[must_use]
pub fn current_client() -> Option<IpAddr> {
    CLIENT.try_with(|network| *network).ok()
}
