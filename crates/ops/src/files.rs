//! Uploaded files (XEP-0363), for administrators.

use files::Files as Store;
use storage::{FileFilter, Storage, StoredFile};
use text::Text;

use crate::{
    Actor, Audit, OpsError, PAGE_MAX,
    accounts::{account_address, require_account_change},
    audit::AuditAction,
    cut_page,
    lookup::find_host,
};

/// Operations on uploaded files.
#[derive(Clone)]
pub struct Files {
    storage: Storage,
    files: Store,
    audit: Audit,
}

/// An uploaded file. Times are microseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileInfo {
    /// Handle for [`Files::delete`]. It is no part of the file's address, so it lets nobody download the file.
    pub id: String,
    /// Bare JID of the account that uploaded it.
    pub owner: String,
    /// Name.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size.
    pub bytes: u64,
    /// Time of the upload.
    pub created_at: i64,
    /// Time when it is deleted.
    pub expires_at: i64,
}

/// Filter and page for files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePage {
    /// The host.
    pub host: String,
    /// Address of an account, to list only its files; empty: all.
    pub owner: String,
    /// Cursor from the previous page; empty: first page.
    pub after: String,
    /// Page size, at most [`PAGE_MAX`].
    pub limit: u32,
}

/// The files of a host, the largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileList {
    /// Number of all files of the host.
    pub total: u64,
    /// Size of all files of the host.
    pub total_bytes: u64,
    /// The files of this page.
    pub files: Vec<FileInfo>,
    /// Cursor for the next page, if there is one.
    pub next: Option<String>,
}

impl Files {
    /// Operations on the files in `storage`, whose contents are in `files`.
    #[must_use]
    pub fn new(storage: Storage, files: Store, audit: Audit) -> Self {
        Self { storage, files, audit }
    }

    /// Lists a page of a host's files, the largest first.
    ///
    /// # Errors
    /// If there is no such host or account, or the actor lacks permission.
    #[crate::boxed]
    pub async fn list(&self, actor: &Actor, page: &FilePage) -> Result<FileList, OpsError> {
        let host = find_host(&self.storage, actor, &page.host).await?;
        let account = match page.owner.trim() {
            "" => None,
            address => {
                let (jid, local) = account_address(address)?;
                let is_here = jid.domain() == page.host;
                let found = self.storage.accounts().find(host, &local).await?;
                Some(found.filter(|_| is_here).ok_or(OpsError::NoAccount(jid))?.id)
            }
        };
        let filter = FileFilter {
            account,
            after: match page.after.as_str() {
                "" => None,
                cursor => Some(self.parse_cursor(cursor).await?),
            },
        };
        let limit = page.limit.clamp(1, PAGE_MAX - 1);
        let mut files = self.storage.files().list(host, &filter, limit + 1).await?;
        let usage = self.storage.files().usage(host).await?;
        Ok(FileList {
            total: usage.files,
            total_bytes: usage.bytes,
            next: cut_page(&mut files, limit).map(format_cursor),
            files: files.into_iter().map(FileInfo::from).collect(),
        })
    }

    /// Size and id of the file after which a page begins. If it is gone, the page begins with all files of its size.
    async fn parse_cursor(&self, cursor: &str) -> Result<(u64, String), OpsError> {
        let (bytes, handle) = cursor.split_once('.').ok_or(OpsError::BadCursor)?;
        let bytes = bytes.parse().map_err(|_| OpsError::BadCursor)?;
        Ok((bytes, self.storage.files().id_of(handle).await?.unwrap_or_default()))
    }

    /// Deletes the file with this handle, or with this id in its address. Nobody can download it from now on.
    ///
    /// # Errors
    /// If there is no such file, or the actor may not change its owner's data.
    #[crate::boxed]
    pub async fn delete(&self, actor: &Actor, id: &str) -> Result<(), OpsError> {
        let of_handle = self.storage.files().id_of(id).await?;
        let id = of_handle.as_deref().unwrap_or(id);
        let file = self.storage.files().get(id).await?.map(FileInfo::from);
        let owner = file.as_ref().map(|file| file.owner.clone());
        // The attempt may fail, and then the record must not have the file's address.
        let action = AuditAction {
            before: owner.clone(),
            ..AuditAction::new("file.delete", file.as_ref().map_or("", |file| file.id.as_str()))
        };
        let work = async {
            let owner = owner.ok_or(OpsError::NoFile)?;
            require_account_change(&self.storage, actor, &account_address(&owner)?.0).await?;
            let deleted = self.files.delete(id).await.map_err(|error| match error {
                files::StoreError::Storage(error) => OpsError::Storage(error),
                error => OpsError::Refused(Text::untranslated(error)),
            })?;
            if deleted { Ok(()) } else { Err(OpsError::NoFile) }
        };
        self.audit.record(actor, action, work).await
    }
}

fn format_cursor(file: &StoredFile) -> String {
    format!("{}.{}", file.bytes, file.handle)
}

impl From<StoredFile> for FileInfo {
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
