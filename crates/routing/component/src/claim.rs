//! Claims the domain of a component for its connection. An earlier connection keeps the domain, unless it is dead.

use std::time::Duration;

use cluster::{Claim, Placed};
use protocol::{Condition, Element, IqType, Jid, Stanza, StreamCondition, StreamError, ns};
use router::RequestError;
use tokio::time::sleep;

use crate::Server;

/// Maximum number of attempts to claim a domain while its former connection ends.
const ATTEMPTS: usize = 50;
/// Delay between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

impl Server {
    /// Claims a domain for a new connection.
    pub(crate) async fn claim(&self, domain: &str) -> Result<Claim, StreamError> {
        let key = domain.to_owned();
        let mut is_earlier_dead = false;
        for _ in 0..ATTEMPTS {
            let node = match self.placement.claim(&key).await {
                Ok(Placed::Here(claim)) => return Ok(claim),
                Ok(Placed::AlreadyHere) => None,
                Ok(Placed::There(node)) => Some(node.0),
                Err(error) => {
                    tracing::warn!(target: "component", domain, ?error, "could not claim the domain of a component");
                    break;
                }
            };
            if !is_earlier_dead {
                if self.answers(domain).await {
                    let text = "this component is connected already";
                    return Err(StreamError::with_text(StreamCondition::Conflict, text));
                }
                tracing::info!(target: "component", domain, "a component replaces a connection that does not answer");
                is_earlier_dead = true;
            }
            match node {
                Some(node) => self.close_at(node, domain),
                None => self.close(domain),
            }
            sleep(RETRY_INTERVAL).await;
        }
        let text = "the domain is not free yet; try again";
        Err(StreamError::with_text(StreamCondition::ResourceConstraint, text))
    }

    /// Claims a domain again after this node has joined or left a cluster.
    pub(crate) async fn renew(&self, claim: Claim, domain: &str) -> Result<Claim, StreamError> {
        self.router.until_active().await;
        if claim.is_valid() {
            return Ok(claim);
        }
        drop(claim);
        match self.placement.claim(&domain.to_owned()).await {
            Ok(Placed::Here(claim)) => Ok(claim),
            _ => Err(StreamError::with_text(
                StreamCondition::Conflict,
                "this component is connected to another server of the cluster",
            )),
        }
    }

    /// Whether a component answers a ping, on whatever node it is connected.
    async fn answers(&self, domain: &str) -> bool {
        let host = self.router.hosts().list().into_iter().next();
        let (Some(Ok(from)), Ok(to)) = (host.map(|host| host.parse::<Jid>()), domain.parse::<Jid>()) else {
            return false;
        };
        let ping = Stanza::iq(IqType::Get)
            .from(from)
            .to(to)
            .child(&Element::new("ping", ns::PING));
        let limit = self.settings.load().answer_limit;
        match self.router.request(ping, limit).await {
            Ok(_) | Err(RequestError::TooMany) => true,
            Err(RequestError::Timeout) => false,
            // This server answers so for a component that is not connected.
            Err(RequestError::Refused(error)) => error.condition != Condition::RemoteServerTimeout,
        }
    }
}
