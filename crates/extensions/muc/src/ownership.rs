//! Decides which node runs a room. In a cluster that is [`cluster::Claims`]; tests have their own.

use cluster::{Claims, ClusteredCache, Placed, tables};
use router::async_trait;

/// Decides which node runs a room, by the address of the room.
#[async_trait]
pub trait Ownership: Send + Sync + 'static {
    /// The node that runs the room, if any. It may be this one.
    fn owner(&self, room: &str) -> Option<u64>;

    /// Claims a room for this node, unless a node has it.
    async fn claim(&self, room: &str) -> Claimed;
}

/// Result of [`Ownership::claim`].
pub enum Claimed {
    /// This node runs the room from now on.
    Here(Box<dyn RoomClaim>),
    /// Another node runs it.
    There(u64),
    /// It is not known. Try again later.
    Undecided,
}

/// Right to run a room. It ends when this is dropped.
#[async_trait]
pub trait RoomClaim: Send + Sync + 'static {
    /// Whether this node may act for the room now. This can change at any time.
    fn is_valid(&self) -> bool;

    /// Waits until the claim is not valid. If the node was only fenced for a short time, the claim is valid again when
    /// the node is active again.
    async fn lost(&self);

    /// Gives the room up, and waits until other nodes can claim it.
    async fn release(self: Box<Self>);
}

/// Ownership that all nodes of a cluster agree on.
pub struct ClusterOwnership(Claims<String>);

impl ClusterOwnership {
    /// Opens [`tables::ROOMS`].
    ///
    /// # Panics
    /// If it is already open, or outside of a tokio runtime.
    #[must_use]
    pub fn new(cache: &ClusteredCache) -> Self {
        Self(cache.claims(tables::ROOMS))
    }
}

#[async_trait]
impl Ownership for ClusterOwnership {
    fn owner(&self, room: &str) -> Option<u64> {
        self.0.owner(&room.to_owned()).map(|node| node.0)
    }

    async fn claim(&self, room: &str) -> Claimed {
        match self.0.claim(&room.to_owned()).await {
            Ok(Placed::Here(claim)) => Claimed::Here(Box::new(claim)),
            Ok(Placed::There(node)) => Claimed::There(node.0),
            // The former task of the room has not released it yet.
            Ok(Placed::AlreadyHere) => Claimed::Undecided,
            Err(error) => {
                tracing::warn!(target: "muc", room, ?error, "could not claim a room; retrying");
                Claimed::Undecided
            }
        }
    }
}

#[async_trait]
impl RoomClaim for cluster::Claim {
    fn is_valid(&self) -> bool {
        Self::is_valid(self)
    }

    async fn lost(&self) {
        Self::lost(self).await;
    }

    async fn release(self: Box<Self>) {
        if let Err(error) = Self::release(*self).await {
            tracing::warn!(target: "muc", ?error, "could not release a room at once");
        }
    }
}
