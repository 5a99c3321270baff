//! Quotas for imported rosters and block lists.

use ops::OpsError;
use storage::ListQuota;

use super::Importer;

/// Upper limits for an imported account. No server lets an account collect more items. Without its property, the size has
/// an upper limit, too.
const CONTACTS_MAX: usize = 100_000;
const BLOCKED_MAX: usize = 100_000;
const BYTES_MAX: usize = super::PORTABLE_MAX_BYTES;

/// Quotas of one account.
#[derive(Clone, Copy)]
pub(super) struct ImportQuotas {
    pub(super) contacts: ListQuota,
    pub(super) blocked: ListQuota,
    /// The property `roster.max_items`.
    pub(super) usual_contacts: usize,
}

impl Importer<'_> {
    pub(super) async fn import_quotas(&self) -> Result<ImportQuotas, OpsError> {
        let values = self.cx.properties.effective_values().await?;
        let number = |name: &str| usize::try_from(values.get(name)?.value.as_int()?).ok();
        let quota = |items: usize, name: &str| ListQuota {
            items,
            bytes: number(name).unwrap_or(BYTES_MAX),
        };
        Ok(ImportQuotas {
            usual_contacts: number("roster.max_items").unwrap_or(CONTACTS_MAX),
            contacts: quota(CONTACTS_MAX, "roster.max_bytes"),
            blocked: quota(BLOCKED_MAX, "blocking.max_bytes"),
        })
    }
}
