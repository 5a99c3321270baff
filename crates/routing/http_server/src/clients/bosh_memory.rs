//! Memory limits for BOSH request and response bodies.
//!
//! Every body may use a separate connection, and one IP address may have a thousand connections, so large bodies are
//! limited per IP address.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::body::{Body, Bytes, HttpBody};
use base::limits::{Bound, Budget, Limit, Unit};
use futures_util::StreamExt;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use transport::client_network;

use crate::MAX_BOSH_REQUEST_BYTES;

/// Time allowed for a client to send a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Bodies up to this size, which includes all requests before login, are exempt from the limits.
const SMALL_BODY_BYTES: usize = 16 * 1024;
/// Maximum number of large requests in memory. Sending one requires no authentication.
const MAX_LARGE_REQUESTS: usize = 64;
/// Maximum number of large requests per IP address, so that one slow sender cannot block all others.
const MAX_LARGE_REQUESTS_PER_IP: usize = 8;
/// Maximum total size of large unread responses per IP address. A single response may exceed this.
const MAX_UNREAD_BYTES: usize = 8 << 20;

pub(crate) const LARGE_REQUESTS: Limit = Limit {
    name: "bosh_large_requests",
    subject: "Large BOSH requests in memory",
    unit: Unit::Count,
    bounds: &[
        ("port", Bound::Fixed(MAX_LARGE_REQUESTS)),
        ("IP address", Bound::Fixed(MAX_LARGE_REQUESTS_PER_IP)),
    ],
    when_exceeded: "The request waits, and is rejected if it times out.",
};

pub(crate) const UNREAD_RESPONSES: Limit = Limit {
    name: "bosh_unread_responses",
    subject: "Large unread BOSH responses",
    unit: Unit::Bytes,
    bounds: &[("IP address", Bound::Fixed(MAX_UNREAD_BYTES))],
    when_exceeded: "The connections with the oldest responses are closed. Their clients can retry.",
};

/// Reason why a request body could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyError {
    /// The client was too slow, or too many large requests were ahead of it. A retry may succeed.
    TimedOut,
    /// The chunked encoding is invalid, or the body is shorter than announced.
    Malformed,
}

/// Tracks body memory for one listener. Clones share the same budgets.
#[derive(Clone)]
pub(super) struct BodyBudget {
    requests: Budget<IpAddr>,
    unread: Arc<Mutex<UnreadResponses>>,
}

/// Large responses that have not yet been written to their connections.
#[derive(Default)]
struct UnreadResponses {
    /// Size of each response, and the token that closes its connection.
    responses: BTreeMap<ResponseId, (usize, CancellationToken)>,
    last_seq: u64,
}

/// The client's network and a response sequence number.
type ResponseId = (IpAddr, u64);

/// A body with its permit, which is released when the body is dropped.
struct WithPermit<P> {
    body: Bytes,
    _permit: P,
}

/// Guard that stops counting a response as unread when dropped.
struct UnreadGuard(BodyBudget, ResponseId);

impl Default for BodyBudget {
    fn default() -> Self {
        Self {
            requests: Budget::new(&LARGE_REQUESTS, MAX_LARGE_REQUESTS, MAX_LARGE_REQUESTS_PER_IP),
            unread: Arc::default(),
        }
    }
}

