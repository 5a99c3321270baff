//! BOSH: XMPP over HTTP long polling (XEP-0124 and XEP-0206).
//!
//! A session stays on the node that created it. The session ID starts with that node's server ID, so any other node
//! can forward requests to the owner. This file contains the session registry and the forwarding logic.
//!
//! - `session`: the per-session task
//! - `window`: request ordering, retransmission, polling and inactivity
//! - `parameters`: negotiated session parameters
//! - `key_sequence`: protection against session hijacking
//! - `response`: responses and terminal conditions

mod key_sequence;
mod parameters;
mod response;
mod session;
mod window;

use std::{
    collections::HashMap,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use c2s::{
    ClientTransport, ConnectionAttempt, ConnectionStage, Encryption, LoginFailure, Peer, PendingLogin, Protection,
};
use protocol::{StreamCondition, stream::Limits, xep::bosh::Request};
use stream::{MessageConnection, memory_pair, random_id};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use transport::ConnectionLimiter;

use parameters::SessionParams;
use session::{QueuedRequest, Session};
use window::Window;

pub use parameters::BoshSettings;
pub use response::{BoshCondition, BoshResponse};

/// Maximum request body size, chosen to fit in a single message between nodes.
pub const MAX_BOSH_REQUEST_BYTES: usize = 768 * 1024;
/// Maximum size of a parsed request. Typical payloads grow only slightly when parsed.
const MAX_PARSED_BYTES: usize = 1024 * 1024;
/// Maximum request size before resource binding. Anyone can send such requests, and out-of-order ones stay in memory.
const MAX_BYTES_BEFORE_BINDING: usize = Limits::before_authentication().stanza_bytes;
/// Number of leading bytes searched for a session ID when a body fails to parse.
const SID_SEARCH_BYTES: usize = 2048;
/// Capacity of a session's request channel, which exceeds the number of requests that a client may have in flight.
const REQUEST_QUEUE_CAPACITY: usize = 8;
/// Buffer size between a session and its stream, per direction. Further data stays queued in the stream.
const STREAM_BUFFER_BYTES: usize = 64 * 1024;
/// Margin that keeps the inactivity timeout below the stream's write timeout.
const INACTIVITY_MARGIN: Duration = Duration::from_secs(5);

/// Parser limits for the whole `<body/>`. The stream's own limits then apply to each payload.
const BODY_LIMITS: Limits = Limits {
    stanza_bytes: MAX_BOSH_REQUEST_BYTES,
    depth: Limits::client().depth + 1,
    nodes: 2 * Limits::client().nodes,
    ..Limits::client()
};

/// A boxed `Send` future, for use in trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Forwards BOSH requests to other cluster nodes.
pub trait BoshForwarder: Send + Sync {
    /// Returns this node's server ID, which must not change when it rejoins the cluster.
    fn local_server_id(&self) -> u64;

    /// Sends a request body to `server`, which passes it to [`Bosh::handle_forwarded`] along with `protection`.
    ///
    /// Returns `None` if the node, and therefore its sessions, are known to be gone. If its state is uncertain, returns
    /// [`BoshResponse::try_again`].
    fn forward(&self, server: u64, body: Bytes, protection: Protection) -> BoxFuture<'_, Option<BoshResponse>>;
}

/// Registry of this node's BOSH sessions.
pub struct Bosh {
    clients: Arc<c2s::Server>,
    limiter: Arc<ConnectionLimiter>,
    forwarder: OnceLock<Arc<dyn BoshForwarder>>,
    sessions: Mutex<HashMap<String, SessionHandle>>,
}

/// Handle to a session's task.
struct SessionHandle {
    requests: mpsc::Sender<QueuedRequest>,
    /// Terminates the session when a request is rejected before reaching its task.
    abort: oneshot::Sender<BoshCondition>,
    login: PendingLogin,
    /// Protection of the request that created the session.
    protection: Protection,
}

/// Unregisters a session when its task ends, even by panicking.
struct SessionGuard {
    bosh: Arc<Bosh>,
    sid: String,
}

/// The client that sent a BOSH request.
pub(crate) struct BoshClient {
    pub(crate) address: SocketAddr,
    pub(crate) is_encrypted: bool,
    pub(crate) page_origin: Option<Box<str>>,
}

impl BoshClient {
    fn peer(&self) -> Peer {
        Peer {
            address: self.address,
            transport: ClientTransport::Bosh,
            // Requests arrive on multiple connections, which rules out channel binding.
            encryption: if self.is_encrypted {
                Encryption::Proxy
            } else {
                Encryption::None
            },
            page_origin: self.page_origin.clone(),
        }
    }
}

impl Bosh {
    /// Creates an empty registry. Each session counts as one connection in `limiter`.
    #[must_use]
    pub fn new(clients: Arc<c2s::Server>, limiter: Arc<ConnectionLimiter>) -> Arc<Self> {
        Arc::new(Self {
            clients,
            limiter,
            forwarder: OnceLock::new(),
            sessions: Mutex::default(),
        })
    }

    /// Enables forwarding to other nodes. Call this once, before the first request.
    pub fn set_forwarder(&self, forwarder: Arc<dyn BoshForwarder>) {
        // Later calls are ignored.
        let _ = self.forwarder.set(forwarder);
    }

    /// Handles a client's request. Completes when the session has data to send or the long poll times out.
    pub(crate) async fn handle_request(
        self: &Arc<Self>,
        body: Bytes,
        client: &BoshClient,
        settings: &BoshSettings,
    ) -> BoshResponse {
        let parsed = parse(&body);
        let sid = session_id(&parsed, &body);
        let protection = self.protection(client);
        if let Some((forwarder, server)) = sid.and_then(|sid| self.remote_owner(sid)) {
            drop(parsed);
            let forwarded = forwarder.forward(server, body, protection).await;
            return forwarded.unwrap_or_else(|| BoshResponse::terminated(BoshCondition::ItemNotFound));
        }
        if let Err(condition) = self.check_protection(sid, protection) {
            return BoshResponse::terminated(condition);
        }

        let (request, bytes) = match parsed {
            Ok(parsed) => parsed,
            Err(condition) => {
                let sid = find_sid(&body);
                if sid.is_none() {
                    let attempt = self.begin_connection(client);
                    attempt.fail_with(LoginFailure::BadHttpRequest, condition.as_str());
                }
                return self.terminate(sid, condition);
            }
        };
        // Free the body now, since the long poll may last a minute.
        drop(body);
        let sid = match request.sid.clone() {
            Some(sid) => Ok(sid),
            None => self.create_session(&request, bytes, client, settings),
        };
        match sid {
            Ok(sid) => self.dispatch(&sid, request, bytes).await,
            Err(condition) => BoshResponse::terminated(condition),
        }
    }

    /// Handles a request forwarded by another node. `protection` describes the client's connection to that node.
    pub async fn handle_forwarded(&self, body: Bytes, protection: Protection) -> BoshResponse {
        let parsed = parse(&body);
        if let Err(condition) = self.check_protection(session_id(&parsed, &body), protection) {
            return BoshResponse::terminated(condition);
        }

        match parsed {
            Ok((request, bytes)) => {
                drop(body);
                let sid = request.sid.clone().unwrap_or_default();
                self.dispatch(&sid, request, bytes).await
            }
            Err(condition) => self.terminate(find_sid(&body), condition),
        }
    }

    fn protection(&self, client: &BoshClient) -> Protection {
        let settings = self.clients.settings();
        settings.protection(client.is_encrypted, client.address.ip())
    }

    /// Rejects a request that is less protected than its session (§19.1) as if the session did not exist. A session
    /// from one of `c2s.plaintext_networks` therefore cannot continue in plaintext from any other network.
    ///
    /// Such a request must not end the session, even if it is malformed, because that would allow a denial of service.
    fn check_protection(&self, sid: Option<&str>, protection: Protection) -> Result<(), BoshCondition> {
        let required = sid.and_then(|sid| self.lock().get(sid).map(|session| session.protection));
        if required.is_some_and(|required| protection < required) {
            tracing::debug!(target: "bosh", ?protection, "rejected a plaintext request for a protected session");
            return Err(BoshCondition::ItemNotFound);
        }
        Ok(())
    }

    /// Sends a request of size `bytes` to its session's task and waits for the response.
    async fn dispatch(&self, sid: &str, request: Request, bytes: usize) -> BoshResponse {
        let not_found = || BoshResponse::terminated(BoshCondition::ItemNotFound);
        let session = (self.lock().get(sid)).map(|session| (session.requests.clone(), session.login.is_bound()));
        let Some((requests, is_bound)) = session else {
            return not_found();
        };
        if bytes > MAX_BYTES_BEFORE_BINDING && !is_bound {
            return self.terminate(Some(sid), BoshCondition::PolicyViolation);
        }
        let (reply, response) = oneshot::channel();
        match requests.try_send(Box::new((request, reply))) {
            Ok(()) => response
                .await
                .map_or_else(|_| not_found(), |(response, _receipt)| response),
            Err(mpsc::error::TrySendError::Full(_)) => self.terminate(Some(sid), BoshCondition::PolicyViolation),
            Err(mpsc::error::TrySendError::Closed(_)) => not_found(),
        }
    }

    /// Rejects a request with a terminal condition, which also ends its session (§17.2).
    fn terminate(&self, sid: Option<&str>, condition: BoshCondition) -> BoshResponse {
        if let Some(session) = sid.and_then(|sid| self.lock().remove(sid)) {
            // Sending fails only if the session has already ended.
            let _ = session.abort.send(condition);
        }
        BoshResponse::terminated(condition)
    }

    /// Returns the peer that owns a session according to its ID prefix, or `None` if the request should be handled
    /// locally.
    fn remote_owner(&self, sid: &str) -> Option<(&Arc<dyn BoshForwarder>, u64)> {
        if self.lock().contains_key(sid) {
            return None;
        }
        let forwarder = self.forwarder.get()?;
        let server = sid.split_once('-')?.0.parse().ok()?;
        (server != forwarder.local_server_id()).then_some((forwarder, server))
    }

    fn begin_connection(&self, client: &BoshClient) -> ConnectionAttempt {
        self.clients
            .begin_connection(ClientTransport::Bosh, client.address.ip())
    }

    /// Creates a session and its XMPP stream from a request of size `bytes`, and returns the session ID.
    fn create_session(
        self: &Arc<Self>,
        creation_request: &Request,
        bytes: usize,
        client: &BoshClient,
        settings: &BoshSettings,
    ) -> Result<String, BoshCondition> {
        let attempt = self.begin_connection(client);
        if bytes > MAX_BYTES_BEFORE_BINDING {
            attempt.fail_with(LoginFailure::BadHttpRequest, "the first request is too large");
            return Err(BoshCondition::PolicyViolation);
        }
        if let Err(error) = self.clients.requested_host(&creation_request.header) {
            attempt.advance(ConnectionStage::Stream);
            self.clients.note_unserved_host(&attempt, &creation_request.header);
            return Err(match error.condition {
                StreamCondition::ImproperAddressing => BoshCondition::ImproperAddressing,
                _ => BoshCondition::HostUnknown,
            });
        }
        let permit = self.limiter.admit_stream(client.address.ip());
        let permit = permit.inspect_err(|rejection| attempt.fail_limit(*rejection));
        let permit = Arc::new(permit.map_err(|_| BoshCondition::PolicyViolation)?);
        attempt.dismiss();

        let write_timeout = Duration::from_secs(self.clients.settings().write_timeout_secs);
        let params = SessionParams::new(
            creation_request,
            settings,
            write_timeout.saturating_sub(INACTIVITY_MARGIN),
        );
        let window = Window::new(creation_request.rid, params, Instant::now());
        let (server_end, client_end) = memory_pair(STREAM_BUFFER_BYTES);
        let connection = MessageConnection::new(server_end.waiting_for_receiver(), Limits::before_authentication());
        let login = self
            .clients
            .serve_connection(Box::new(connection), client.peer(), Some(Arc::clone(&permit)));
        if !login.is_pending() {
            return Err(BoshCondition::PolicyViolation);
        }

        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let server = self.forwarder.get().map_or(0, |forwarder| forwarder.local_server_id());
        let sid = format!("{server}-{}", random_id());
        let session = Session::new(sid.clone(), creation_request, window, receiver, client_end);
        let (abort, aborted) = oneshot::channel();
        let handle = SessionHandle {
            requests,
            abort,
            login: login.clone(),
            protection: self.protection(client),
        };
        self.lock().insert(sid.clone(), handle);
        base::metrics::BOSH_SESSIONS.increment();
        let guard = SessionGuard {
            bosh: Arc::clone(self),
            sid: sid.clone(),
        };
        tokio::spawn(async move {
            session.run(login, aborted).await;
            drop((guard, permit));
        });
        Ok(sid)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, SessionHandle>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.bosh.lock().remove(&self.sid);
        base::metrics::BOSH_SESSIONS.decrement();
    }
}

/// Returns the session ID of a request, whether or not its `body` parsed.
fn session_id<'a>(parsed: &'a Result<(Request, usize), BoshCondition>, body: &'a [u8]) -> Option<&'a str> {
    match parsed {
        Ok((request, _)) => request.sid.as_deref(),
        Err(_) => find_sid(body),
    }
}

/// Makes a best-effort attempt to extract the session ID from a body that failed to parse.
fn find_sid(body: &[u8]) -> Option<&str> {
    let head = body[..body.len().min(SID_SEARCH_BYTES)].utf8_chunks().next()?.valid();
    let mut parts = head.split(['\'', '"']);
    parts.find(|part| part.trim_end_matches([' ', '=']).split_whitespace().last() == Some("sid"))?;
    parts.next()
}

/// Parses a request and returns it with its size in bytes, taken as the larger of the raw body and the parsed payloads.
fn parse(body: &[u8]) -> Result<(Request, usize), BoshCondition> {
    if body.len() > MAX_BOSH_REQUEST_BYTES {
        return Err(BoshCondition::PolicyViolation);
    }
    let request = Request::parse(body, BODY_LIMITS).map_err(|error| {
        tracing::debug!(target: "bosh", text = error.text.as_deref(), "invalid request");
        match error.condition {
            StreamCondition::PolicyViolation => BoshCondition::PolicyViolation,
            _ => BoshCondition::BadRequest,
        }
    })?;
    match request.payload_bytes().max(body.len()) {
        bytes @ ..=MAX_PARSED_BYTES => Ok((request, bytes)),
        _ => Err(BoshCondition::PolicyViolation),
    }
}
