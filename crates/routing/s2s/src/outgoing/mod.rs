//! Outgoing streams. One task serves each link: it connects when stanzas wait, and ends when the stream is not used any
//! more.
//!
//! | step | module |
//! |---|---|
//! | addresses, and a connection to one of them | `dns`, `dialer` |
//! | headers, features and TLS; proof of this server's domain | `negotiation` |
//! | stanzas, acknowledgements (XEP-0198), end | `open` |
//! | stanzas of a stream that breaks | `sent` |

mod negotiation;
mod open;
mod sent;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use protocol::{Condition, Element, IqType, Kind, Stanza, StanzaError};
use tokio::time::timeout;

use crate::{
    Server,
    dialer::{self, Dialer},
    failure::Failure,
    links::{Link, OpenLink, Pair},
};
pub(crate) use negotiation::{Negotiation, next_frame};
use open::OutgoingStream;

/// Connects and sends the stanzas of a link, until none wait.
pub(crate) async fn run(server: Arc<Server>, link: Arc<Link>) {
    loop {
        let closing = link.closing();
        let outcome = tokio::select! {
            outcome = connect(&server, &link.pair) => outcome,
            () = closing.cancelled() => Err(Failure::unreachable("an administrator has closed the connection")),
        };
        // The domain may have been blocked since the stanzas came.
        let is_allowed = server.allows(&link.pair.remote);
        let outcome = if is_allowed {
            outcome
        } else {
            Err(Failure::not_allowed())
        };
        let (address, stream) = match outcome {
            Ok(connected) => connected,
            Err(failure) => {
                base::metrics::S2S_CONNECTIONS_FAILED.increment();
                if !link.has_outage() {
                    tracing::info!(
                        target: "s2s", local = link.pair.local, remote = link.pair.remote, %failure,
                        "could not connect to another server"
                    );
                }
                match wait_for_retry(&server, &link, &failure).await {
                    true => continue,
                    false => return,
                }
            }
        };
        base::metrics::S2S_CONNECTIONS_OPENED.increment();
        tracing::info!(
            target: "s2s", local = link.pair.local, remote = link.pair.remote, %address,
            proof = stream.proof().as_str(), "connected to another server"
        );
        let open = OpenLink {
            address,
            proof: stream.proof(),
            is_encrypted: stream.is_encrypted(),
            since: server.now(),
        };
        server.links.set_open(&link, open, &server.settings.load());
        let unconfirmed = stream.serve(&server, &link, &closing).await;
        link.queue.put_back(unconfirmed.not_sent);
        let error = router::in_doubt();
        for waiting in unconfirmed.in_doubt {
            server.router.return_to_sender(&waiting.stanza, &error).await;
        }
        if let Some(waiting) = unconfirmed.too_large {
            refuse_too_large(&server, &link.pair, &waiting.stanza).await;
        }
        if link.rest() {
            return;
        }
    }
}

/// Returns the stanzas that wait no longer after a failed attempt. If others are left, waits for the next attempt and
/// returns true.
async fn wait_for_retry(server: &Server, link: &Link, failure: &Failure) -> bool {
    loop {
        let (returned, pause) = link.fail(failure.clone(), !server.stopping.is_cancelled());
        server.router.return_all(returned, &failure.error()).await;
        let Some(pause) = pause else { return false };
        if server.stopping.run_until_cancelled(link.pause(pause)).await == Some(true) {
            return true;
        }
    }
}

/// Answers a stanza that the other server does not take (XEP-0478 §4).
async fn refuse_too_large(server: &Server, pair: &Pair, stanza: &Stanza) {
    tracing::info!(
        target: "s2s", local = pair.local, remote = pair.remote, id = stanza.id.as_deref(), bytes = stanza.size(),
        "a stanza is too large or too complex for another server"
    );
    let text = "the stanza is larger or more complex than the server of its recipient allows";
    let error = StanzaError::with_text(Condition::PolicyViolation, text);
    if stanza.kind != Kind::Iq(IqType::Result) {
        return server.router.return_to_sender(stanza, &error).await;
    }
    // The recipient waits for an answer.
    let mut answer = Stanza::iq(IqType::Error).child(&error.to_element());
    (answer.from, answer.to, answer.id) = (stanza.from.clone(), stanza.to.clone(), stanza.id.clone());
    server.router.route(answer).await;
}

/// Opens a stream within the time limit, and proves this server's domain. Returns the address of the other server, too.
async fn connect(server: &Arc<Server>, pair: &Pair) -> Result<(SocketAddr, OutgoingStream), Failure> {
    let limit = Duration::from_secs(server.settings.load().timeout_secs);
    let connecting = async {
        let settings = server.settings.load_full();
        let mut dialer = Dialer::new(server.resolver.find(&pair.remote, &settings).await?);
        let mut last = None;
        while let Some((address, socket)) = dialer.next().await {
            let mut negotiation = Negotiation::new(server, pair);
            let mut outcome = negotiation.open_for_stanzas(socket, address.is_direct_tls).await;
            if outcome.is_err() && negotiation.is_certificate_refused() {
                // Some servers end the stream then. Dialback is the second chance.
                if let Ok(socket) = dialer::connect(address).await {
                    negotiation = Negotiation::new(server, pair).without_certificate();
                    outcome = negotiation.open_for_stanzas(socket, address.is_direct_tls).await;
                }
            }
            match outcome {
                Ok(stream) => return Ok((address.socket, stream)),
                Err(failure) => last = Some(failure),
            }
        }
        Err(last.unwrap_or_else(|| Failure::unreachable(format!("it cannot be reached: {}", dialer.last_error()))))
    };
    let too_late = || Failure::unreachable(format!("there was no open stream after {} s", limit.as_secs()));
    timeout(limit, connecting).await.unwrap_or_else(|_| Err(too_late()))
}

/// Whether a stream feature is offered.
fn is_offered(features: &Element, name: &str, ns: &str) -> bool {
    features.find(name, ns).is_some()
}
