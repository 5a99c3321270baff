//! XEP-0124 and XEP-0206: XMPP streams over HTTP requests that wait for their response (BOSH). A session belongs to the
//! node on which it was opened. Other nodes forward requests to it.
//!
//! | to find | look in |
//! |---|---|
//! | sessions by id, and the way to those of other nodes | this file |
//! | the task of a session | `session` |
//! | order and repetition of requests, polling, inactivity | `window` |
//! | what client and server agree on | `agreement` |
//! | key sequences | `key_sequence` |
//! | responses and their conditions | `response` |

mod agreement;
mod key_sequence;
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
use c2s::{Encryption, Peer, PendingLogin};
use protocol::{Jid, StreamCondition, stream::Limits, xep::bosh::Request};
use stream::{MessageConnection, memory_pair, random_id};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use transport::ConnectionLimiter;

use agreement::Agreement;
use session::{QueuedRequest, Session};
use window::Window;

pub use agreement::BoshSettings;
pub use response::{BoshCondition, BoshResponse};

/// Largest body of a request in bytes. It fits into one message between two nodes.
pub const BOSH_REQUEST_BYTES: usize = 768 * 1024;
/// Largest size of a request in memory, in bytes. Usual payloads grow only a little when they are parsed.
const PARSED_BYTES_MAX: usize = 1024 * 1024;
/// Largest request before a resource is bound, in bytes. Anybody can send these, and they can wait for earlier ones.
const BYTES_BEFORE_BINDING: usize = Limits::before_authentication().stanza_bytes;
/// Bytes at the beginning of an invalid body in which its session id is looked for.
const HEAD_BYTES: usize = 2048;
/// Most requests on their way to the task of a session. Clients may have fewer.
const REQUESTS_QUEUED: usize = 8;
/// Bytes on their way between a session and its stream, in each direction. More wait in the stream.
const STREAM_BYTES: usize = 64 * 1024;
/// Time by which the longest silence of a client is shorter than the time after which its stream gives it up.
const SILENCE_MARGIN: Duration = Duration::from_secs(5);

/// Limits for the whole body. Those of the stream apply to each element in it.
const BODY_LIMITS: Limits = Limits {
    stanza_bytes: BOSH_REQUEST_BYTES,
    depth: Limits::client().depth + 1,
    nodes: 2 * Limits::client().nodes,
    ..Limits::client()
};

/// A future on the heap.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Way to the BOSH sessions of the other nodes of a cluster.
pub trait BoshNodes: Send + Sync {
    /// Number of this node.
    fn me(&self) -> u64;

    /// Sends the body of a request to a node, which passes it to [`Bosh::answer_here`]. `None`: the node is known to be gone,
    /// and its sessions with it. In doubt, the response is [`BoshResponse::try_again`].
    fn forward(&self, node: u64, body: Bytes) -> BoxFuture<'_, Option<BoshResponse>>;
}

/// All BOSH sessions of this node.
pub struct Bosh {
    clients: Arc<c2s::Server>,
    limiter: Arc<ConnectionLimiter>,
    nodes: OnceLock<Arc<dyn BoshNodes>>,
    sessions: Mutex<HashMap<String, OpenSession>>,
}

/// Way to the task of a session.
struct OpenSession {
    requests: mpsc::Sender<QueuedRequest>,
    /// Ends the session because of a request that it does not get.
    refusal: oneshot::Sender<BoshCondition>,
    login: PendingLogin,
}

/// Removes a session from the list when its task ends, also after a panic.
struct Listed {
    bosh: Arc<Bosh>,
    sid: String,
}

/// Client that requests a session.
pub(crate) struct BoshClient {
    pub(crate) address: SocketAddr,
    pub(crate) is_encrypted: bool,
    pub(crate) page_origin: Option<Box<str>>,
}

