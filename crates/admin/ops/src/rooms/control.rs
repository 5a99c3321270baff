//! The interface through which operations reach live rooms.

use std::{future::ready, pin::Pin};

use i18n::{Text, text};
use protocol::{Element, IqType, Jid, xep::data_forms::Form};
use router::RequestError;
use storage::LogId;

use crate::{OpsError, sessions::error_text};

/// Access to the running MUC service. Methods work regardless of which node runs the room.
pub trait RoomControl: Send + Sync {
    /// Returns the domain of a host's main MUC service, or `None` if it has none.
    fn domain(&self, host: &str) -> Option<String>;

    /// Sends an IQ (XEP-0045) to a room with owner privileges, and returns the response payload.
    fn request<'a>(&'a self, room: &'a Jid, kind: IqType, payload: Element) -> RoomResponse<'a, Option<Element>>;

    /// Creates a room with an initial owner and configuration. The room is unlocked immediately and exists without
    /// occupants.
    fn create<'a>(&'a self, room: &'a Jid, owner: &'a Jid, form: Form) -> RoomResponse<'a, ()>;

    /// Evicts messages older than `before` from a room's in-memory history, after they were deleted from the database.
    fn evict_messages<'a>(&'a self, room: &'a Jid, before: LogId) -> RoomResponse<'a, ()>;

    /// Changes the subject of a room.
    fn set_subject<'a>(&'a self, _room: &'a Jid, _subject: &'a str) -> RoomResponse<'a, ()> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    /// Reloads a room from the database after an import. Does nothing if the server is not running.
    fn reload<'a>(&'a self, _room: &'a Jid) -> RoomResponse<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    /// Counts the occupants of these rooms.
    fn count_occupants(&self, rooms: Vec<String>) -> RoomFuture<'_, Occupancy>;

    /// Returns up to `max` rooms with the most occupants.
    fn busiest(&self, max: usize) -> RoomFuture<'_, Occupancy>;
}

/// A boxed future returned by `RoomControl`.
pub type RoomFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A room's pending response. Resolves to [`OpsError::NotRunning`] if the server is not running.
pub type RoomResponse<'a, T> = RoomFuture<'a, Result<T, OpsError>>;

/// Occupant counts for a set of rooms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Occupancy {
    /// `(room JID, occupants)` for each non-empty room, busiest first.
    pub rooms: Vec<(String, u32)>,
    /// Whether all nodes responded.
    pub is_complete: bool,
}

/// Stub implementation for processes that are not running the server.
///
/// Holds the MUC subdomain, which is empty if there is no MUC service.
#[derive(Debug, Clone, Default)]
pub struct NoRooms(pub String);

impl RoomControl for NoRooms {
    fn domain(&self, host: &str) -> Option<String> {
        (!self.0.is_empty()).then(|| format!("{}.{host}", self.0))
    }

    fn request<'a>(&'a self, _room: &'a Jid, _kind: IqType, _payload: Element) -> RoomResponse<'a, Option<Element>> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    fn create<'a>(&'a self, _room: &'a Jid, _owner: &'a Jid, _form: Form) -> RoomResponse<'a, ()> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    fn evict_messages<'a>(&'a self, _room: &'a Jid, _before: LogId) -> RoomResponse<'a, ()> {
        Box::pin(ready(Err(OpsError::NotRunning)))
    }

    fn count_occupants(&self, _rooms: Vec<String>) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::empty()))
    }

    fn busiest(&self, _max: usize) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::empty()))
    }
}

impl Occupancy {
    fn empty() -> Self {
        Self {
            rooms: Vec::new(),
            is_complete: true,
        }
    }
}

impl From<RequestError> for OpsError {
    fn from(error: RequestError) -> Self {
        Self::Rejected(match error {
            RequestError::Rejected(error) => Text::untranslated(error_text(&error)),
            RequestError::Timeout | RequestError::TooMany => text!("the room is not responding: try again later"),
        })
    }
}
