//! Test of the connection with another server, for operators.

use std::time::Duration;

use protocol::{Condition, Element, IqType, Jid, Stanza, StanzaError, ns};
use router::RequestError;
use tokio::time::Instant;

use crate::{Server, links::Pair};

/// Reason why another server does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoAnswer {
    /// The domain belongs to this server.
    Local,
    /// This server cannot connect to the other one, for the reason in the text.
    Unreachable(String),
    /// The other server has got the request. Its answer needs a connection to this server, which it probably cannot
    /// open.
    Silent,
}

impl Server {
    /// Sends a ping (XEP-0199) to the server of a domain. Its answer tests both directions, because each has a
    /// connection of its own. Returns the time until the answer.
    ///
    /// # Errors
    /// If there is no answer.
    pub async fn test_connection(&self, remote: &Jid) -> Result<Duration, NoAnswer> {
        if self.router.services().is_local(remote.domain()) {
            return Err(NoAnswer::Local);
        }
        let host = self.router.hosts().list().into_iter().next();
        let Some(Ok(local)) = host.map(|host| host.parse::<Jid>()) else {
            return Err(NoAnswer::Unreachable("this server has no host".to_owned()));
        };
        let pair = Pair::of(&local, remote);
        self.forget_failure(&pair);
        let ping = Stanza::iq(IqType::Get)
            .from(local)
            .to(remote.clone())
            .child(&Element::new("ping", ns::PING));
        // Each server may need this time to connect to the other.
        let limit = 2 * Duration::from_secs(self.settings.load().timeout_secs);
        let started_at = Instant::now();
        match self.router.request(ping, limit).await {
            Ok(_) => Ok(started_at.elapsed()),
            Err(RequestError::Refused(error)) if !is_from_here(&error) => Ok(started_at.elapsed()),
            Err(error) => Err(self.explain(&pair, &error)),
        }
    }

    /// Allows a new attempt at once. Open connections stay.
    fn forget_failure(&self, pair: &Pair) {
        if let Some(link) = self.links.get(pair)
            && !link.report().is_running
        {
            link.close();
        }
    }

    /// Reason of an error. The failure of the connection has details that users do not get.
    fn explain(&self, pair: &Pair, error: &RequestError) -> NoAnswer {
        let failure = self.links.get(pair).and_then(|link| link.report().failure);
        match (failure, error) {
            (Some(failure), _) => NoAnswer::Unreachable(failure),
            (None, RequestError::Timeout) => NoAnswer::Silent,
            (None, RequestError::Refused(StanzaError { text: Some(text), .. })) => {
                NoAnswer::Unreachable(text.clone().into_owned())
            }
            (None, error) => NoAnswer::Unreachable(error.to_string()),
        }
    }
}

/// Whether this server has made the error. Any other one is an answer, too.
fn is_from_here(error: &StanzaError) -> bool {
    matches!(
        error.condition,
        Condition::NotAllowed
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ResourceConstraint
    )
}
