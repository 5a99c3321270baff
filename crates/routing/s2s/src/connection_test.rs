//! A federation connectivity test for administrators.

use std::time::Duration;

use protocol::{Condition, Element, IqType, Jid, Stanza, StanzaError, ns};
use router::RequestError;
use tokio::time::Instant;

use crate::{Server, links::DomainPair};

/// The reason a connectivity test failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionTestError {
    /// The domain belongs to this server.
    Local,
    /// The outgoing connection failed for the given reason.
    Unreachable(String),
    /// The remote server received the ping but did not respond, most likely because it cannot connect back to us.
    NoResponse,
}

impl Server {
    /// Pings a remote domain (XEP-0199) and returns the round-trip time.
    ///
    /// The response arrives on a separate connection, so this tests both directions.
    ///
    /// # Errors
    ///
    /// Fails if the domain is local, is unreachable or does not respond.
    pub async fn test_connection(&self, remote: &Jid) -> Result<Duration, ConnectionTestError> {
        if self.router.services().is_local(remote.domain()) {
            return Err(ConnectionTestError::Local);
        }
        let host = self.router.hosts().list().into_iter().next();
        let Some(Ok(local)) = host.map(|host| host.parse::<Jid>()) else {
            return Err(ConnectionTestError::Unreachable(
                "this server has no virtual hosts".to_owned(),
            ));
        };

        let pair = DomainPair::from_jids(&local, remote);
        self.clear_failure(&pair);
        let ping = Stanza::iq(IqType::Get)
            .from(local)
            .to(remote.clone())
            .child(&Element::new("ping", ns::PING));
        // Allow a full connection timeout for each direction.
        let limit = 2 * Duration::from_secs(self.settings.load().timeout_secs);
        let started_at = Instant::now();
        match self.router.request(ping, limit).await {
            Ok(_) => Ok(started_at.elapsed()),
            Err(RequestError::Rejected(error)) if !is_local_error(&error) => Ok(started_at.elapsed()),
            Err(error) => Err(self.explain(&pair, &error)),
        }
    }

    /// Clears a cached failure so that the next attempt starts immediately. Open connections are unaffected.
    fn clear_failure(&self, pair: &DomainPair) {
        if let Some(link) = self.links.get(pair)
            && !link.report().is_running
        {
            link.close();
        }
    }

    /// Explains a failed ping, preferring the link's failure because it has details that stanza errors omit.
    fn explain(&self, pair: &DomainPair, error: &RequestError) -> ConnectionTestError {
        let failure = self.links.get(pair).and_then(|link| link.report().failure);
        match (failure, error) {
            (Some(failure), _) => ConnectionTestError::Unreachable(failure),
            (None, RequestError::Timeout) => ConnectionTestError::NoResponse,
            (None, RequestError::Rejected(StanzaError { text: Some(text), .. })) => {
                ConnectionTestError::Unreachable(text.clone().into_owned())
            }
            (None, error) => ConnectionTestError::Unreachable(error.to_string()),
        }
    }
}

/// Returns whether `error` was generated locally. Any other error shows that the remote server responded.
fn is_local_error(error: &StanzaError) -> bool {
    matches!(
        error.condition,
        Condition::NotAllowed
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ResourceConstraint
    )
}
