//! One request, from a stanza to its effects.

use std::sync::Arc;

use protocol::{Condition, Jid, Kind, Stanza, StanzaError};
use router::catch_panic;
use tokio::time::Instant;

use super::{LOCKED_MAX, Room};
use crate::{
    administration::is_service,
    arrival::{is_arrival, is_departure, is_recorded},
    behaviours::needs_older,
    creation::{self, Created},
    lasting::is_remote,
    list_quota,
    logged::Origin,
    lookups,
    notification::Recipients,
    persist,
    rates::{Traffic, Way},
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room_request::{Output, RoomRequest},
    screening,
    standing::Standing,
    unloaded::is_join,
    wire,
};

impl Room {
    /// Handles a stanza, unless it was handled before. In both cases, informs the sender's node.
    pub(super) async fn handle_request(&mut self, node: u64, request: wire::Request) {
        let wire::Request {
            origin,
            stanza,
            is_node_closing,
            screened_recipients,
        } = request;
        if is_node_closing {
            self.start_grace_period();
        }
        if !self.may_follow_pending(node, origin, &stanza) {
            self.settle().await;
        }
        let is_repeated = self.last_requests.get(&node).is_some_and(|last| origin.number <= *last);
        let sender = stanza.from.clone();
        let Some(sender) = sender.filter(|_| !is_repeated && !self.messages.contains(&origin)) else {
            self.settle().await;
            return self.send_done(node, origin.number);
        };
        if is_departure(&stanza) {
            self.take_session(&sender, node);
            return self.send_done(node, origin.number);
        }
        if is_arrival(&stanza) || is_join(&stanza) {
            self.lasting.end_waiting(&sender);
        }
        // After a session has moved, its node may know that earlier than this one.
        let is_on_node = is_arrival(&stanza) || self.cx.node_of(&sender) == Some(node);
        let known = self.state.occupants.node_of(&sender);
        if is_on_node && known.is_some_and(|known| known != node) {
            self.move_session(&sender, node);
        }
        if is_arrival(&stanza) {
            if known.is_some() && is_recorded(&stanza) && !is_remote(&self.cx, &sender) {
                self.lasting.add_session(&sender);
            }
            return self.send_done(node, origin.number);
        }
        // Without an answer after a panic, the relay of the node would send the stanza to the next owner.
        if let Err(error) = catch_panic(self.try_handle(node, origin, &sender, &stanza, &screened_recipients)).await {
            self.settle().await;
            // The sender may try again at once, and must not find a room that was not created.
            self.delete_if_abandoned().await;
            self.refuse(&stanza, &error, (node, origin.number));
        }
        self.refresh_groups().await;
        self.delete_if_abandoned().await;
    }

