//! Outgoing s2s streams.
//!
//! Each link (the stanza queue for one pair of local and remote domains) is served by one task, which connects when
//! stanzas are queued and exits when the stream goes idle.
//!
//! - `negotiation`: stream headers, TLS and authentication
//! - `open`: sending stanzas, acks (XEP-0198) and closing
//! - `sent`: deciding what to resend or bounce when a stream fails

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
    links::{DomainPair, Link, OpenLink},
};
pub(crate) use negotiation::{Negotiation, next_frame};
use open::OutgoingStream;

/// Serves a link, reconnecting as needed, until a stream ends with nothing left in the queue.
pub(crate) async fn run(server: Arc<Server>, link: Arc<Link>) {
    loop {
        let closing = link.closing();
        let outcome = tokio::select! {
            outcome = connect(&server, &link.pair) => outcome,
            () = closing.cancelled() => Err(Failure::unreachable("connection closed by an administrator")),
        };
        // The domain may have been blocked since the stanzas were queued.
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
                        "failed to connect to remote server"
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
            proof = stream.auth_method().as_str(), "connected to remote server"
        );
        let open = OpenLink {
            address,
            auth_method: stream.auth_method(),
            is_encrypted: stream.is_encrypted(),
            since: server.now(),
        };
        server.links.set_open(&link, open, &server.settings.load());

        let unconfirmed = stream.serve(&server, &link, &closing).await;
        link.queue.put_back(unconfirmed.not_sent);
        let error = router::delivery_unknown_error();
        for queued in unconfirmed.in_doubt {
            server.router.return_to_sender(&queued.stanza, &error).await;
        }
        if let Some(queued) = unconfirmed.too_large {
            reject_too_large(&server, &link.pair, &queued.stanza).await;
        }
        if link.try_stop() {
            return;
        }
    }
}

/// Bounces the stanzas that cannot wait for a retry. If any remain, backs off and returns `true`.
async fn wait_for_retry(server: &Server, link: &Link, failure: &Failure) -> bool {
    loop {
        let (bounced, backoff) = link.fail(failure.clone(), !server.stopping.is_cancelled());
        server.router.bounce_all(bounced, &failure.to_stanza_error()).await;
        let Some(backoff) = backoff else { return false };
        if server.stopping.run_until_cancelled(link.back_off(backoff)).await == Some(true) {
            return true;
        }
    }
}

/// Rejects a stanza that exceeds the remote server's limits (XEP-0478 §4).
async fn reject_too_large(server: &Server, pair: &DomainPair, stanza: &Stanza) {
    tracing::info!(
        target: "s2s", local = pair.local, remote = pair.remote, id = stanza.id.as_deref(), bytes = stanza.size(),
        "stanza too large or complex for remote server"
    );
    let text = "the stanza is too large or complex for the recipient's server";
    let error = StanzaError::with_text(Condition::PolicyViolation, text);
    if stanza.kind != Kind::Iq(IqType::Result) {
        return server.router.return_to_sender(stanza, &error).await;
    }
    // The recipient is waiting for this IQ result, so send an error in its place.
    let mut response = Stanza::iq(IqType::Error).child(&error.to_element());
    (response.from, response.to, response.id) = (stanza.from.clone(), stanza.to.clone(), stanza.id.clone());
    server.router.route(response).await;
}

/// Opens and authenticates a stream within the connection timeout. Returns it together with the remote socket address.
async fn connect(server: &Arc<Server>, pair: &DomainPair) -> Result<(SocketAddr, OutgoingStream), Failure> {
    let limit = Duration::from_secs(server.settings.load().timeout_secs);
    let connecting = async {
        let settings = server.settings.load_full();
        let mut dialer = Dialer::new(server.resolver.resolve(&pair.remote, &settings).await?);
        let mut last_failure = None;
        while let Some((address, socket)) = dialer.next().await {
            let mut negotiation = Negotiation::new(server, pair);
            let mut outcome = negotiation.open_for_stanzas(socket, address.is_direct_tls).await;
            if outcome.is_err() && negotiation.is_certificate_rejected() {
                // Some servers close the stream after rejecting a certificate, so reconnect and use dialback.
                if let Ok(socket) = dialer::connect(address).await {
                    negotiation = Negotiation::new(server, pair).without_certificate();
                    outcome = negotiation.open_for_stanzas(socket, address.is_direct_tls).await;
                }
            }
            match outcome {
                Ok(stream) => return Ok((address.socket, stream)),
                Err(failure) => last_failure = Some(failure),
            }
        }
        Err(last_failure.unwrap_or_else(|| Failure::unreachable(format!("connection failed: {}", dialer.last_error()))))
    };
    let timed_out = || Failure::unreachable(format!("connection timed out after {} s", limit.as_secs()));
    timeout(limit, connecting).await.unwrap_or_else(|_| Err(timed_out()))
}

fn is_offered(features: &Element, name: &str, ns: &str) -> bool {
    features.find(name, ns).is_some()
}
