//! Import and export of accounts with all their data (XEP-0227). The `xep0227` module handles the document format.
//!
//! If the document has neither a password nor SCRAM keys for a user, the account is created without a password. If the
//! host has authentication backends that check passwords, such as LDAP, that user must exist in one of them.
//!
//! An account is rejected only if:
//!
//! - its SCRAM keys are unusable,
//! - it needs an authentication backend, and the user cannot be found in any, or
//! - its username, roster or blocklist cannot be stored.
//!
//! Any other invalid or unsupported data is skipped and reported.

mod incomplete;
mod quotas;
mod store;

use futures_util::{StreamExt, TryStreamExt};
use ops::prelude::*;

use super::{ImportResult, Importer, OmittedData};
use crate::xep0227::{DOCUMENT_MAX_BYTES, Omissions, too_large};

/// Export all of an account's data as an XEP-0227 document.
///
/// Available only from the local command line, because the document contains the account's SCRAM keys. If the response
/// ends prematurely, the document is incomplete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ExportAccount {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ExportAccount {
    const NAME: &str = "account.export.portable";
    const ROUTE: Route = Route::get("/export/{jid}").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::FullControl];
    type Output = Download;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let target = cx.account(&self.jid).await?;
        let parts = crate::xep0227::export(
            &cx.storage,
            target.account.id,
            &target.jid,
            crate::xep0227::PasswordKeys::Included,
        )
        .await?;
        Ok(parts.ok_or(OpsError::AccountNotFound(target.jid))?.err_into().boxed())
    }
}

/// Add messages to an account's archive. The messages keep their timestamps and are not delivered.
///
/// Available only from the local command line, which uploads large archives in chunks.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportArchive {
    /// Bare JID of the account.
    pub jid: String,
    /// An XEP-0227 `archive` element.
    pub archive: String,
}

impl Operation for ImportArchive {
    const NAME: &str = "account.archive.import";
    const ROUTE: Route = Route::post("/import/{jid}/archive").body("NewArchive").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ImportResult;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<ImportResult, OpsError> {
        if self.archive.len() > DOCUMENT_MAX_BYTES {
            return Err(too_large().into());
        }
        let target = cx.account(&self.jid).await?;
        let mut omissions = Omissions::default();
        let messages = crate::xep0227::read_archive(&self.archive, &target.jid, &mut omissions)
            .map_err(OpsError::InvalidRecord)?;
        crate::xep0227::store_archive(&cx.storage, target.account.id, messages).await?;
        let omission = |what| OmittedData {
            jid: target.jid.to_string(),
            what,
        };
        Ok(ImportResult {
            omitted: omissions.into_texts().into_iter().map(omission).collect(),
            ..ImportResult::default()
        })
    }
}