impl BodyBudget {
    /// Reads a request body.
    ///
    /// An oversized body is truncated to one byte over the limit. The result may hold a permit that other large
    /// requests are waiting for, so drop it promptly.
    pub(super) async fn read(&self, body: Body, client_ip: IpAddr) -> Result<Bytes, BodyError> {
        let size = body.size_hint().upper();
        let is_small = size.is_some_and(|bytes| bytes <= SMALL_BODY_BYTES as u64);
        let reading = async {
            let permit = match is_small {
                true => None,
                false => Some(self.requests.acquire(client_network(client_ip), 1).await),
            };
            let mut parts = body.into_data_stream();
            let mut body = Vec::new();
            while body.len() <= MAX_BOSH_REQUEST_BYTES
                && let Some(part) = parts.next().await
            {
                let part = part.map_err(|_| BodyError::Malformed)?;
                body.extend_from_slice(&part[..part.len().min(MAX_BOSH_REQUEST_BYTES + 1 - body.len())]);
            }
            body.shrink_to_fit();
            let body = Bytes::from(body);
            Ok(Bytes::from_owner(WithPermit { body, _permit: permit }))
        };
        timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::TimedOut))
    }

    /// Charges a response body to the IP address `client_ip` until the returned buffer is dropped.
    ///
    /// If this exceeds the address's quota, the connections with the oldest responses are closed through their
    /// `closing` tokens. Their clients can retransmit the requests (XEP-0124 §14.3).
    pub(super) fn charge_response(&self, body: Bytes, client_ip: IpAddr, closing: &CancellationToken) -> Bytes {
        if body.len() <= SMALL_BODY_BYTES {
            return body;
        }
        let client = client_network(client_ip);
        let mut unread = self.lock();
        unread.last_seq += 1;
        let id = (client, unread.last_seq);
        let mut total = body.len();
        for (_, (bytes, closing)) in unread.responses.range((client, 0)..id).rev() {
            total += bytes;
            if total > MAX_UNREAD_BYTES {
                UNREAD_RESPONSES.count_rejection();
                closing.cancel();
            }
        }
        unread.responses.insert(id, (body.len(), closing.clone()));
        let permit = UnreadGuard(self.clone(), id);
        Bytes::from_owner(WithPermit { body, _permit: permit })
    }

    fn lock(&self) -> MutexGuard<'_, UnreadResponses> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<P> AsRef<[u8]> for WithPermit<P> {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for UnreadGuard {
    fn drop(&mut self) {
        self.0.lock().responses.remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, net::Ipv4Addr};

    use futures_util::{FutureExt, stream};

    use super::*;

    const CLIENT_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const OTHER_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

    #[tokio::test]
    async fn slow_bodies_from_one_ip_do_not_delay_others() {
        let memory = BodyBudget::default();
        let endless = || Body::from_stream(stream::pending::<Result<Bytes, !>>());
        let mut reading: Vec<_> = (0..MAX_LARGE_REQUESTS)
            .map(|_| Box::pin(memory.read(endless(), CLIENT_IP)))
            .collect();
        for read in &mut reading {
            assert!(read.now_or_never().is_none());
        }
        let body = memory.read(Body::from(vec![b'x'; 100_000]), OTHER_IP).await;
        assert_eq!(body.map(|body| body.len()), Ok(100_000));
    }

    #[tokio::test]
    async fn large_request_holds_permit_until_dropped() {
        let memory = BodyBudget::default();
        let read = |bytes| {
            memory
                .read(Body::from(vec![b'x'; bytes]), CLIENT_IP)
                .now_or_never()
                .and_then(Result::ok)
        };
        let mut bodies: Vec<_> = iter::from_fn(|| read(100_000)).take(100).collect();
        assert_eq!(bodies.len(), MAX_LARGE_REQUESTS_PER_IP);
        assert!(read(SMALL_BODY_BYTES).is_some());
        bodies.pop();
        assert!(read(100_000).is_some());
    }

    #[test]
    fn excess_unread_responses_close_oldest_connections_of_same_ip() {
        const QUARTER: usize = MAX_UNREAD_BYTES / 4;
        let memory = BodyBudget::default();
        let respond = |bytes, to| {
            let closing = CancellationToken::new();
            (memory.charge_response(vec![b'x'; bytes].into(), to, &closing), closing)
        };
        let other = respond(2 * MAX_UNREAD_BYTES, OTHER_IP);
        let mut unread: Vec<_> = (0..4).map(|_| respond(QUARTER, CLIENT_IP)).collect();
        // A client reads its response.
        unread.remove(1);
        unread.extend([SMALL_BODY_BYTES, QUARTER, QUARTER].map(|bytes| respond(bytes, CLIENT_IP)));
        let closed: Vec<_> = unread.iter().map(|(_, closing)| closing.is_cancelled()).collect();
        assert_eq!(closed, [true, false, false, false, false, false]);
        assert!(!other.1.is_cancelled());
        drop((unread, other));
        assert!(memory.lock().responses.is_empty());
    }
}
