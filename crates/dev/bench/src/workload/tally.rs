//! Counts delivered stanzas by what they tell the client, which is independent of how a server words them.

/// What a delivered stanza means to its recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    IqResult,
    /// A contact's device, or one of the account's own, came online.
    ContactOnline,
    ContactOffline,
    /// A PEP item that this session had not received yet.
    PepItem,
    OccupantJoined,
    OccupantLeft,
    RoomSubject,
    RoomMessage,
    ChatState,
    /// A one-to-one message with a body. Like the other one-to-one kinds, it may be wrapped in a carbon (XEP-0280):
    /// RFC 6121 §8.5.2.1.1 lets the server choose which devices get the original.
    Body,
    Receipt,
    Marker,
    /// A message from an archive (XEP-0313).
    ArchiveResult,
    Error,
    /// Presence that does not change who the client sees as online or in a room.
    RepeatedPresence,
    RepeatedPepItem,
    /// An IQ request, such as a capabilities query or a ping.
    Request,
    Other,
}

impl Kind {
    pub(crate) const ALL: [Self; 18] = [
        Self::IqResult,
        Self::ContactOnline,
        Self::ContactOffline,
        Self::PepItem,
        Self::OccupantJoined,
        Self::OccupantLeft,
        Self::RoomSubject,
        Self::RoomMessage,
        Self::ChatState,
        Self::Body,
        Self::Receipt,
        Self::Marker,
        Self::ArchiveResult,
        Self::Error,
        Self::RepeatedPresence,
        Self::RepeatedPepItem,
        Self::Request,
        Self::Other,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IqResult => "IQ result",
            Self::ContactOnline => "contact online",
            Self::ContactOffline => "contact offline",
            Self::PepItem => "PEP item",
            Self::OccupantJoined => "occupant joined",
            Self::OccupantLeft => "occupant left",
            Self::RoomSubject => "room subject",
            Self::RoomMessage => "room message",
            Self::ChatState => "chat state",
            Self::Body => "message body",
            Self::Receipt => "receipt",
            Self::Marker => "displayed marker",
            Self::ArchiveResult => "archive result",
            Self::Error => "error",
            Self::RepeatedPresence => "repeated presence",
            Self::RepeatedPepItem => "repeated PEP item",
            Self::Request => "IQ request",
            Self::Other => "other",
        }
    }

    /// Returns whether all servers must deliver the same number. The rest is the server's choice, or depends on timing.
    pub(crate) fn is_compared(self) -> bool {
        !matches!(self, Self::RepeatedPresence | Self::RepeatedPepItem | Self::Request)
    }
}

/// The number of stanzas delivered, by kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally([u64; Kind::ALL.len()]);

impl Tally {
    pub(crate) fn add(&mut self, kind: Kind) {
        self.0[kind as usize] += 1;
    }

    pub(crate) fn get(&self, kind: Kind) -> u64 {
        self.0[kind as usize]
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the total of the kinds that show progress. Pings, for example, also arrive while a run is stuck.
    pub(super) fn progress(&self) -> u64 {
        let kinds = Kind::ALL.into_iter();
        let useful = kinds.filter(|kind| kind.is_compared() && *kind != Kind::Error);
        useful.map(|kind| self.get(kind)).sum()
    }
}
