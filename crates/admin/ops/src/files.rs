//! Listing and deleting uploaded files (XEP-0363).
//!
//! A stored file has two identifiers. Its ID is part of the download URL, so anyone who knows it can read the file. Its
//! *handle* grants no access, and is what these operations show to administrators as `File::id`.

use storage::{FileFilter, StoredFile};

use crate::{lookup::parse_account_jid, operation::prelude::*};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<ListFiles>();
    table.add_with_command::<DeleteFile>();
}

/// List a host's uploaded files, largest first.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListFiles {
    /// Domain of the host. Defaults to the first host that the token can access.
    pub host: Option<String>,
    /// Only files uploaded by this bare JID.
    #[serde(default)]
    pub owner: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of files, largest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilePage {
    /// Total number of files on the host.
    pub total: u64,
    /// Total size of the host's files, in bytes.
    pub total_bytes: u64,
    /// Files on this page.
    pub files: Vec<File>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// An uploaded file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct File {
    /// ID used to delete the file. It does not appear in the download URL.
    pub id: String,
    /// Bare JID of the uploader.
    pub owner: String,
    /// File name.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
    /// When the file was uploaded.
    pub created_at: Timestamp,
    /// When the file will be deleted.
    pub expires_at: Timestamp,
}

impl Operation for ListFiles {
    const NAME: &str = "file.list";
    const ROUTE: Route = Route::get("/files");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = FilePage;

    async fn run(self, cx: Call<'_>) -> Result<FilePage, OpsError> {
        let size = self.page.size()?;
        let domain = cx.domain_or_first(self.host).await?;
        let host = cx.host(&domain).await?;
        let account = match self.owner.trim() {
            "" => None,
            address => {
                let (jid, local) = parse_account_jid(address)?;
                let found = cx.storage.accounts().find(host, &local).await?;
                match found {
                    Some(account) if jid.domain() == domain => Some(account.id),
                    _ => return Err(OpsError::AccountNotFound(jid)),
                }
            }
        };
        let after = match self.page.after.as_str() {
            "" => None,
            cursor => Some(parse_cursor(cx, cursor).await?),
        };

        let mut files = cx
            .storage
            .files()
            .list(host, &FileFilter { account, after }, size + 1)
            .await?;
        let usage = cx.storage.files().usage(host).await?;
        Ok(FilePage {
            total: usage.files,
            total_bytes: usage.bytes,
            next: truncate_page(&mut files, size).map(|file| format!("{}.{}", file.bytes, file.handle)),
            files: files.into_iter().map(File::from).collect(),
        })
    }
}

/// Parses a cursor into the size and ID of the previous page's last file.
///
/// If that file has been deleted, the next page starts at the first file of the same size.
async fn parse_cursor(cx: Call<'_>, cursor: &str) -> Result<(u64, String), OpsError> {
    let (bytes, handle) = cursor.split_once('.').ok_or(OpsError::BadCursor)?;
    let bytes = bytes.parse().map_err(|_| OpsError::BadCursor)?;
    Ok((
        bytes,
        cx.storage.files().resolve_handle(handle).await?.unwrap_or_default(),
    ))
}

/// Delete an uploaded file so that it can no longer be downloaded.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeleteFile {
    /// File ID, either as listed or from the download URL.
    pub id: String,
}

impl Operation for DeleteFile {
    const NAME: &str = "file.delete";
    const ROUTE: Route = Route::delete("/files/{id}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        // Record the file's handle. The request may contain the secret ID from the download URL, which would let
        // readers of the audit log download the file if the deletion failed.
        let file = self.find(cx).await.map(File::from);
        Some(file.map_or_default(|file| Entry::new(file.id).before(file.owner)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let file = self.find(cx).await?;
        cx.require_account_change(&parse_account_jid(&format!("{}@{}", file.localpart, file.domain))?.0)
            .await?;
        let is_deleted = cx.files.delete(&file.id).await.map_err(|error| match error {
            uploads::StoreError::Storage(error) => OpsError::Storage(error),
            error => OpsError::Rejected(Text::untranslated(error)),
        })?;
        is_deleted.then_some(()).ok_or(OpsError::FileNotFound)
    }
}

impl Command for DeleteFile {
    fn print(&self, (): &()) -> Printout {
        "file deleted".into()
    }
}

impl DeleteFile {
    async fn find(&self, cx: Call<'_>) -> Result<StoredFile, OpsError> {
        let resolved_id = cx.storage.files().resolve_handle(&self.id).await?;
        let file = cx
            .storage
            .files()
            .get(resolved_id.as_deref().unwrap_or(&self.id))
            .await?;
        file.ok_or(OpsError::FileNotFound)
    }
}

impl From<StoredFile> for File {
    fn from(file: StoredFile) -> Self {
        Self {
            owner: format!("{}@{}", file.localpart, file.domain),
            id: file.handle,
            name: file.name,
            media_type: file.media_type,
            bytes: file.bytes,
            created_at: file.created_at,
            expires_at: file.expires_at,
        }
    }
}
