//! Upload slots (XEP-0363 §4). A slot is a signed upload URL and the corresponding download URL.

use std::time::Duration;

use jiff::Timestamp;
use storage::{AccountId, FileQuotaCheck, StorageError};

use crate::{Files, PATH, name, percent_encode, token::Permission};

/// How long a client has to begin its upload (XEP-0363 §8 recommends 300 s).
pub(crate) const SLOT_TTL: Duration = Duration::from_mins(5);
/// Maximum length of a media type, in bytes.
const MAX_TYPE_BYTES: usize = 200;

/// A client's request for a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotRequest<'a> {
    /// The requesting account.
    pub account: AccountId,
    /// The account's domain.
    pub domain: &'a str,
    /// Whether the client's stream is encrypted, in which case the URLs use HTTPS.
    pub is_encrypted: bool,
    /// For a web client whose page was served by this server, the origin of that page. If set, it determines the URLs
    /// instead of `is_encrypted`.
    pub page_origin: Option<&'a str>,
    /// The unsanitized file name sent by the client.
    pub name: &'a str,
    /// File size.
    pub bytes: u64,
    /// Media type; empty if the client did not specify one.
    pub media_type: &'a str,
}

/// The URLs for one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// Signed upload URL.
    pub put: String,
    /// Download URL.
    pub get: String,
}

/// Reason for rejecting a slot request.
#[derive(Debug, thiserror::Error)]
pub enum SlotError {
    /// Uploads are disabled.
    #[error("uploads are disabled on this server")]
    Disabled,
    /// The file exceeds the given maximum size in bytes.
    #[error("the file is too large: at most {0} bytes are allowed")]
    TooLarge(u64),
    /// The file is empty.
    #[error("the file is empty")]
    Empty,
    /// Files of this type are not allowed.
    #[error("this file type is not allowed")]
    TypeNotAllowed,
    /// The account has exhausted its daily quota until the given time.
    #[error("you have reached your daily upload limit; try again later")]
    AccountQuotaExceeded(Timestamp),
    /// The server-wide storage quota is exhausted.
    #[error("this server is out of storage space for files")]
    StorageFull,
    /// The signing key is unavailable on this node.
    #[error("this server cannot create upload links right now")]
    NoKey,
    /// A database operation failed.
    #[error("{0}")]
    Storage(#[from] StorageError),
}

impl Files {
    /// Creates a slot. Nothing is stored, because the signed URL carries all the state that the upload needs.
    ///
    /// # Errors
    /// Fails if the account is not currently allowed to upload this file.
    pub async fn create_slot(&self, request: SlotRequest<'_>) -> Result<Slot, SlotError> {
        let settings = self.settings();
        let media_type = normalize_media_type(request.media_type).ok_or(SlotError::TypeNotAllowed)?;
        if !settings.is_enabled {
            return Err(SlotError::Disabled);
        }
        if request.bytes == 0 {
            return Err(SlotError::Empty);
        }
        if request.bytes > settings.effective_max_bytes() {
            return Err(SlotError::TooLarge(settings.effective_max_bytes()));
        }
        if !settings.allows(&media_type) {
            return Err(SlotError::TypeNotAllowed);
        }
        self.sign_slot(&request, &base::random::hex_id(), media_type).await
    }

    /// Checks the quotas and builds the signed slot for file `id`.
    pub(crate) async fn sign_slot(
        &self,
        request: &SlotRequest<'_>,
        id: &str,
        media_type: String,
    ) -> Result<Slot, SlotError> {
        let account = request.account;
        let storage = &self.inner.storage;
        let settings = self.settings();
        match storage
            .files()
            .check_quota(account, request.bytes, &settings.quota())
            .await?
        {
            FileQuotaCheck::WithinQuota => {}
            FileQuotaCheck::DailyQuotaExceeded(until) => return Err(SlotError::AccountQuotaExceeded(until)),
            FileQuotaCheck::TotalQuotaExceeded => return Err(SlotError::StorageFull),
        }

        let key = self.inner.signing_key.get().await.ok_or(SlotError::NoKey)?;
        let name = name::sanitize(request.name);
        let permission = Permission {
            account: account.get(),
            bytes: request.bytes,
            media_type,
            expires_at: storage.now() + SLOT_TTL,
        };

        let url = &self.inner.public_url;
        let domain = request.domain;
        let (put, get) = match request.page_origin {
            Some(page) => (url.for_page(page), url.shareable_for_page(page, domain)),
            None if request.is_encrypted => (url.https_for_domain(domain), url.https_for_domain(domain)),
            None => (url.for_domain(domain), url.for_domain(domain)),
        };
        let path = format!("{PATH}/{id}/{}", percent_encode(&name));
        Ok(Slot {
            put: format!("{put}{path}?permission={}", permission.sign(&key, id, &name)),
            get: format!("{get}{path}"),
        })
    }
}

/// Lowercases a media type and strips its parameters. Returns `None` if it is invalid (RFC 9110 §8.3.1). An empty
/// string is passed through.
pub(crate) fn normalize_media_type(media_type: &str) -> Option<String> {
    let essence = media_type.split(';').next().unwrap_or_default().trim();
    let is_token = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
        !part.is_empty() && part.bytes().all(is_allowed)
    };
    let is_type = essence
        .split_once('/')
        .is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype));
    let is_valid = essence.is_empty() || (is_type && essence.len() <= MAX_TYPE_BYTES);
    is_valid.then(|| essence.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::normalize_media_type;

    #[test]
    fn normalization_drops_case_and_parameters() {
        for (text, expected) in [
            ("image/jpeg", Some("image/jpeg")),
            ("Text/HTML; charset=utf-8", Some("text/html")),
            (
                "application/vnd.oasis.opendocument.text",
                Some("application/vnd.oasis.opendocument.text"),
            ),
            ("", Some("")),
            ("image", None),
            ("image/", None),
            ("image/jp eg", None),
            ("image/jpeg\r\nSet-Cookie: a=b", None),
            ("image/\u{e4}", None),
        ] {
            assert_eq!(normalize_media_type(text).as_deref(), expected, "{text:?}");
        }
    }
}
