//! Catalog of all tables, used by backups and by the admin console's database page. A test ensures that every table
//! created by a migration is listed here.

/// A catalog entry.
pub(crate) struct Table {
    pub(crate) name: &'static str,
    /// Determines whether backups include the table.
    pub(crate) content: Content,
    /// Query that counts rows, stopping at [`crate::COUNTED_ROWS_MAX`] + 1 so that callers can detect a larger table.
    pub(crate) count: &'static str,
}

/// Classifies a table's contents for backup purposes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// Included in every backup.
    Lasting,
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
    "hosts": Lasting,
    "accounts": Lasting,
    "account_counts": Volatile,
    "account_origins": Lasting,
    "registrations": Lasting,
    "deleted_accounts": Lasting,
    "young_uses": Volatile,
    "host_statistics": Lasting,
    "tokens": Lasting,
    "login_changes": Volatile,
    "change_journal": Volatile,
    "device_revocations": Volatile,
    "devices": Lasting,
    "sign_ons": Lasting,
    "sign_on_codes": Volatile,
    "user_sessions": Volatile,
    "source_comparisons": Volatile,
    "failed_logins": Lasting,
    "recovery_addresses": Lasting,
    "recovery_confirmations": Volatile,
    "weak_passwords": Lasting,
    "rosters": Lasting,
    "roster_items": Lasting,
    "blocked": Lasting,
    "correspondents": Lasting,
    "vcards": Lasting,
    "vcard_names": Lasting,
    "push_services": Lasting,
    "sleeping_sessions": Volatile,
    "sleeping_progress": Volatile,
    "sleeping_messages": Lasting,
    "pubsub_nodes": Lasting,
    "pubsub_items": Lasting,
    "pubsub_affiliations": Lasting,
    "pubsub_subscriptions": Lasting,
    "room_services": Lasting,
    "rooms": Lasting,
    "room_affiliations": Lasting,
    "room_hats": Lasting,
    "room_visits": Lasting,
    "past_room_visits": Lasting,
    "room_occupants": Volatile,
    "reports": Lasting,
    "host_stranger_policies": Lasting,
    "account_stranger_policies": Lasting,
    "held_messages": Lasting,
    "blocklist": Lasting,
    "shared_blocklists": Lasting,
    "shared_blocklist_entries": Lasting,
    "private_xml": Lasting,
    "roster_groups": Lasting,
    "roster_group_members": Lasting,
    "roster_group_viewers": Lasting,
    "room_groups": Lasting,
    "room_administrators": Lasting,
    "room_registrations": Lasting,
    "group_bookmarks": Lasting,
    "message_log": Lasting,
    "message_words": Index,
    "message_names": Index,
    "archived_strangers": Lasting,
    "compliance_archives": Lasting,
    "legal_holds": Lasting,
    "compliance_notices": Lasting,
    "imported_records": Lasting,
    "account_values": Lasting,
    "host_values": Lasting,
    "archive_rules": Lasting,
    "archive_host_limits": Lasting,
    "archive_account_limits": Lasting,
    "files": Files,
    "file_pieces": Files,
    "invitations": Lasting,
    "invitation_groups": Lasting,
    "properties": Lasting,
    "property_changes": Lasting,
    "secrets": Lasting,
    "counters": Lasting,
    "clock_corrections": Lasting,
    "cluster": Volatile,
    "cluster_node": Volatile,
    "cluster_outages": Volatile,
    "server_ids": Volatile,
    "database_epoch": Volatile,
    "node_history": Volatile,
    "trace_blocks": Volatile,
    "trace_notes": Volatile,
    "administrators": Lasting,
    "console_sessions": Volatile,
    "console_pending_logins": Volatile,
    "dismissed_warnings": Lasting,
    "reported_warnings": Volatile,
    "self_tests": Volatile,
    "second_factors": Lasting,
    "recovery_codes": Lasting,
    "api_tokens": Lasting,
    "api_token_scopes": Lasting,
    "idempotency_keys": Lasting,
    "integrations": Lasting,
    "room_webhooks": Lasting,
    "new_events": Lasting,
    "event_blocks": Lasting,
    "audit_log": Lasting,
    "certificates": Lasting,
    "acme_accounts": Lasting,
    "acme_orders": Lasting,
    "acme_challenges": Volatile,
    "backups": Volatile,
    "backup_restores": Volatile,
];

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{COUNTED_ROWS_MAX, db::args, migrate};

    #[tokio::test]
    async fn every_table_is_listed() {
        // SQLite has several tables for the full-text index.
        const ALL: &str = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' \
                           AND name NOT LIKE 'message_words_%' ORDER BY name";
        let db = migrate::empty(migrate::newest_version()).await.unwrap();
        let rows = db.rows(ALL, args![]).await.unwrap();
        let names: Vec<String> = rows.iter().map(|row| row.text(0).unwrap()).collect();
        let mut listed: Vec<&str> = TABLES.iter().map(|table| table.name).collect();
        listed.sort_unstable();
        assert_eq!(names, listed);
    }

    #[tokio::test]
    async fn a_table_stands_after_those_that_it_refers_to() {
        const REFERENCES: &str = "SELECT \"table\" FROM pragma_foreign_key_list(?)";
        let db = migrate::empty(migrate::newest_version()).await.unwrap();
        for (position, table) in TABLES.iter().enumerate() {
            for row in db.rows(REFERENCES, args![table.name]).await.unwrap() {
                let target = row.text(0).unwrap();
                // A table may reference itself.
                let earlier = TABLES[..=position].iter().find(|earlier| earlier.name == target);
                let earlier = earlier.unwrap_or_else(|| panic!("{} is listed before {target}, which it references", table.name));
                // A row cannot be restored unless the row it references is also in the backup.
                assert!(
                    earlier.content == Content::Lasting || table.content != Content::Lasting,
                    "{} is in every backup, but {target} is not",
                    table.name
                );
            }
        }
    }

    #[test]
    fn rows_are_counted_up_to_the_limit() {
        let end = format!(" LIMIT {})", COUNTED_ROWS_MAX + 1);
        assert!(TABLES.iter().all(|table| table.count.ends_with(&end)));
    }
}
