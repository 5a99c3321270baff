//! The places at which the rules and hooks of administrators decide. They see a stanza once, where it enters the server.

use std::sync::Arc;

use async_trait::async_trait;
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, StanzaError};

use crate::{Content, Context, Flow, Router, Session, StanzaView, Verdict, without_error_content};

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
}

/// Applies the administrators' rules and hooks.
pub fn apply_policy<'a>(router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
    let Some(policy) = router.policy() else {
        return Verdict::Continue;
    };
    let verdict = policy.apply_rules(router, &StanzaView::new(&flow.stanza));
    let outcome = enforce(verdict, &mut flow.stanza);
    if outcome.is_err() || !router.may_wait_for_hooks(&flow.stanza) {
        return conclude(router, flow, outcome).into();
    }

    if let Some(client) = flow.sender {
        client.continue_in_background();
    }
    Verdict::wait(async move {
        let verdict = consult_hooks(router, policy, flow).await;
        let outcome = enforce(verdict, &mut flow.stanza);
        // A client that has resumed its stream meanwhile sends the stanza again.
        if let (Some(client), Some(number)) = (flow.sender, flow.number)
            && !client.pending_acks.is_current(number)
        {
            return Ok(false);
        }
        conclude(router, flow, outcome)
    })
}

/// Like [`apply_policy`], but skips stanzas that the block list is going to reject.
pub fn apply_policy_unless_blocked<'a>(router: &'a Arc<Router>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
    if router.blocklist().refuses(&flow.stanza) {
        return Verdict::Continue;
    }
    apply_policy(router, flow)
}

async fn consult_hooks(
    router: &Arc<Router>,
    policy: &dyn Policy,
    flow: &mut Flow<'_>,
) -> Result<Option<Stanza>, StanzaError> {
    let service = flow
        .stanza
        .to
        .as_ref()
        .and_then(|to| router.services().find(to.domain()));
    if let Some(service) = service {
        flow.screened_recipients = service.final_recipients(&router.context(), &flow.stanza).await?;
    }
    let view = StanzaView::new(&flow.stanza);
    let client: Option<&Session> = flow.sender.map(AsRef::as_ref);
    policy.ask_hooks(router, &view, &flow.screened_recipients, client).await
}

/// Returns whether the stanza proceeds.
fn conclude(router: &Router, flow: &Flow<'_>, outcome: Result<(), StanzaError>) -> Result<bool, StanzaError> {
    match outcome {
        Err(error) if is_refused_silently(router, flow) => {
            router.tracer.trace_refusal(&flow.stanza, &error);
            Ok(false)
        }
        outcome => outcome.map(|()| true),
    }
}

/// A client would show an error for each typing notification. A room elsewhere would remove its occupant, and a
/// PubSub service its subscriber.
fn is_refused_silently(router: &Router, flow: &Flow<'_>) -> bool {
    let is_for_room = || {
        flow.stanza
            .to
            .as_ref()
            .is_some_and(|to| router.trust_policy.is_relay(to))
    };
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
