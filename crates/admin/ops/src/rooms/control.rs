//! Interface to the chat rooms of the running servers.

use std::{future::ready, pin::Pin};

use i18n::{Text, text};
use protocol::{Element, IqType, Jid, xep::data_forms::Form};
use router::RequestError;
use storage::LogId;

use crate::{OpsError, sessions::error_text};

/// Functions of the room service that operations use. They work for rooms on every node.
pub trait RoomControl: Send + Sync {
    /// Domain of the rooms of a host; none: there are no rooms.
    fn domain(&self, host: &str) -> Option<String>;

    /// Sends a room the payload of an IQ (XEP-0045) with the rights of an owner. Returns the payload of the answer.
    fn request<'a>(&'a self, room: &'a Jid, kind: IqType, payload: Element) -> RoomAnswer<'a, Option<Element>>;

    /// Creates a room with its first owner and this configuration. It is open at once, and stays without people.
    fn create<'a>(&'a self, room: &'a Jid, owner: &'a Jid, form: Form) -> RoomAnswer<'a, ()>;

    /// Removes the messages before this one from the memory of a room, after they were deleted from the database.
    fn forget_messages<'a>(&'a self, room: &'a Jid, before: LogId) -> RoomAnswer<'a, ()>;

    /// Changes the subject of a room.
    fn set_subject<'a>(&'a self, _room: &'a Jid, _subject: &'a str) -> RoomAnswer<'a, ()> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    /// Has a room read itself from the database again, after an import. Without a server, no memory has it.
    fn reload<'a>(&'a self, _room: &'a Jid) -> RoomAnswer<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    /// Counts the people in these rooms.
    fn count_occupants(&self, rooms: Vec<String>) -> RoomFuture<'_, Occupancy>;

    /// Finds the rooms with the most people.
    fn fullest(&self, max: usize) -> RoomFuture<'_, Occupancy>;
}

/// Future of the room service.
pub type RoomFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Future with the answer of a room. It fails with [`OpsError::NoServer`] if no server runs.
pub type RoomAnswer<'a, T> = RoomFuture<'a, Result<T, OpsError>>;

/// Number of people in rooms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Occupancy {
    /// Addresses of rooms with people in them, and their number. The fullest room comes first.
    pub rooms: Vec<(String, u32)>,
    /// Whether all nodes have answered.
    pub is_complete: bool,
}

/// Implementation for processes without a running server. It has the first part of the rooms' domain; empty: there are
/// no rooms.
#[derive(Debug, Clone, Default)]
pub struct NoRooms(pub String);

impl RoomControl for NoRooms {
    fn domain(&self, host: &str) -> Option<String> {
        (!self.0.is_empty()).then(|| format!("{}.{host}", self.0))
    }

    fn request<'a>(&'a self, _room: &'a Jid, _kind: IqType, _payload: Element) -> RoomAnswer<'a, Option<Element>> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn create<'a>(&'a self, _room: &'a Jid, _owner: &'a Jid, _form: Form) -> RoomAnswer<'a, ()> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn forget_messages<'a>(&'a self, _room: &'a Jid, _before: LogId) -> RoomAnswer<'a, ()> {
        Box::pin(ready(Err(OpsError::NoServer)))
    }

    fn count_occupants(&self, _rooms: Vec<String>) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::nobody()))
    }

    fn fullest(&self, _max: usize) -> RoomFuture<'_, Occupancy> {
        Box::pin(ready(Occupancy::nobody()))
    }
}

impl Occupancy {
    fn nobody() -> Self {
        Self {
            rooms: Vec::new(),
            is_complete: true,
        }
    }
}

impl From<RequestError> for OpsError {
    fn from(error: RequestError) -> Self {
        Self::Refused(match error {
            RequestError::Refused(error) => Text::untranslated(error_text(&error)),
            RequestError::Timeout | RequestError::TooMany => text!("the room is not responding: try again later"),
        })
    }
}
