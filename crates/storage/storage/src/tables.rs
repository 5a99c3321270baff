//! Catalog of all tables, used by backups and by the admin console's database page. A test ensures that every table
//! created by a migration is listed here.

/// A catalog entry.
pub(crate) struct Table {
    pub(crate) name: &'static str,
    /// Determines whether backups include the table.
    pub(crate) content: Content,
    /// Query that counts rows, stopping at [`crate::MAX_COUNTED_ROWS`] + 1 so that callers can detect a larger table.
    pub(crate) count: &'static str,
}

/// Classifies a table's contents for backup purposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// Included in every backup.
    Persistent,
    /// Uploaded files, which a backup may omit.
    Files,
    /// Runtime node state, delivery traces, short-lived logins and the backup catalog. Never backed up.
    Volatile,
    /// An index derived from other tables. Rebuilt rather than backed up.
    Index,
}

macro_rules! tables {
    ($($name:literal: $content:ident),* $(,)?) => {
        &[$(Table {
            name: $name,
            content: Content::$content,
            count: concat!("SELECT COUNT(*) FROM (SELECT 1 FROM ", $name, " LIMIT 100001)"),
        }),*]
    };
}

/// All tables in restore order: each is listed after the tables that it references.
pub(crate) const TABLES: &[Table] = tables![
    "hosts": Persistent,
    "accounts": Persistent,
    "account_counts": Volatile,
    "account_origins": Persistent,
    "registrations": Persistent,
    "deleted_accounts": Persistent,
    "young_uses": Volatile,
    "host_statistics": Persistent,
    "tokens": Persistent,
    "login_changes": Volatile,
    "change_journal": Volatile,
    "device_revocations": Volatile,
    "devices": Persistent,
    "sign_ons": Persistent,
    "sign_on_codes": Volatile,
    "user_sessions": Volatile,
    "source_comparisons": Volatile,
    "failed_logins": Persistent,
    "recovery_addresses": Persistent,
    "recovery_confirmations": Volatile,
    "weak_passwords": Persistent,
    "rosters": Persistent,
    "roster_items": Persistent,
    "blocked": Persistent,
    "correspondents": Persistent,
    "vcards": Persistent,
    "vcard_names": Persistent,
    "push_services": Persistent,
    "sleeping_sessions": Volatile,
    "sleeping_progress": Volatile,
    "sleeping_messages": Persistent,
    "pubsub_nodes": Persistent,
    "pubsub_items": Persistent,
    "pubsub_affiliations": Persistent,
    "pubsub_subscriptions": Persistent,
    "room_services": Persistent,
    "rooms": Persistent,
    "room_affiliations": Persistent,
    "room_hats": Persistent,
    "room_visits": Persistent,
    "past_room_visits": Persistent,
    "room_occupants": Volatile,
    "reports": Persistent,
    "host_stranger_policies": Persistent,
    "account_stranger_policies": Persistent,
    "held_messages": Persistent,
    "blocklist": Persistent,
    "shared_blocklists": Persistent,
    "shared_blocklist_entries": Persistent,
    "private_xml": Persistent,
    "roster_groups": Persistent,
    "roster_group_members": Persistent,
    "roster_group_viewers": Persistent,
    "room_groups": Persistent,
    "room_administrators": Persistent,
    "room_registrations": Persistent,
    "group_bookmarks": Persistent,
    "message_log": Persistent,
    "message_words": Index,
    "message_names": Index,
    "archived_strangers": Persistent,
    "compliance_archives": Persistent,
    "legal_holds": Persistent,
    "compliance_notices": Persistent,
    "imported_records": Persistent,
    "account_values": Persistent,
    "host_values": Persistent,
    "archive_rules": Persistent,
    "archive_host_limits": Persistent,
    "archive_account_limits": Persistent,
    "files": Files,
    "file_pieces": Files,
    "invitations": Persistent,
    "invitation_groups": Persistent,
    "properties": Persistent,
    "property_changes": Persistent,
    "secrets": Persistent,
    "counters": Persistent,
    "clock_corrections": Persistent,
    "cluster": Volatile,
    "cluster_node": Volatile,
    "cluster_outages": Volatile,
    "server_ids": Volatile,
    "database_epoch": Volatile,
    "log_writers": Volatile,
    "node_history": Volatile,
    "trace_blocks": Volatile,
    "trace_notes": Volatile,
    "administrators": Persistent,
    "console_sessions": Volatile,
    "console_pending_logins": Volatile,
    "dismissed_warnings": Persistent,
    "reported_warnings": Volatile,
    "self_tests": Volatile,
    "second_factors": Persistent,
    "recovery_codes": Persistent,
    "api_tokens": Persistent,
    "api_token_scopes": Persistent,
    "idempotency_keys": Persistent,
    "integrations": Persistent,
    "room_webhooks": Persistent,
    "new_events": Persistent,
    "event_blocks": Persistent,
    "audit_log": Persistent,
    "certificates": Persistent,
    "acme_accounts": Persistent,
    "acme_orders": Persistent,
    "acme_challenges": Volatile,
    "backups": Volatile,
    "backup_restores": Volatile,
];

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{MAX_COUNTED_ROWS, db::args, migrate};

    #[tokio::test]
    async fn every_table_is_listed() {
        // SQLite has several tables for the full-text index.
        const ALL: &str = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' \
                           AND name NOT LIKE 'message_words_%' ORDER BY name";
        let db = migrate::reference_database(migrate::newest_version()).await.unwrap();
        let rows = db.rows(ALL, args![]).await.unwrap();
        let names: Vec<String> = rows.iter().map(|row| row.text(0).unwrap()).collect();
        let mut listed: Vec<&str> = TABLES.iter().map(|table| table.name).collect();
        listed.sort_unstable();
        assert_eq!(names, listed);
    }

    #[tokio::test]
    async fn tables_are_listed_in_dependency_order() {
        const REFERENCES: &str = "SELECT \"table\" FROM pragma_foreign_key_list(?)";
        let db = migrate::reference_database(migrate::newest_version()).await.unwrap();
        for (position, table) in TABLES.iter().enumerate() {
            for row in db.rows(REFERENCES, args![table.name]).await.unwrap() {
                let target = row.text(0).unwrap();
                // A table may reference itself.
                let earlier = TABLES[..=position].iter().find(|earlier| earlier.name == target);
                let earlier =
                    earlier.unwrap_or_else(|| panic!("{} is listed before {target}, which it references", table.name));
                // A row cannot be restored unless the row it references is also in the backup.
                assert!(
                    earlier.content == Content::Persistent || table.content != Content::Persistent,
                    "{} is in every backup, but {target} is not",
                    table.name
                );
            }
        }
    }

    #[test]
    fn count_queries_stop_at_limit() {
        let end = format!(" LIMIT {})", MAX_COUNTED_ROWS + 1);
        assert!(TABLES.iter().all(|table| table.count.ends_with(&end)));
    }
}
