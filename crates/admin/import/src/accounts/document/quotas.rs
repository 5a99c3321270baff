//! Quotas for imported rosters and blocklists.

use ops::OpsError;
use storage::ListQuota;

use super::Importer;

/// Maximum number of roster items in an imported account. This is far more than any server allows in practice.
const MAX_CONTACTS: usize = 100_000;
/// Maximum number of blocklist entries in an imported account.
const MAX_BLOCKED_JIDS: usize = 100_000;
/// Size limit that applies when the corresponding property is unavailable.
const MAX_BYTES: usize = super::DOCUMENT_MAX_BYTES;

/// Per-account quotas that apply during an import.
#[derive(Clone, Copy)]
pub(super) struct ImportQuotas {
    pub(super) contacts: ListQuota,
    pub(super) blocked: ListQuota,
    /// Value of `roster.max_items`, which an imported roster may exceed.
    pub(super) roster_max_items: usize,
}

impl Importer<'_> {
    pub(super) async fn import_quotas(&self) -> Result<ImportQuotas, OpsError> {
        let values = self.cx.properties.effective_values().await?;
        let number = |name: &str| usize::try_from(values.get(name)?.value.as_int()?).ok();
        let quota = |items: usize, name: &str| ListQuota {
            items,
            bytes: number(name).unwrap_or(MAX_BYTES),
        };
        Ok(ImportQuotas {
            roster_max_items: number("roster.max_items").unwrap_or(MAX_CONTACTS),
            contacts: quota(MAX_CONTACTS, "roster.max_bytes"),
            blocked: quota(MAX_BLOCKED_JIDS, "blocking.max_bytes"),
        })
    }
}
