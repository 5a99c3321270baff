//! Outgoing streams. One task serves each link: it connects when stanzas wait, and ends when the stream is not used any
//! more.
//!
//! | step | module |
//! |---|---|
//! | addresses, and a connection to one of them | `dns`, `dialer` |
//! | headers, features and TLS; proof of this server's domain | `negotiation` |
//! | stanzas, acknowledgements (XEP-0198), end | `open` |

mod negotiation;
mod open;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use protocol::{Condition, Element, StanzaError};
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
        let is_allowed = server.settings.load().allows(&link.pair.remote);
        let outcome = if is_allowed {
            outcome
        } else {
            Err(Failure::not_allowed())
        };
        let (address, stream) = match outcome {
            Ok(connected) => connected,
            Err(failure) => {
                monitoring::S2S_CONNECTIONS_FAILED.increment();
                tracing::info!(
                    target: "s2s", local = link.pair.local, remote = link.pair.remote, %failure,
                    "could not connect to another server"
                );
                let error = failure.error();
                for stanza in link.fail(failure) {
                    server.router.return_to_sender(&stanza, &error).await;
                    link.release_oldest();
                }
                return;
            }
        };
        monitoring::S2S_CONNECTIONS_OPENED.increment();
        tracing::info!(
            target: "s2s", local = link.pair.local, remote = link.pair.remote, %address,
            proof = stream.proof().as_str(), "connected to another server"
        );
        link.set_open(OpenLink {
            address,
            proof: stream.proof(),
            is_encrypted: stream.is_encrypted(),
            since: server.now_micros(),
        });
        let unacknowledged = stream.serve(&server, &link, &closing).await;
        let text = "the connection to the other server broke, and it did not confirm this stanza";
        let error = StanzaError::with_text(Condition::RemoteServerTimeout, text);
        for stanza in unacknowledged {
            server.router.return_to_sender(&stanza, &error).await;
            link.release_oldest();
        }
        if link.rest() {
            return;
        }
    }
}

/// Opens a stream within the time limit, and proves this server's domain. Returns the address of the other server, too.
async fn connect(server: &Arc<Server>, pair: &Pair) -> Result<(SocketAddr, OutgoingStream), Failure> {
    let limit = Duration::from_secs(server.settings.load().timeout_secs);
    let connecting = async {
        let _permit = server.attempts.acquire().await;
        let mut dialer = find(server, pair).await?;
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

/// Looks up the addresses of the other server.
pub(crate) async fn find(server: &Server, pair: &Pair) -> Result<Dialer, Failure> {
    let settings = server.settings.load_full();
    Ok(Dialer::new(server.resolver.find(&pair.remote, &settings).await?))
}

/// Whether a stream feature is offered.
fn is_offered(features: &Element, name: &str, ns: &str) -> bool {
    features.find(name, ns).is_some()
}
