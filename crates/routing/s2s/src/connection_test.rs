//! A federation connectivity test for administrators.

use std::time::Duration;

use protocol::{Condition, Element, IqType, Jid, Stanza, StanzaError, ns};
use router::RequestError;
use tokio::time::Instant;

use crate::{Server, links::Pair};

/// The reason a connectivity test failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoAnswer {
    /// The domain belongs to this server.
    Local,
    /// The outgoing connection failed for the given reason.
    Unreachable(String),
    /// The remote server received the ping but did not respond, most likely because it cannot connect back to us.
    Silent,
}

impl Server {
    /// Pings a remote domain (XEP-0199) and returns the round-trip time.
    ///
    /// The response arrives on a separate connection, so this tests both directions.
    ///
    /// # Errors
    ///
    /// Fails if the domain is local, is unreachable or does not respond.
    pub async fn test_connection(&self, remote: &Jid) -> Result<Duration, NoAnswer> {
        if self.router.services().is_local(remote.domain()) {
            return Err(NoAnswer::Local);
        }
        let host = self.router.hosts().list().into_iter().next();
        let Some(Ok(local)) = host.map(|host| host.parse::<Jid>()) else {
            return Err(NoAnswer::Unreachable("this server has no virtual hosts".to_owned()));
        };

        let pair = Pair::of(&local, remote);
        self.forget_failure(&pair);
        let ping = Stanza::iq(IqType::Get)
            .from(local)
            .to(remote.clone())
            .child(&Element::new("ping", ns::PING));
        // Allow a full connection timeout for each direction.
        let limit = 2 * Duration::from_secs(self.settings.load().timeout_secs);
        let started_at = Instant::now();
        match self.router.request(ping, limit).await {
            Ok(_) => Ok(started_at.elapsed()),
            Err(RequestError::Refused(error)) if !is_from_here(&error) => Ok(started_at.elapsed()),
            Err(error) => Err(self.explain(&pair, &error)),
        }
    }

    /// Clears a cached failure so that the next attempt starts immediately. Open connections are unaffected.
    fn forget_failure(&self, pair: &Pair) {
        if let Some(link) = self.links.get(pair)
            && !link.report().is_running
        {
            link.close();
        }
    }

    /// Explains a failed ping, preferring the link's failure because it has details that stanza errors omit.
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

/// Returns whether `error` was generated locally. Any other error shows that the remote server responded.
fn is_from_here(error: &StanzaError) -> bool {
    matches!(
        error.condition,
        Condition::NotAllowed
            | Condition::RemoteServerNotFound
            | Condition::RemoteServerTimeout
            | Condition::ResourceConstraint
    )
}
