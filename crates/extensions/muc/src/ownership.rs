//! Assigns each room to a single *owner node*, which runs the room. Clusters use [`cluster::Claims`], and tests supply
//! their own implementation.

use cluster::{ClaimOutcome, Claims, ClusteredCache, tables};
use router::async_trait;

/// Maps room JIDs to the nodes that own them.
#[async_trait]
pub trait Ownership: Send + Sync + 'static {
    /// Returns the room's owner node, if any, which may be this node.
    fn owner(&self, room: &str) -> Option<u64>;

    /// Claims a room for this node, unless it already has an owner.
    async fn claim(&self, room: &str) -> RoomClaimOutcome;
}

/// Result of [`Ownership::claim`].
pub enum RoomClaimOutcome {
    /// This node now owns the room.
    Acquired(Box<dyn RoomClaim>),
    /// The given node already owns the room.
    OwnedBy(u64),
    /// Ownership could not be determined. The caller should retry later.
    Undecided,
}

/// The exclusive right to run a room, released on drop.
#[async_trait]
pub trait RoomClaim: Send + Sync + 'static {
    /// Returns whether this node may currently act for the room. The result can change at any time.
    fn is_valid(&self) -> bool;

    /// Returns the fencing token, which is higher than that of any earlier claim on the room.
    fn token(&self) -> u64;

    /// Waits until the claim becomes invalid, for example because this node was fenced off from the cluster. After a
    /// brief interruption, the claim becomes valid again once the node is active.
    async fn lost(&self);

    /// Releases the room and waits until other nodes can claim it.
    async fn release(self: Box<Self>);
}

/// Ownership that all nodes of a cluster agree on.
pub struct ClusterOwnership(Claims<String>);

impl ClusterOwnership {
    /// Opens [`tables::ROOMS`].
    ///
    /// # Panics
    /// Panics if the table is already open, or if called outside a Tokio runtime.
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

    async fn claim(&self, room: &str) -> RoomClaimOutcome {
        match self.0.claim(&room.to_owned()).await {
            Ok(ClaimOutcome::Acquired(claim)) => RoomClaimOutcome::Acquired(Box::new(claim)),
            Ok(ClaimOutcome::OwnedBy(node)) => RoomClaimOutcome::OwnedBy(node.0),
            // The room's previous task has not released its claim yet.
            Ok(ClaimOutcome::AlreadyHeld) => RoomClaimOutcome::Undecided,
            Err(error) => {
                tracing::warn!(target: "muc", room, ?error, "failed to claim room; retrying");
                RoomClaimOutcome::Undecided
            }
        }
    }
}

#[async_trait]
impl RoomClaim for cluster::Claim {
    fn is_valid(&self) -> bool {
        Self::is_valid(self)
    }

    fn token(&self) -> u64 {
        Self::token(self)
    }

    async fn lost(&self) {
        Self::lost(self).await;
    }

    async fn release(self: Box<Self>) {
        if let Err(error) = Self::release(*self).await {
            // The release is retried in the background, and a stopping node's claims end when it leaves.
            tracing::debug!(target: "muc", ?error, "failed to release room immediately");
        }
    }
}
