//! Enforces administrator-defined rules and hooks. *Rules* are evaluated synchronously inside the server, while *hooks*
//! call an external service and may be slow. Both can reject or rewrite a stanza, and both see each stanza once, at the
//! point where it enters the server.

use std::sync::Arc;

use async_trait::async_trait;
use protocol::{Jid, Kind, MessageType, PresenceType, Stanza, StanzaError};

use crate::{Content, Context, Router, RoutingState, Session, StanzaView, Verdict, without_error_content};

/// Evaluates rules and hooks. An error means that the action is rejected, and is returned to the sender.
#[async_trait]
pub trait Policy: Send + Sync {
    /// Applies the rules synchronously, returning a replacement if they rewrite the stanza.
    ///
    /// # Errors
    /// Fails if a rule rejects the stanza.
    fn apply_rules(&self, router: &Router, view: &StanzaView<'_>) -> Result<Option<Stanza>, StanzaError>;

    /// Returns whether any hook may apply to a stanza.
    fn has_hooks(&self, router: &Router, view: &StanzaView<'_>) -> bool;

    /// Calls the hooks, returning a replacement if they rewrite the stanza. `relayed_to` holds the [final
    /// recipients](crate::Service::final_recipients) if a room relays the stanza, and `client` is the sender if it is
    /// local.
    async fn call_hooks(
        &self,
        router: &Router,
        view: &StanzaView<'_>,
        relayed_to: &[Jid],
        client: Option<&Session>,
    ) -> Result<Option<Stanza>, StanzaError>;

    /// Applies the rules to a stanza that a room relays to a user whose JID only the room knows.
    ///
    /// # Errors
    /// Fails if a rule rejects the stanza or would rewrite it.
    fn check_relayed(&self, router: &Router, view: &StanzaView<'_>) -> Result<(), StanzaError>;

    /// Applies the join rules to a user who obtains the JID `occupant` without joining, by changing nicknames or by
    /// posting.
    ///
    /// # Errors
    /// Fails if a rule rejects the occupant.
    fn check_occupant(&self, router: &Router, user: &Jid, occupant: &Jid) -> Result<(), StanzaError>;

    /// Checks whether the rules and hooks allow `creator` to create a room.
    async fn check_new_room(&self, router: &Router, creator: &Jid, room: &Jid) -> Result<(), StanzaError>;
}

impl Router {
    pub(crate) fn policy(&self) -> Option<&dyn Policy> {
        self.features().providers().policy.as_deref()
    }

    /// Returns whether an incoming stanza may have to wait for a hook.
    pub(crate) fn may_wait_for_hooks(&self, stanza: &Stanza) -> bool {
        self.policy()
            .is_some_and(|policy| policy.has_hooks(self, &StanzaView::new(stanza)))
    }
}

/// Applies the administrators' rules and hooks.
pub fn apply_policy<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    let Some(policy) = router.policy() else {
        return Verdict::Continue;
    };
    let verdict = policy.apply_rules(router, &StanzaView::new(&flow.stanza));
    let outcome = enforce(verdict, &mut flow.stanza);
    if outcome.is_err() || !router.may_wait_for_hooks(&flow.stanza) {
        return resolve_outcome(router, flow, outcome).into();
    }

    if let Some(client) = flow.sender_session {
        client.continue_in_background();
    }
    Verdict::wait(async move {
        if let Some(timer) = flow.hook_timer {
            timer.start();
        }
        let verdict = consult_hooks(router, policy, flow).await;
        if let Some(timer) = flow.hook_timer {
            timer.stop();
        }

        let outcome = enforce(verdict, &mut flow.stanza);
        // If the client resumed its stream in the meantime, it will retransmit the stanza.
        if let (Some(client), Some(number)) = (flow.sender_session, flow.seq)
            && !client.pending_acks.is_current(number)
        {
            return Ok(false);
        }
        resolve_outcome(router, flow, outcome)
    })
}

/// Like [`apply_policy`], but skips stanzas that the blocklist is going to reject.
pub fn apply_policy_unless_blocked<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    if router.blocklist().rejects_stanza(&flow.stanza) {
        return Verdict::Continue;
    }
    apply_policy(router, flow)
}

async fn consult_hooks(
    router: &Arc<Router>,
    policy: &dyn Policy,
    flow: &mut RoutingState<'_>,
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
    let client: Option<&Session> = flow.sender_session.map(AsRef::as_ref);
    policy
        .call_hooks(router, &view, &flow.screened_recipients, client)
        .await
}

/// Returns whether the stanza proceeds, converting rejections that must not bounce into silent drops.
fn resolve_outcome(
    router: &Router,
    flow: &RoutingState<'_>,
    outcome: Result<(), StanzaError>,
) -> Result<bool, StanzaError> {
    match outcome {
        Err(error) if is_rejected_silently(router, flow) => {
            router.tracer.trace_rejection(&flow.stanza, &error);
            Ok(false)
        }
        outcome => outcome.map(|()| true),
    }
}

/// Returns whether to drop a rejected stanza instead of bouncing it. Some bounces do harm: a client would display an
/// error for every typing notification, a remote room would remove the occupant, and a PubSub service would cancel the
/// subscription.
fn is_rejected_silently(router: &Router, flow: &RoutingState<'_>) -> bool {
    let is_for_room = || {
        flow.stanza
            .to
            .as_ref()
            .is_some_and(|to| router.trust_policy.is_relay(to))
    };
    match flow.stanza.kind {
        Kind::Message(MessageType::Groupchat) if flow.sender_session.is_none() && !is_for_room() => true,
        Kind::Message(_) => {
            let view = StanzaView::new(&flow.stanza);
            match view.content() {
                Content::Empty | Content::Receipt => true,
                Content::Metadata | Content::Data => !is_for_room(),
                Content::Visible => flow.sender_session.is_none() && view.is_notification(),
            }
        }
        _ => false,
    }
}

/// Applies a verdict to a stanza.
///
/// Two kinds of rejected stanzas are stripped of their content and still delivered: errors, which keep only their
/// condition, and subscription replies and cancellations, because both rosters must stay consistent.
fn enforce(verdict: Result<Option<Stanza>, StanzaError>, stanza: &mut Stanza) -> Result<(), StanzaError> {
    use PresenceType::{Subscribed, Unsubscribe, Unsubscribed};
    match verdict {
        Ok(None) => {}
        Ok(Some(rewritten)) => *stanza = rewritten,
        Err(_) if matches!(stanza.kind, Kind::Presence(Subscribed | Unsubscribe | Unsubscribed)) => {
            stanza.children.clear();
        }
        Err(rejection) => *stanza = without_error_content(stanza).ok_or(rejection)?,
    }
    Ok(())
}

/// Policy checks for rooms.
impl Context {
    /// See [`Policy::check_relayed`].
    ///
    /// # Errors
    /// Fails if a rule rejects the stanza.
    pub fn check_relayed(&self, stanza: &Stanza, to: &Jid) -> Result<(), StanzaError> {
        let policy = self.router.policy();
        let view = StanzaView::new(stanza).with_recipient(to);
        policy.map_or(Ok(()), |policy| policy.check_relayed(&self.router, &view))
    }

    /// See [`Policy::check_occupant`].
    ///
    /// # Errors
    /// Fails if a rule rejects the occupant.
    pub fn check_occupant(&self, user: &Jid, occupant: &Jid) -> Result<(), StanzaError> {
        let policy = self.router.policy();
        policy.map_or(Ok(()), |policy| policy.check_occupant(&self.router, user, occupant))
    }

    /// See [`Policy::check_new_room`].
    ///
    /// # Errors
    /// Fails if a rule or hook denies the creation.
    pub async fn check_new_room(&self, creator: &Jid, room: &Jid) -> Result<(), StanzaError> {
        match self.router.policy() {
            Some(policy) => policy.check_new_room(&self.router, creator, room).await,
            None => Ok(()),
        }
    }
}
