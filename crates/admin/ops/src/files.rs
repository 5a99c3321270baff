//! Uploaded files (XEP-0363), for administrators.

use storage::{FileFilter, StoredFile};

use crate::{lookup::account_address, operation::prelude::*};

pub(crate) fn declare(table: &mut impl Table) {
    table.add::<ListFiles>();
    table.add_with_command::<DeleteFile>();
}

/// List the uploaded files of one host, the largest first.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListFiles {
    /// The host. Default: the first one that the token may access.
    pub host: Option<String>,
    /// Bare JID of an account, to list only its files.
    #[serde(default)]
    pub owner: String,
    /// The page of the list.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of files, the largest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FilePage {
    /// Number of all files of the host.
    pub total: u64,
    /// Size of all files of the host, in bytes.
    pub total_bytes: u64,
    /// The files.
    pub files: Vec<File>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An uploaded file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct File {
    /// ID for deleting it. It is no part of the file's address.
    pub id: String,
    /// The account that uploaded it.
    pub owner: String,
    /// Name.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
    /// Time of the upload.
    pub created_at: Timestamp,
    /// Time when the server deletes it.
    pub expires_at: Timestamp,
}

impl Operation for ListFiles {
    const NAME: &str = "file.list";
    const ROUTE: Route = Route::get("/files");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = FilePage;

    async fn run(self, cx: Call<'_>) -> Result<FilePage, OpsError> {
        let (size, domain) = (self.page.size()?, cx.domain_or_first(self.host).await?);
        let host = cx.host(&domain).await?;
        let account = match self.owner.trim() {
            "" => None,
            address => {
                let (jid, local) = account_address(address)?;
                let found = cx.storage.accounts().find(host, &local).await?;
                Some(
                    found
                        .filter(|_| jid.domain() == domain)
                        .ok_or(OpsError::NoAccount(jid))?
                        .id,
                )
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
            next: cut_page(&mut files, size).map(|file| format!("{}.{}", file.bytes, file.handle)),
            files: files.into_iter().map(File::from).collect(),
        })
    }
}

/// Size and id of the file after which a page begins. If it is gone, the page begins with all files of its size.
async fn parse_cursor(cx: Call<'_>, cursor: &str) -> Result<(u64, String), OpsError> {
    let (bytes, handle) = cursor.split_once('.').ok_or(OpsError::BadCursor)?;
    let bytes = bytes.parse().map_err(|_| OpsError::BadCursor)?;
    Ok((bytes, cx.storage.files().id_of(handle).await?.unwrap_or_default()))
}

/// Delete a file. Nobody can download it from now on.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DeleteFile {
    /// ID from the list, or from the file's address.
    pub id: String,
}

impl Operation for DeleteFile {
    const NAME: &str = "file.delete";
    const ROUTE: Route = Route::delete("/files/{id}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        // The attempt may fail, and then the entry must not have the file's address.
        let file = self.find(cx).await.map(File::from);
        Some(
            file.map(|file| Entry::of(file.id).before(file.owner))
                .unwrap_or_default(),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let file = self.find(cx).await?;
        cx.require_account_change(&account_address(&format!("{}@{}", file.localpart, file.domain))?.0)
            .await?;
        let is_deleted = cx.files.delete(&file.id).await.map_err(|error| match error {
            uploads::StoreError::Storage(error) => OpsError::Storage(error),
            error => OpsError::Refused(Text::untranslated(error)),
        })?;
        is_deleted.then_some(()).ok_or(OpsError::NoFile)
    }
}

impl Command for DeleteFile {
    fn print(&self, (): &()) -> Printout {
        "the file is deleted".into()
    }
}

impl DeleteFile {
    async fn find(&self, cx: Call<'_>) -> Result<StoredFile, OpsError> {
        let of_handle = cx.storage.files().id_of(&self.id).await?;
        let file = cx.storage.files().get(of_handle.as_deref().unwrap_or(&self.id)).await?;
        file.ok_or(OpsError::NoFile)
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
