//! Cluster-wide ownership of component domains.
//!
//! At most one connection holds the claim on a domain. A new connection replaces an existing one only if the existing
//! one fails to respond to a ping.

use std::time::Duration;

use cluster::{Claim, ClaimOutcome};
use protocol::{Condition, Element, IqType, Jid, Stanza, StreamCondition, StreamError, ns};
use router::RequestError;
use tokio::time::sleep;

use crate::Server;

/// Maximum number of attempts to claim a domain while its previous connection shuts down.
const MAX_CLAIM_ATTEMPTS: usize = 50;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Server {
    /// Claims a domain for a new connection.
    pub(crate) async fn claim(&self, domain: &str) -> Result<Claim, StreamError> {
        let key = domain.to_owned();
        let mut is_previous_dead = false;
        for _ in 0..MAX_CLAIM_ATTEMPTS {
            let node = match self.domain_claims.claim(&key).await {
                Ok(ClaimOutcome::Acquired(claim)) => return Ok(claim),
                Ok(ClaimOutcome::AlreadyHeld) => None,
                Ok(ClaimOutcome::OwnedBy(node)) => Some(node.0),
                Err(error) => {
                    tracing::warn!(target: "component", domain, ?error, "failed to claim component domain");
                    break;
                }
            };
            if !is_previous_dead {
                if self.is_responsive(domain).await {
                    let text = "this component is already connected";
                    return Err(StreamError::with_text(StreamCondition::Conflict, text));
                }
                tracing::info!(target: "component", domain, "replacing unresponsive component connection");
                is_previous_dead = true;
            }
            match node {
                Some(node) => self.disconnect_on_peer(node, domain),
                None => self.disconnect_local(domain),
            }
            sleep(RETRY_INTERVAL).await;
        }
        let text = "the domain is still in use; try again";
        Err(StreamError::with_text(StreamCondition::ResourceConstraint, text))
    }

    /// Reclaims a domain after this node has joined or left a cluster.
    pub(crate) async fn renew_claim(&self, claim: Claim, domain: &str) -> Result<Claim, StreamError> {
        self.router.wait_until_active().await;
        if claim.is_valid() {
            return Ok(claim);
        }
        drop(claim);
        match self.domain_claims.claim(&domain.to_owned()).await {
            Ok(ClaimOutcome::Acquired(claim)) => Ok(claim),
            _ => Err(StreamError::with_text(
                StreamCondition::Conflict,
                "this component is connected to another cluster node",
            )),
        }
    }

    /// Returns whether the component responds to a ping, regardless of which node it is connected to.
    async fn is_responsive(&self, domain: &str) -> bool {
        let host = self.router.hosts().list().into_iter().next();
        let (Some(Ok(from)), Ok(to)) = (host.map(|host| host.parse::<Jid>()), domain.parse::<Jid>()) else {
            return false;
        };
        let ping = Stanza::iq(IqType::Get)
            .from(from)
            .to(to)
            .child(&Element::new("ping", ns::PING));
        let limit = self.settings.load().ping_timeout;
        match self.router.request(ping, limit).await {
            Ok(_) | Err(RequestError::TooMany) => true,
            Err(RequestError::Timeout) => false,
            // We generate `remote-server-timeout` ourselves when the component is disconnected.
            Err(RequestError::Rejected(error)) => error.condition != Condition::RemoteServerTimeout,
        }
    }
}