impl BoshClient {
    fn peer(&self) -> Peer {
        Peer {
            address: self.address,
            // Its requests come on several connections, so channel binding is not possible.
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
    /// Creates the list of sessions. Each counts as a connection for `limiter`.
    #[must_use]
    pub fn new(clients: Arc<c2s::Server>, limiter: Arc<ConnectionLimiter>) -> Arc<Self> {
        Arc::new(Self {
            clients,
            limiter,
            nodes: OnceLock::new(),
            sessions: Mutex::default(),
        })
    }

    /// Sets the way to other nodes. Call it once, before the first request.
    pub fn set_nodes(&self, nodes: Arc<dyn BoshNodes>) {
        // Only the first call counts.
        let _ = self.nodes.set(nodes);
    }

    /// Answers the body of a client's request, when its session has something to say or the client has waited long
    /// enough.
    pub(crate) async fn answer(
        self: &Arc<Self>,
        body: Bytes,
        client: &BoshClient,
        settings: &BoshSettings,
    ) -> BoshResponse {
        let parsed = parse(&body);
        let sid = (parsed.as_ref()).map_or_else(|_| find_sid(&body), |(request, _)| request.sid.as_deref());
        if let Some((nodes, node)) = sid.and_then(|sid| self.other_node(sid)) {
            drop(parsed);
            let forwarded = nodes.forward(node, body).await;
            return forwarded.unwrap_or_else(|| BoshResponse::terminated(BoshCondition::ItemNotFound));
        }
        let (request, bytes) = match parsed {
            Ok(parsed) => parsed,
            Err(condition) => return self.terminate(find_sid(&body), condition),
        };
        // The response may take a minute.
        drop(body);
        let sid = match request.sid.clone() {
            Some(sid) => Ok(sid),
            None if bytes > BYTES_BEFORE_BINDING => Err(BoshCondition::PolicyViolation),
            None => self.open(&request, client, settings),
        };
        match sid {
            Ok(sid) => self.ask_session(&sid, request, bytes).await,
            Err(condition) => BoshResponse::terminated(condition),
        }
    }

    /// Answers the body of a request that another node has forwarded.
    pub async fn answer_here(&self, body: Bytes) -> BoshResponse {
        match parse(&body) {
            Ok((request, bytes)) => {
                drop(body);
                let sid = request.sid.clone().unwrap_or_default();
                self.ask_session(&sid, request, bytes).await
            }
            Err(condition) => self.terminate(find_sid(&body), condition),
        }
    }

    /// Passes a request to the task of its session, and waits for the response. `bytes` is its size.
    async fn ask_session(&self, sid: &str, request: Request, bytes: usize) -> BoshResponse {
        let not_found = || BoshResponse::terminated(BoshCondition::ItemNotFound);
        let session = (self.lock().get(sid)).map(|session| (session.requests.clone(), session.login.is_bound()));
        let Some((requests, is_bound)) = session else {
            return not_found();
        };
        if bytes > BYTES_BEFORE_BINDING && !is_bound {
            return self.terminate(Some(sid), BoshCondition::PolicyViolation);
        }
        let (reply, response) = oneshot::channel();
        match requests.try_send(Box::new((request, reply))) {
            Ok(()) => response
                .await
                .map_or_else(|_| not_found(), |(response, _taken)| response),
            Err(mpsc::error::TrySendError::Full(_)) => self.terminate(Some(sid), BoshCondition::PolicyViolation),
            Err(mpsc::error::TrySendError::Closed(_)) => not_found(),
        }
    }

    /// Refuses a request. The response says that its session has ended, so that ends, too (§17.2).
    fn terminate(&self, sid: Option<&str>, condition: BoshCondition) -> BoshResponse {
        if let Some(session) = sid.and_then(|sid| self.lock().remove(sid)) {
            // An error means that it has ended already.
            let _ = session.refusal.send(condition);
        }
        BoshResponse::terminated(condition)
    }

    /// The other node that has a session, if this node does not have it. Its number is the first part of the session's
    /// id.
    fn other_node(&self, sid: &str) -> Option<(&Arc<dyn BoshNodes>, u64)> {
        if self.lock().contains_key(sid) {
            return None;
        }
        let nodes = self.nodes.get()?;
        let node = sid.split_once('-')?.0.parse().ok()?;
        (node != nodes.me()).then_some((nodes, node))
    }

    /// Opens a session with its stream, and returns its id.
    fn open(
        self: &Arc<Self>,
        first: &Request,
        client: &BoshClient,
        settings: &BoshSettings,
    ) -> Result<String, BoshCondition> {
        let to = first.header.to.as_deref().ok_or(BoshCondition::ImproperAddressing)?;
        let host = to.parse::<Jid>().ok();
        if !host.is_some_and(|host| self.clients.serves(host.domain())) {
            return Err(BoshCondition::HostUnknown);
        }
        let permit = self.limiter.admit_stream(client.address.ip());
        let permit = Arc::new(permit.map_err(|_| BoshCondition::PolicyViolation)?);

        let write_timeout = Duration::from_secs(self.clients.settings().write_timeout_secs);
        let agreement = Agreement::new(first, settings, write_timeout.saturating_sub(SILENCE_MARGIN));
        let window = Window::new(first.rid, agreement, Instant::now());
        let (server_end, client_end) = memory_pair(STREAM_BYTES);
        let connection = MessageConnection::new(server_end.waiting_for_receiver(), Limits::before_authentication());
        let login = self
            .clients
            .serve_connection(Box::new(connection), client.peer(), Some(Arc::clone(&permit)));
        if !login.is_pending() {
            return Err(BoshCondition::PolicyViolation);
        }
        let (requests, received) = mpsc::channel(REQUESTS_QUEUED);
        let node = self.nodes.get().map_or(0, |nodes| nodes.me());
        let sid = format!("{node}-{}", random_id());
        let session = Session::new(sid.clone(), first, window, received, client_end);
        let (refusal, refused) = oneshot::channel();
        let open = OpenSession {
            requests,
            refusal,
            login: login.clone(),
        };
        self.lock().insert(sid.clone(), open);
        base::metrics::BOSH_SESSIONS.increment();
        let listed = Listed {
            bosh: Arc::clone(self),
            sid: sid.clone(),
        };
        tokio::spawn(async move {
            session.run(login, refused).await;
            drop((listed, permit));
        });
        Ok(sid)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, OpenSession>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.bosh.lock().remove(&self.sid);
        base::metrics::BOSH_SESSIONS.decrement();
    }
}

/// The session id in a body that is not valid, if its beginning has one.
fn find_sid(body: &[u8]) -> Option<&str> {
    let head = body[..body.len().min(HEAD_BYTES)].utf8_chunks().next()?.valid();
    let mut parts = head.split(['\'', '"']);
    parts.find(|part| part.trim_end_matches([' ', '=']).split_whitespace().last() == Some("sid"))?;
    parts.next()
}

/// Parses a body. Also returns its size in bytes: that of the body or of its payloads, whichever is greater.
fn parse(body: &[u8]) -> Result<(Request, usize), BoshCondition> {
    if body.len() > BOSH_REQUEST_BYTES {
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
        bytes @ ..=PARSED_BYTES_MAX => Ok((request, bytes)),
        _ => Err(BoshCondition::PolicyViolation),
    }
}
