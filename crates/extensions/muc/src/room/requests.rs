//! Processes one request: deduplication, rate limiting, lookups, dispatch and commit.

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
    /// Handles a request unless it is a duplicate, and acks it either way.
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
        let sender = match &stanza.from {
            Some(sender) if !is_repeated && !self.messages.contains(&origin) => sender.clone(),
            _ => {
                self.settle().await;
                return self.send_done(node, origin.number);
            }
        };

        if is_departure(&stanza) {
            self.take_session(&sender, node);
            return self.send_done(node, origin.number);
        }
        if is_arrival(&stanza) || is_join(&stanza) {
            self.lasting.end_waiting(&sender);
        }
        // Trust an arrival over the local session table: the new node may learn of a move before this node does.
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

        // Respond even after a panic, or the relay would resend the same stanza to the next owner node.
        if let Err(error) = catch_panic(self.try_handle(node, origin, &sender, &stanza, &screened_recipients)).await {
            self.settle().await;
            // Clean up first: the sender may retry immediately and must not find a half-created room.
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
        // Fail early to avoid wasted work. The tokens are charged only after the permission checks pass.
        let costs = shared.rates.of_passing_on(&traffic, &request);
        costs.check(&cx, sender)?;
        // The sender may have been blocked while the stanza was queued.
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
            // Only this server is known to use these errors solely for private messages and never for groupchat.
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
                return Err(StanzaError::with_text(Condition::Conflict, "the room already exists"));
            }
            // XEP-0410: clients rely on these requests' errors to detect that they are not in the room, so a
            // nonexistent room must return the same errors.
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

        // A stranger's response to a local user counts against the stranger's inbox quota. A response bound for a
        // remote server counts against the requester.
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
            // The sender is unaware that the room no longer exists.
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

    /// Installs a newly created room. Its state still lacks the groups that administer all rooms, so they are marked
    /// stale.
    fn begin(&mut self, created: Created) {
        (self.number, self.state) = (Some(created.number), created.state);
        self.must_read_groups = true;
        self.grace_since = None;
    }
}

/// Returns the recipient of a forwarded request or response.
fn recipient(output: &Output) -> Option<&Jid> {
    match &output.notifications.first()?.to {
        Recipients::These(to) => to.first(),
        Recipients::Everybody => None,
    }
}

/// Returns the error for a request to a nonexistent room. A join creates the room instead.
pub(crate) fn no_such_room() -> StanzaError {
    StanzaError::with_text(Condition::ItemNotFound, "room not found")
}
