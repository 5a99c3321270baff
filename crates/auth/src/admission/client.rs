//! The client address that shared queues charge for the current task's work.

use std::net::IpAddr;

tokio::task_local! {
    static CLIENT: IpAddr;
}

/// Charges all key derivations and backend requests that `work` makes to the share of `address`.
pub fn on_behalf_of<F: Future>(address: IpAddr, work: F) -> impl Future<Output = F::Output> {
    CLIENT.scope(transport::client_network(address), work)
}

/// The IPv4 address or IPv6 /64 set by [`on_behalf_of`]. `None` for jobs, administrators and established sessions,
/// which have one share together.
#[must_use]
pub fn current_client() -> Option<IpAddr> {
    CLIENT.try_with(|address| *address).ok()
}
