//! Adapter that exposes the room (MUC) service to administrative operations.

use std::sync::Arc;

use muc::{LiveSettings, OccupantCounts, Rooms};
use ops::{
    OpsError,
    rooms::{Occupancy, RoomControl, RoomFuture, RoomResponse},
};
use protocol::{Element, IqType, Jid, xep::data_forms::Form};
use router::Router;
use storage::LogId;

/// Implements `RoomControl` on top of this node's room service.
pub(crate) struct LocalRooms {
    pub(crate) rooms: Rooms,
    pub(crate) settings: LiveSettings,
    pub(crate) router: Arc<Router>,
}

impl RoomControl for LocalRooms {
    fn domain(&self, host: &str) -> Option<String> {
        self.settings.load().service_domain(host)
    }

    fn request<'a>(&'a self, room: &'a Jid, kind: IqType, payload: Element) -> RoomResponse<'a, Option<Element>> {
        Box::pin(async move {
            let response = self
                .rooms
                .send_admin_request(&self.router.context(), room, kind, &payload)
                .await;
            response.map_err(OpsError::from)
        })
    }

    fn create<'a>(&'a self, room: &'a Jid, owner: &'a Jid, form: Form) -> RoomResponse<'a, ()> {
        Box::pin(async move {
            let created = self.rooms.create(&self.router.context(), room, owner, &form).await;
            created.map_err(OpsError::from)
        })
    }

    fn evict_messages<'a>(&'a self, room: &'a Jid, before: LogId) -> RoomResponse<'a, ()> {
        Box::pin(async move {
            let result = self.rooms.evict_messages(&self.router.context(), room, before).await;
            result.map_err(OpsError::from)
        })
    }

    fn set_subject<'a>(&'a self, room: &'a Jid, subject: &'a str) -> RoomResponse<'a, ()> {
        Box::pin(async move { Ok(self.rooms.set_subject(&self.router.context(), room, subject).await?) })
    }

    fn reload<'a>(&'a self, room: &'a Jid) -> RoomResponse<'a, ()> {
        Box::pin(async move { Ok(self.rooms.reload(&self.router.context(), room).await?) })
    }

    fn count_occupants(&self, rooms: Vec<String>) -> RoomFuture<'_, Occupancy> {
        Box::pin(async move { occupancy(self.rooms.count_occupants(&self.router.context(), rooms).await) })
    }

    fn busiest(&self, max: usize) -> RoomFuture<'_, Occupancy> {
        Box::pin(async move { occupancy(self.rooms.largest_rooms(&self.router.context(), max).await) })
    }
}

fn occupancy(counts: OccupantCounts) -> Occupancy {
    Occupancy {
        rooms: counts.rooms,
        is_complete: counts.is_complete,
    }
}
