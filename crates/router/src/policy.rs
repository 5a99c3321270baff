//! The places at which the rules and hooks of administrators decide. They see a stanza once, where it enters the server.

use std::sync::Arc;

use async_trait::async_trait;
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, StanzaError};

use crate::{Content, Context, Flow, Router, Session, StanzaView, without_error_content};

/// Rules and hooks. An error is a refusal, for the sender.
#[async_trait]
pub trait Policy: Send + Sync {
    /// Applies the rules without waiting. Returns the stanza's replacement if they rewrite it.
    ///
    /// # Errors
    /// If a rule refuses the stanza.
    fn apply_rules(&self, router: &Router, view: &StanzaView<'_>) -> Result<Option<Stanza>, StanzaError>;

    /// Whether a hook may have to be asked about a stanza.
    fn has_hooks(&self, router: &Router, view: &StanzaView<'_>) -> bool;

    /// Asks the hooks, and returns the stanza's replacement if they rewrite it. `relayed_to` are its
    /// [final recipients](crate::Service::final_recipients) behind a room; `client` is its sender, if local.
    async fn ask_hooks(
        &self,
        router: &Router,
        view: &StanzaView<'_>,
        relayed_to: &[Jid],
        client: Option<&Session>,
    ) -> Result<Option<Stanza>, StanzaError>;

    /// Applies the rules to a stanza that a room passes on to a user whom only the room knows.
    ///
    /// # Errors
    /// If a rule refuses it, or would change it.
    fn check_passed_on(&self, router: &Router, view: &StanzaView<'_>) -> Result<(), StanzaError>;

    /// Applies the rules for entering to a user who gets the address `occupant` in another way: by a change of the
    /// nickname, or by a post.
    ///
    /// # Errors
    /// If a rule refuses it.
    fn check_occupant(&self, router: &Router, user: &Jid, occupant: &Jid) -> Result<(), StanzaError>;

    /// Asks the rules and hooks whether a user may create a room.
    async fn check_new_room(&self, router: &Router, creator: &Jid, room: &Jid) -> Result<(), StanzaError>;
}

impl Router {
    pub(crate) fn policy(&self) -> Option<&dyn Policy> {
        self.features().ports().policy.as_deref()
    }

    /// Whether a stanza that enters the server may have to wait for a hook.
    pub(crate) fn may_wait_for_hooks(&self, stanza: &Stanza) -> bool {
        self.policy()
            .is_some_and(|policy| policy.has_hooks(self, &StanzaView::new(stanza)))
    }

    /// Lets rules and hooks decide about a stanza. Returns false if it is dropped.
    pub(crate) async fn screen(self: &Arc<Self>, flow: &mut Flow<'_>) -> Result<bool, StanzaError> {
        let Some(policy) = self.policy() else { return Ok(true) };
        let verdict = policy.apply_rules(self, &StanzaView::new(&flow.stanza));
        let mut outcome = enforce(verdict, &mut flow.stanza);
        if outcome.is_ok() && self.may_wait_for_hooks(&flow.stanza) {
            let client = flow.sender;
            client.inspect(|client| client.continue_in_background());
            let verdict = Box::pin(self.consult_hooks(policy, flow)).await;
            outcome = enforce(verdict, &mut flow.stanza);
            // A client that has resumed its stream meanwhile sends the stanza again.
            if let (Some(client), Some(number)) = (client, flow.number)
                && !client.pending_acks.is_current(number)
            {
                return Ok(false);
            }
        }
        match outcome {
            Err(error) if self.is_refused_silently(flow) => {
                self.tracer.trace_refusal(&flow.stanza, &error);
                Ok(false)
            }
            outcome => outcome.map(|()| true),
        }
    }

    async fn consult_hooks(
        self: &Arc<Self>,
        policy: &dyn Policy,
        flow: &mut Flow<'_>,
    ) -> Result<Option<Stanza>, StanzaError> {
        let service = flow.stanza.to.as_ref().and_then(|to| self.services().find(to.domain()));
        if let Some(service) = service {
            flow.screened_recipients = service.final_recipients(&self.context(), &flow.stanza).await?;
        }
        let view = StanzaView::new(&flow.stanza);
        let client: Option<&Session> = flow.sender.map(AsRef::as_ref);
        policy.ask_hooks(self, &view, &flow.screened_recipients, client).await
    }

    /// Routes a stanza of another server or of a component, if rules and hooks allow it. They are not asked about what
    /// the block list refuses.
    pub(crate) async fn screen_and_dispatch(self: &Arc<Self>, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        match self.blocklist().refuses(&flow.stanza) || self.screen(flow).await? {
            true => self.dispatch(flow).await,
            false => Ok(()),
        }
    }

    /// A client would show an error for each typing notification. A room elsewhere would remove its occupant, and a
    /// PubSub service its subscriber.
    fn is_refused_silently(&self, flow: &Flow<'_>) -> bool {
        let is_for_room = || flow.stanza.to.as_ref().is_some_and(|to| self.trust_policy.is_relay(to));
        match flow.stanza.kind {
            Kind::Message(MessageType::Groupchat) if flow.sender.is_none() && !is_for_room() => true,
            Kind::Message(_) => {
                let view = StanzaView::new(&flow.stanza);
                match view.content() {
                    Content::Empty | Content::Receipt => true,
                    Content::Metadata | Content::Data => !is_for_room(),
                    Content::Visible => flow.sender.is_none() && view.is_notification(),
                }
            }
            _ => false,
        }
    }
}

/// Applies a verdict to a stanza. A refused error is still delivered, but only with its condition. So is an answer to a
/// contact request or a cancellation, without its text, because both rosters must agree.
fn enforce(verdict: Result<Option<Stanza>, StanzaError>, stanza: &mut Stanza) -> Result<(), StanzaError> {
    use PresenceType::{Subscribed, Unsubscribe, Unsubscribed};
    match verdict {
        Ok(None) => {}
        Ok(Some(rewritten)) => *stanza = rewritten,
        Err(_) if matches!(stanza.kind, Kind::Presence(Subscribed | Unsubscribe | Unsubscribed)) => {
            stanza.children.clear();
        }
        Err(refusal) => *stanza = without_error_content(stanza).ok_or(refusal)?,
    }
    Ok(())
}

/// Rules and hooks, for rooms.
impl Context {
    /// See [`Policy::check_passed_on`].
    ///
    /// # Errors
    /// If a rule refuses the stanza.
    pub fn check_passed_on(&self, stanza: &Stanza, to: &Jid) -> Result<(), StanzaError> {
        let policy = self.router.policy();
        let view = StanzaView::new(stanza).relayed_to(to);
        policy.map_or(Ok(()), |policy| policy.check_passed_on(&self.router, &view))
    }

    /// See [`Policy::check_occupant`].
    ///
    /// # Errors
    /// If a rule refuses it.
    pub fn check_occupant(&self, user: &Jid, occupant: &Jid) -> Result<(), StanzaError> {
        let policy = self.router.policy();
        policy.map_or(Ok(()), |policy| policy.check_occupant(&self.router, user, occupant))
    }

    /// See [`Policy::check_new_room`].
    ///
    /// # Errors
    /// If a rule or a hook refuses it.
    pub async fn check_new_room(&self, creator: &Jid, room: &Jid) -> Result<(), StanzaError> {
        match self.router.policy() {
            Some(policy) => policy.check_new_room(&self.router, creator, room).await,
            None => Ok(()),
        }
    }
}
