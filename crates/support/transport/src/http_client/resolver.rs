//! DNS resolution that filters out IP addresses the client must not connect to.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    vec,
};

use hyper_util::client::legacy::connect::dns::Name;
use tokio::{sync::Semaphore, task::spawn_blocking};
use tower_service::Service;

/// Maximum concurrent lookups per client. Each occupies a thread, even after its request has been canceled.
const MAX_LOOKUPS: usize = 16;

/// A filtering resolver. Connections use exactly the IP addresses that were checked, which prevents DNS rebinding.
#[derive(Clone)]
pub(super) struct Resolver {
    is_allowed: fn(IpAddr) -> bool,
    lookups: Arc<Semaphore>,
}

impl Resolver {
    pub(super) fn new(is_allowed: fn(IpAddr) -> bool) -> Self {
        let lookups = Arc::new(Semaphore::new(MAX_LOOKUPS));
        Self { is_allowed, lookups }
    }

    /// Checks `host` if it is an IP literal, since those bypass the resolver.
    pub(super) fn check_literal(&self, host: &str) -> io::Result<()> {
        match host.trim_matches(['[', ']']).parse() {
            Ok(address) if !(self.is_allowed)(address) => Err(not_public()),
            _ => Ok(()),
        }
    }
}

impl Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let Self { is_allowed, lookups } = self.clone();
        Box::pin(async move {
            let permit = lookups.acquire_owned().await;
            let lookup = spawn_blocking(move || {
                let _permit = permit;
                let resolved = (name.as_str(), 0).to_socket_addrs()?;
                let allowed: Vec<_> = resolved.filter(|address| is_allowed(address.ip())).collect();
                (!allowed.is_empty())
                    .then(|| allowed.into_iter())
                    .ok_or_else(not_public)
            });
            lookup.await?
        })
    }
}

fn not_public() -> io::Error {
    io::Error::other("not a public IP address")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{net::TcpListener, time::Duration};

    use hyper::Request;

    use super::*;
    use crate::http_client::Client;

    #[tokio::test]
    async fn alternative_ip_notations_do_not_bypass_check() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::public_only(Arc::new(|| Err(String::new())), |ip| !ip.to_canonical().is_loopback());
        for host in [
            "127.0.0.1",
            "[::ffff:127.0.0.1]",
            "localhost",
            "2130706433",
            "0x7f.1",
            "127.1",
        ] {
            let request = Request::get(format!("http://{host}:{}/", listener.local_addr().unwrap().port()));
            let sent = client
                .send(request.body(String::new()).unwrap(), Duration::from_secs(20))
                .await;
            assert!(
                sent.unwrap_err().to_string().contains("not a public IP address"),
                "{host}"
            );
        }
    }
}
