//! The fixed set of accounts, devices and rooms, shared by the workload and the checker.

use std::fmt;

/// The virtual host that the deployment must serve, with rooms at `conference.localhost`.
pub const DOMAIN: &str = "localhost";
/// The password of every account.
pub const PASSWORD: &str = "correct horse battery staple";

/// An account, normally with two devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum User {
    /// Owns the rooms, and issues blocks and bans.
    Alice,
    /// Is never restricted.
    Bob,
    /// Gets blocked by Alice and banned from the lobby.
    Carol,
    /// Gets locked.
    Dave,
    /// Gets deleted and recreated, and therefore has no contacts or rooms.
    Erin,
    /// Is created while the standby lags, and is therefore lost in the failover. Receives messages but never logs in.
    Frank,
    /// Is created after such a failover, and must inherit nothing from Frank.
    Grace,
    /// Has only a phone, whose app ignores the archive and so depends on offline delivery (XEP-0160).
    Heidi,
}

impl User {
    /// The users who chat throughout a run.
    pub(crate) const REGULARS: [Self; 6] = [Self::Alice, Self::Bob, Self::Carol, Self::Dave, Self::Erin, Self::Heidi];
    /// These users have mutual presence subscriptions.
    pub(crate) const CONTACTS: [Self; 4] = [Self::Alice, Self::Bob, Self::Carol, Self::Dave];

    /// Returns the account's bare JID.
    #[must_use]
    pub fn jid(self) -> String {
        format!("{}@{DOMAIN}", self.name())
    }

    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn from_jid(bare: &str) -> Option<Self> {
        Self::REGULARS.into_iter().find(|user| user.jid() == bare)
    }

    pub(crate) fn devices(self) -> Vec<Device> {
        let device = |resource| Device { user: self, resource };
        match self {
            Self::Heidi => vec![device(Resource::Phone)],
            _ => vec![device(Resource::Desktop), device(Resource::Phone)],
        }
    }

    pub(crate) fn catches_up(self) -> bool {
        self != Self::Heidi
    }

    pub(crate) fn rooms(self) -> impl Iterator<Item = Room> {
        Room::PERMANENT
            .into_iter()
            .filter(move |room| room.members().contains(&self))
    }
}

/// A persistent, archived, members-only room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Room {
    /// Alice, Bob, Carol and Dave are members.
    Lobby,
    /// Only Alice and Bob are members.
    Board,
    /// Alice's room, which is created and lost together with Frank's account.
    Annex,
    /// Grace's room, which must inherit nothing from the annex.
    Vault,
}

impl Room {
    /// The rooms that exist throughout a run.
    pub(crate) const PERMANENT: [Self; 2] = [Self::Lobby, Self::Board];

    /// Returns the room's bare JID.
    #[must_use]
    pub fn jid(self) -> String {
        format!("{self:?}@conference.{DOMAIN}").to_lowercase()
    }

    pub(crate) fn from_jid(bare: &str) -> Option<Self> {
        [Self::Lobby, Self::Board, Self::Annex, Self::Vault]
            .into_iter()
            .find(|room| room.jid() == bare)
    }

    pub(crate) fn members(self) -> &'static [User] {
        match self {
            Self::Lobby => &User::CONTACTS,
            Self::Board => &[User::Alice, User::Bob],
            Self::Annex => &[User::Alice],
            Self::Vault => &[User::Grace],
        }
    }
}

/// One installation of a chat app. Its `Debug` form doubles as its resourcepart and room nickname.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Device {
    pub(crate) user: User,
    pub(crate) resource: Resource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Resource {
    /// Stays connected for as long as the server allows.
    Desktop,
    /// Registers for push, and regularly drops its connection or logs out.
    Phone,
}

impl fmt::Debug for Device {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}{:?}", self.user, self.resource)
    }
}

/// A message recipient with its own archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Entity {
    User(User),
    Room(Room),
}

impl Entity {
    /// The recipients that a failover is meant to lose. Only privacy (G5) is checked for their messages.
    pub(crate) const DOOMED: [Self; 2] = [Self::User(User::Frank), Self::Room(Room::Annex)];

    pub(crate) fn jid(self) -> String {
        match self {
            Self::User(user) => user.jid(),
            Self::Room(room) => room.jid(),
        }
    }

    /// Returns the users who may read this entity's messages.
    pub(crate) fn readers(self) -> Vec<User> {
        match self {
            Self::User(user) => vec![user],
            Self::Room(room) => room.members().to_vec(),
        }
    }
}

/// A withdrawal of access, which the workload lifts again at the end of the round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Revocation {
    Lock(User),
    /// Lifted by creating a new account with the same name.
    Deletion(User),
    Block {
        user: User,
        by: User,
    },
    Ban {
        user: User,
        room: Room,
    },
}

impl Revocation {
    pub(crate) const ALL: [Self; 4] = [
        Self::Lock(User::Dave),
        Self::Deletion(User::Erin),
        Self::Block {
            user: User::Carol,
            by: User::Alice,
        },
        Self::Ban {
            user: User::Carol,
            room: Room::Lobby,
        },
    ];

    pub(crate) fn forbids_login(self, user: User) -> bool {
        self == Self::Lock(user) || self == Self::Deletion(user)
    }

    pub(crate) fn forbids_sending(self, sender: User, to: Entity) -> bool {
        match self {
            Self::Lock(user) | Self::Deletion(user) => sender == user,
            // XEP-0191 §3.3: a block applies in both directions.
            Self::Block { user, by } => [(user, Entity::User(by)), (by, Entity::User(user))].contains(&(sender, to)),
            Self::Ban { user, room } => sender == user && to == Entity::Room(room),
        }
    }

    pub(crate) fn forbids_reading(self, reader: User, archive: Entity) -> bool {
        match self {
            Self::Lock(user) | Self::Deletion(user) => reader == user,
            Self::Block { .. } => false,
            Self::Ban { user, room } => reader == user && archive == Entity::Room(room),
        }
    }
}
