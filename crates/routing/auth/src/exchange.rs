//! A SASL exchange, from the client's first message to success or failure.

use std::fmt;
use std::sync::Arc;

use protocol::sasl::{Failure, FailureCondition, Mechanism};

use crate::admission::charge_to_ip;
use crate::authenticator::{Inner, count_failure, count_success};
use crate::token::{OwnedTokenUse, TokenUse};
use crate::{AuthenticatedClient, ConnectionInfo, Step, scram};

/// Maximum size of a client message. Fits a maximum-length username, authorization identity and password.
const MESSAGE_MAX_BYTES: usize = 8 * 1024;

/// An in-progress SASL exchange, awaiting the client's next message.
pub struct Exchange {
    pub(crate) inner: Arc<Inner>,
    pub(crate) connection: ConnectionInfo,
    pub(crate) mechanism: Mechanism,
    /// The offered mechanisms. SCRAM sends their hash so that the client can detect a downgrade (XEP-0474).
    pub(crate) offered: Vec<Mechanism>,
    state: State,
}

enum State {
    /// Awaiting the client's first message.
    Initial(Option<OwnedTokenUse>),
    /// The SCRAM challenge was sent.
    Scram(Box<scram::PendingScram>),
    /// An error challenge was sent. The exchange ends with this failure once the client responds.
    Rejected(Failure),
    Ended,
}

/// The outcome of a client message that does not fail the exchange immediately.
pub(crate) enum Progress {
    Challenge(String, Box<scram::PendingScram>),
    /// A challenge that carries an error, and the failure to send afterward regardless of the client's response.
    ErrorChallenge(String, Failure),
    Done(Box<AuthenticatedClient>),
}

impl Exchange {
    pub(crate) fn new(
        inner: Arc<Inner>,
        connection: ConnectionInfo,
        mechanism: Mechanism,
        offered: Vec<Mechanism>,
        token: Option<TokenUse<'_>>,
    ) -> Self {
        Self {
            inner,
            connection,
            mechanism,
            offered,
            state: State::Initial(token.map(OwnedTokenUse::from)),
        }
    }

    /// Handles the client's next message.
    #[crate::boxed]
    pub async fn respond(mut self: Box<Self>, message: &[u8]) -> Step {
        let progress = charge_to_ip(self.connection.address, self.handle(message)).await;
        match progress {
            Ok(Progress::Challenge(challenge, scram_state)) => {
                self.state = State::Scram(scram_state);
                Step::Challenge(challenge.into_bytes(), self)
            }
            Ok(Progress::ErrorChallenge(challenge, failure)) => {
                self.state = State::Rejected(failure);
                Step::Challenge(challenge.into_bytes(), self)
            }
            Ok(Progress::Done(authenticated)) => {
                count_success(self.mechanism.as_str());
                Step::Success(authenticated)
            }
            Err(failure) => {
                count_failure(failure.condition);
                tracing::debug!(target: "auth", mechanism = %self.mechanism, address = %self.connection.address, %failure, "login failed");
                Step::Failure(failure)
            }
        }
    }

    async fn handle(&mut self, message: &[u8]) -> Result<Progress, Failure> {
        if message.len() > MESSAGE_MAX_BYTES {
            return Err(Failure::malformed("the message is too long"));
        }
        let state = std::mem::replace(&mut self.state, State::Ended);
        let authenticated = match state {
            State::Scram(scram_state) => self.scram_final(*scram_state, message).await?,
            State::Initial(token) => match self.mechanism {
                Mechanism::Scram { hash, plus } => return self.scram_first(hash, plus, message).await,
                Mechanism::Plain => self.authenticate_plain(message).await?,
                Mechanism::OAuthBearer => return self.authenticate_oauth_bearer(message).await,
                Mechanism::External => self.authenticate_external(message).await?,
                Mechanism::Anonymous => self.authenticate_anonymous(message)?,
                Mechanism::HashedToken(binding) => self.hashed_token(binding, token, message).await?,
            },
            State::Rejected(failure) => return Err(failure),
            State::Ended => return Err(FailureCondition::MalformedRequest.into()),
        };
        Ok(Progress::Done(Box::new(authenticated)))
    }
}

impl fmt::Debug for Exchange {
    /// Omits keys to keep them out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exchange")
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}
