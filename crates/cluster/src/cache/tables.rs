//! The tables of the clustered cache. IDs appear on the wire and are never reused; names appear in the console, the REST
//! API and metrics.

use i18n::StaticText;

use crate::state::CacheId;

macro_rules! tables {
    ($($(#[$doc:meta])* $constant:ident = ($id:literal, $name:literal, $kind:ident);)+) => {
        $($(#[$doc])* pub const $constant: Table = Table::new($id, $name, TableKind::$kind);)+

        #[cfg(test)]
        const ALL: &[Table] = &[$($constant),+];
    };
}

tables! {
    /// The node, priority and flags of each session, by full JID.
    SESSIONS = (1, "sessions", Directory);
    /// Failed logins by client network, so that a lockout applies on every node.
    FAILED_LOGINS = (2, "failed logins by address", Shared);
    /// The node that runs each room.
    ROOMS = (10, "rooms", Claims);
    /// The node that each external component is connected to.
    COMPONENTS = (11, "components", Claims);
    /// The node that serializes changes to each PubSub service.
    PUBSUB = (12, "pubsub", Claims);
    /// The node that numbers events and sends webhooks.
    EVENTS = (13, "events", Claims);
}

/// Identifies a table in the clustered cache.
#[derive(Debug, Clone, Copy)]
pub struct Table {
    pub(super) id: CacheId,
    /// Name shown to administrators.
    pub name: &'static str,
    pub(super) kind: TableKind,
}

/// Ownership model of a table's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableKind {
    /// Each entry belongs to the node that wrote it, and is removed when that node dies.
    Directory,
    /// Each entry gives one node the exclusive right to act on its key.
    Claims,
    /// Entries have no owner and survive the loss of any node. The oldest are evicted when the table is full.
    Shared,
}

impl Table {
    /// Defines a table.
    ///
    /// # Panics
    /// Panics if `id` is 128 or greater, because claims are stored under their table's ID with the high bit set.
    #[must_use]
    pub const fn new(id: u8, name: &'static str, kind: TableKind) -> Self {
        assert!(id < super::Definition::LOCK_TABLE_BIT, "table ID must be less than 128");
        Self {
            id: CacheId(id),
            name,
            kind,
        }
    }
}

impl TableKind {
    /// Returns the label shown to administrators.
    #[must_use]
    pub const fn label(self) -> StaticText {
        match self {
            Self::Directory => StaticText("session directory"),
            Self::Claims => StaticText("ownership claims"),
            Self::Shared => StaticText("shared entries"),
        }
    }
}

#[cfg(test)]
mod tests {
    use i18n::Text;

    use super::*;

    #[test]
    fn readme_lists_every_table_with_its_id_and_kind() {
        for table in ALL {
            let kind = Text::from(table.kind.label());
            let row = format!("| {} | `{}` | {kind} |", table.id.0, table.name);
            assert!(include_str!("../../README.md").contains(&row), "{row}");
        }
    }
}