    async fn try_handle(
        &mut self,
        node: u64,
        origin: Origin,
        sender: &Jid,
        stanza: &Stanza,
        screened_recipients: &[Jid],
    ) -> Result<(), StanzaError> {
        let (cx, shared, room) = (self.cx.clone(), Arc::clone(&self.shared), self.state.address.clone());
        let (settings, is_from_service) = (shared.settings.load_full(), is_service(sender, &room));
        let request = Request::decode(stanza, &room);
        let way = request.as_ref().map(|request| Way::of(request, &self.state, sender));
        let payer = match &request {
            Ok(request) => screening::accountable(request, sender).clone(),
            Err(_) => sender.clone(),
        };
        let traffic = Traffic {
            cx: &cx,
            settings: &settings,
            room: &room,
            sender: &payer,
            standing: Standing::of(&cx, &self.state, &payer),
            way: way.unwrap_or(Way::Room),
            is_iq: matches!(stanza.kind, Kind::Iq(_)),
            bytes: stanza.size(),
        };
        if !is_service(&payer, &room) {
            shared.rates.of_sending(&traffic).pay(&cx, &payer)?;
        }
        let request = request?;
        screening::check_recipient(&self.state, stanza, screened_recipients)?;
        let may_wait = matches!(request, Request::Message(MessageRequest::Speak)) && !self.must_read_groups;
        if !may_wait {
            self.settle().await;
        }
        // The costs are paid after the rights are checked. Until then, this saves work that would be thrown away.
        let costs = shared.rates.of_passing_on(&traffic, &request);
        costs.check(&cx, sender)?;
        // The stanza may have been waiting when its sender was blocked.
        if matches!(request, Request::Presence(PresenceRequest::Join(_))) && cx.blocklist().blocks(sender) {
            return Err(Condition::Forbidden.into());
        }
        let sequence = self.cx.storage().log().next_id();
        if let Request::Presence(PresenceRequest::Join(join)) = &request
            && needs_older(&self.state, join.history, sequence, self.cx.storage().clock())
        {
            self.restore_messages().await;
        }
        let mut facts = lookups::facts(
            &self.cx,
            &self.shared,
            (&self.state, self.number),
            (sender, stanza),
            &request,
        )
        .await?;
        (facts.node, facts.origin) = (node, Some(origin));
        match (&request, self.number) {
            // Only this server is known to refuse private messages, and no messages for everybody, with these errors.
            (Request::Refusal(_), _) if cx.hosts().contains(sender.domain()) => {}
            (Request::Undelivered | Request::Refusal(_), _) => {
                self.check_ghost(sender, stanza, (node, origin.number)).await;
                return Ok(());
            }
            (Request::Iq(IqRequest::QueryArchive), Some(number)) => {
                let answering = lookups::query_archive(&self.cx, &self.shared, &self.state, number, stanza)?;
                self.cx.spawn(answering);
                self.send_done(node, origin.number);
                return Ok(());
            }
            (Request::Presence(PresenceRequest::Join(_)), None) => {
                let created = creation::create(&self.cx, &self.shared, &self.state.address, sender).await?;
                self.begin(created);
                self.open_at = Instant::now() + LOCKED_MAX;
                facts.is_new_room = true;
            }
            (Request::Iq(IqRequest::Create { owner, .. }), None) => {
                let created = creation::create_for(&self.cx, &self.shared, &self.state.address, owner).await?;
                self.begin(created);
            }
            (Request::Iq(IqRequest::Create { .. }), Some(_)) => {
                return Err(StanzaError::with_text(Condition::Conflict, "the room exists already"));
            }
            // XEP-0410: the errors for these requests tell a client that it is not in the room. A missing room gives
            // the same errors.
            (Request::Iq(IqRequest::ToOccupant(_) | IqRequest::AnswerToOccupant(_)), None) => {}
            (Request::Iq(_) | Request::Message(MessageRequest::Post(_)), None) => return Err(no_such_room()),
            _ => {}
        }
        let is_reload = matches!(request, Request::Iq(IqRequest::Reload));
        let mut after = self.state.clone();
        let request_of_sender = RoomRequest {
            room: &mut after,
            sender,
            stanza,
            now: sequence,
            facts: &facts,
            output: Output::default(),
        };
        let output = request_of_sender.run(request);
        if let Some(limit) = facts.exceeded.get().copied() {
            cx.note_excess(sender, limit);
        }
        let mut output = output?;
        // A stranger's answer takes the stranger's part of an inbox. On the way to another server, it counts for the asker.
        let is_for_local = recipient(&output).is_some_and(|to| cx.hosts().contains(to.domain()));
        if traffic.way == Way::Answer && traffic.standing == Standing::Stranger && is_for_local {
            for notification in &mut output.notifications {
                notification.initiator = Some(sender.clone());
            }
        }
        costs.pay(&cx, sender)?;
        match (recipient(&output), traffic.way, stanza.kind) {
            (Some(asker), Way::Answer, _) => shared.rates.pay_answer(&traffic, asker)?,
            (Some(asked), Way::Individuals, Kind::Iq(_)) => shared.rates.count_query(sender, asked),
            _ => {}
        }
        let Some(number) = self.number else {
            // The room does not exist any more, but the sender does not know that yet.
            self.answer(output.notifications, (node, origin.number));
            return Ok(());
        };
        if may_wait && output.public.is_some() && persist::is_only_message(&self.state, &after, &output) {
            return self.add_pending(number, (after, output), (stanza, sequence), (node, origin.number));
        }
        for refused in self.settle().await {
            Arc::make_mut(&mut after.messages).remove(refused);
        }
        let _quota = match is_from_service {
            true => None,
            false => list_quota::check(&self.cx, &shared, number, (&self.state, &after)).await?,
        };
        let (is_public, is_stored) = (output.public.is_some(), output.message.is_some());
        let is_passed_on = output
            .notifications
            .iter()
            .any(|notification| notification.initiator.is_some());
        self.commit(after, sequence, output, Some((node, origin.number)))
            .await?;
        if is_reload {
            self.flush_occupants().await;
            self.is_stopped = true;
        } else if is_public {
            cx.tracer()
                .trace_distribution(stanza, self.state.occupants.len(), is_stored);
        } else if facts.is_blocked {
            cx.tracer().trace(stanza, router::Step::BlockedByRecipient);
        } else if is_passed_on {
            cx.tracer().trace(stanza, router::Step::PassedOnByRoom);
        }
        Ok(())
    }

    /// Continues with a new room. The groups that administer all rooms are not in its state yet.
    fn begin(&mut self, created: Created) {
        (self.number, self.state) = (Some(created.number), created.state);
        self.must_read_groups = true;
        self.grace_since = None;
    }
}

/// The address that gets a request or an answer.
fn recipient(output: &Output) -> Option<&Jid> {
    match &output.notifications.first()?.to {
        Recipients::These(to) => to.first(),
        Recipients::Everybody => None,
    }
}

/// Error for everything but entering, which creates the room.
pub(crate) fn no_such_room() -> StanzaError {
    StanzaError::with_text(Condition::ItemNotFound, "there is no such room")
}
