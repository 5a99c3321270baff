//! Per-origin usage queries, which back the quotas on what strangers can subscribe to and publish in a PubSub node.
//!
//! An origin is the party that the usage is charged to. It is either a single bare JID or a whole domain. For example,
//! the origin `example.com` covers `example.com`, `a@example.com` and `b@chat.example.com`.

use super::members::read_count;
use super::{PubsubNode, PubsubTransaction};
use crate::StorageError;
use crate::db::{Sql, args};

/// Builds a statement with a condition that matches a bare JID column against an origin. The condition's parameters are
/// the origin and its two [`like_patterns`].
macro_rules! with_origin_filter {
    ($start:literal, $column:literal, $end:literal) => {
        concat!(
            $start,
            " AND (",
            $column,
            " = ? OR ",
            $column,
            " LIKE ? ESCAPE '!' OR ",
            $column,
            " LIKE ? ESCAPE '!')",
            $end
        )
    };
}

impl PubsubTransaction {
    /// Counts an origin's subscriptions to a node, including pending ones.
    #[crate::boxed]
    pub async fn count_subscriptions_from(&mut self, node: &PubsubNode, origin: &str) -> Result<u64, StorageError> {
        const COUNT: &str = with_origin_filter!(
            "SELECT COUNT(*) FROM pubsub_subscriptions WHERE node_id = ?",
            "subscriber",
            ""
        );
        let [users, subdomains] = like_patterns(origin);
        let values = args![node.id, origin, users.as_str(), subdomains.as_str()];
        read_count(self.tx.row(COUNT, values).await?.as_ref())
    }

    /// Returns the total size of the items that an origin has published to `creator`'s nodes.
    #[crate::boxed]
    pub async fn bytes_from(&mut self, creator: &str, origin: &str) -> Result<u64, StorageError> {
        const BYTES: Sql = Sql::with_mysql(
            with_origin_filter!(
                "SELECT CAST(COALESCE(SUM(i.size), 0) AS bigint) FROM pubsub_nodes n \
                 JOIN pubsub_items i ON i.node_id = n.id WHERE n.creator = ? AND n.owner = ?",
                "i.publisher",
                ""
            ),
            with_origin_filter!(
                "SELECT CAST(COALESCE(SUM(i.size), 0) AS SIGNED) FROM pubsub_nodes n \
                 JOIN pubsub_items i ON i.node_id = n.id WHERE n.creator = ? AND n.owner = ?",
                "i.publisher",
                ""
            ),
        );
        let [users, subdomains] = like_patterns(origin);
        let values = args![
            creator,
            self.owner.jid.as_str(),
            origin,
            users.as_str(),
            subdomains.as_str()
        ];
        read_count(self.tx.row(BYTES, values).await?.as_ref())
    }

    /// Returns the IDs of the items that an origin has published to a node, oldest first.
    #[crate::boxed]
    pub async fn items_from(
        &mut self,
        node: &PubsubNode,
        origin: &str,
        limit: u32,
    ) -> Result<Vec<String>, StorageError> {
        const IDS: &str = with_origin_filter!(
            "SELECT item_id FROM pubsub_items WHERE node_id = ?",
            "publisher",
            " ORDER BY ordinal LIMIT ?"
        );
        let [users, subdomains] = like_patterns(origin);
        let values = args![node.id, origin, users.as_str(), subdomains.as_str(), i64::from(limit)];
        let rows = self.tx.rows(IDS, values).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }
}

/// Returns `LIKE` patterns for a domain's users and for its subdomains (including their users). Both are empty for a
/// bare JID.
fn like_patterns(origin: &str) -> [String; 2] {
    if origin.contains('@') {
        return Default::default();
    }
    let domain = origin.replace('!', "!!").replace('%', "!%").replace('_', "!_");
    [format!("%@{domain}"), format!("%.{domain}")]
}
