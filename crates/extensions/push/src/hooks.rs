//! Implements the router's `DeviceHooks` and `Hibernation` traits, where the methods are documented. Each method
//! forwards the event to the component of this crate that handles it.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use protocol::{Jid, Stanza};
use router::{
    Account, Delivery, DeviceHooks, DisconnectedStream, EnqueueError, HibernatedSession, HibernatedStream, Hibernation,
    JoinedRoom, RoomReplay, Router, RoutingState, Session, SessionEntry, TransferredSession,
};
use storage::StorageError;

use crate::{
    Devices,
    hibernation::{export_replay, import_replay, record_history, resume_replay},
};

#[async_trait]
impl DeviceHooks for Devices {
    fn queue(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        delivery: Delivery,
        enqueue: &dyn Fn(Delivery) -> Result<(), EnqueueError>,
    ) -> Result<(), EnqueueError> {
        self.waker.enqueue_and_track(router, session, delivery, enqueue)
    }

    fn should_deliver(&self, session: &Session, stanza: &Stanza) -> bool {
        self.rooms.should_deliver(session, stanza)
    }

    fn inspect_forwarded<'a>(&'a self, session: &'a Session, stanza: &'a Stanza) -> Option<BoxFuture<'a, ()>> {
        self.absent_members.inspect_forwarded(session, stanza)
    }

    fn stored_offline(&self, flow: &RoutingState<'_>, account: &Account) {
        self.waker.trace_no_push(flow, account);
    }

    fn recipient_gone(&self, router: &Arc<Router>, session: &Jid, message: &Stanza) {
        self.waker.wake_for_ended_session(router, session, message);
    }

    async fn send_to_absent(&self, router: &Arc<Router>, message: Stanza, present: &[Jid]) {
        self.absent_members.send_to_absent(router, message, present).await;
    }

    fn presence_sending(&self, session: &Session, presence: &Stanza) {
        self.rooms.on_presence_sending(session, presence);
    }

    fn presence_rejected(&self, session: &Session, presence: &Stanza) {
        self.rooms.on_presence_rejected(session, presence);
    }

    fn directed_presence(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) -> bool {
        self.rooms.on_room_presence(router, session, presence)
    }

    fn presence_transferred(&self, router: &Arc<Router>, session: &Arc<Session>, presence: &Stanza) {
        self.rooms.on_transferred_presence(router, session, presence);
    }

    fn stanza_transferred(&self, session: &Session, stanza: &Stanza) {
        record_history(session, stanza);
    }

    fn transfer_finished(&self, router: &Arc<Router>, session: &Arc<Session>) {
        self.rooms.apply_transferred_removals(router, session);
        if !session.is_hibernating() {
            resume_replay(router, session);
        }
    }

    fn presence_admitted(&self, session: &Session, stanza: &Stanza) {
        self.rooms.track_room_viewers(session, stanza);
    }

    fn room_joined(&self, router: &Arc<Router>, session: &Session) {
        self.rooms.send_buffered(router, session);
    }

    async fn session_available(&self, router: &Arc<Router>, session: &Arc<Session>) {
        self.rooms.load_buffered(router, session).await;
    }

    fn session_changed(&self, router: &Arc<Router>, session: &Arc<Session>) {
        self.records.update_record(router, session);
    }

    fn disconnected(&self, router: &Arc<Router>, session: &Session) {
        self.waker.wake_for_unacked(router, session);
    }

    fn session_ending(&self, router: &Arc<Router>, session: &Session) -> bool {
        self.records.end_or_keep_record(router, session)
    }

    fn export_room_replay(&self, session: &Session) -> RoomReplay {
        export_replay(session)
    }

    fn moved_away(&self, router: &Arc<Router>, session: &Session) {
        self.waker.mark_acks_overdue(router, session);
    }

    fn moved_here(&self, session: &Session, rooms: Vec<JoinedRoom>, replay: RoomReplay) {
        self.rooms.adopt_rooms(session, rooms);
        import_replay(session, replay);
    }

    async fn session_offered(&self, router: &Arc<Router>, transferred: TransferredSession) -> bool {
        self.hibernator.accept_from_peer(router, transferred).await
    }

    fn yield_to_adopted(&self, session: &Session, other: &SessionEntry) -> bool {
        self.hibernator.yield_to_adopted(session, other)
    }

    fn sessions_lost(&self, router: &Arc<Router>, lost: &[Arc<SessionEntry>]) {
        self.waker.wake_for_lost_sessions(router, lost);
    }

    fn nodes_changed(&self) {
        self.hibernator.on_nodes_changed();
    }

    fn profile_invalidated(&self, router: &Arc<Router>, account: Arc<Account>) {
        self.registrations.on_profile_invalidated(router, account);
    }

    fn profile_reloaded(&self, router: &Arc<Router>, account: &Account) {
        self.registrations.notify_sessions(router, account);
    }
}

#[async_trait]
impl Hibernation for Devices {
    fn set_resumable(&self, router: &Arc<Router>, session: &Arc<Session>, id: &str, hibernation_secs: u32) {
        self.hibernator.set_resumable(router, session, id, hibernation_secs);
    }

    async fn hibernate(
        &self,
        router: &Arc<Router>,
        session: &Arc<Session>,
        stream: DisconnectedStream<'_>,
    ) -> Box<dyn HibernatedSession> {
        Box::new(self.hibernator.hibernate(router, session, stream).await)
    }

    async fn find_hibernated(
        &self,
        router: &Arc<Router>,
        account: &Account,
        id: &str,
        h: u32,
    ) -> Option<HibernatedStream> {
        self.records.find_hibernated(router, account, id, h).await
    }

    async fn assign_push_registrations(
        &self,
        router: &Arc<Router>,
        session: &Session,
        former_resource: Option<&str>,
    ) -> Result<(), StorageError> {
        self.registrations
            .assign_to_session(router, session, former_resource)
            .await
    }

    async fn hand_over_hibernated(&self) {
        self.hibernator.hand_over_hibernated().await;
    }

    async fn flush_records(&self, router: &Arc<Router>) {
        self.records.flush_records(router).await;
    }
}
