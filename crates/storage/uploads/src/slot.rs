//! XEP-0363 §4: a slot is an address for an upload, and one for the download.

use std::time::Duration;

use jiff::Timestamp;
use storage::{AccountId, FileRoom, StorageError};

use crate::{Files, PATH, name, percent_encoded, token::Permission};

/// Time in which an upload must begin (XEP-0363 §8 recommends 300 s).
pub(crate) const SLOT_TIME: Duration = Duration::from_mins(5);
/// Longest media type, in bytes.
const TYPE_BYTES_MAX: usize = 200;

/// A client's request for a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotRequest<'a> {
    /// The account of the client.
    pub account: AccountId,
    /// Domain of the account.
    pub domain: &'a str,
    /// Whether the client's stream is encrypted. Then the addresses have TLS, too.
    pub is_encrypted: bool,
    /// Origin at which the client's web page and this server both are. It takes precedence over `is_encrypted`.
    pub page_origin: Option<&'a str>,
    /// Name of the file, as the client sent it.
    pub name: &'a str,
    /// Size of the file.
    pub bytes: u64,
    /// Media type; empty if the client did not name one.
    pub media_type: &'a str,
}

/// Addresses for one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// Address for the upload.
    pub put: String,
    /// Address for the download.
    pub get: String,
}

/// Reason why there is no slot.
#[derive(Debug, thiserror::Error)]
pub enum SlotError {
    /// Uploads are switched off.
    #[error("uploads are switched off on this server")]
    Disabled,
    /// The file is too large. The value is the largest size, in bytes.
    #[error("the file is too large: at most {0} bytes are allowed")]
    TooLarge(u64),
    /// The file is empty.
    #[error("the file is empty")]
    Empty,
    /// Files of this type are not allowed.
    #[error("files of this type are not allowed here")]
    Type,
    /// The account has uploaded too much. There is room again at this time.
    #[error("you have uploaded too much today; try again later")]
    AccountFull(Timestamp),
    /// The server has no room for more files.
    #[error("this server has no room for more files")]
    Full,
    /// The server lacks its key.
    #[error("this server cannot sign addresses now")]
    NoKey,
    /// The database failed.
    #[error("{0}")]
    Storage(#[from] StorageError),
}

impl Files {
    /// Creates a slot. Stores nothing: the address has everything that the upload needs.
    ///
    /// # Errors
    /// If the account may not upload this file now.
    pub async fn slot(&self, request: SlotRequest<'_>) -> Result<Slot, SlotError> {
        let settings = self.settings();
        let media_type = normalized(request.media_type).ok_or(SlotError::Type)?;
        if !settings.is_enabled {
            return Err(SlotError::Disabled);
        }
        if request.bytes == 0 {
            return Err(SlotError::Empty);
        }
        if request.bytes > settings.largest_file() {
            return Err(SlotError::TooLarge(settings.largest_file()));
        }
        if !settings.allows(&media_type) {
            return Err(SlotError::Type);
        }
        self.sign_slot(&request, &base::random::hex_id(), media_type).await
    }

    /// Creates the slot for a file with this id, if there is room for it.
    pub(crate) async fn sign_slot(
        &self,
        request: &SlotRequest<'_>,
        id: &str,
        media_type: String,
    ) -> Result<Slot, SlotError> {
        let (account, storage, settings) = (request.account, &self.inner.storage, self.settings());
        match storage.files().room(account, request.bytes, &settings.quota()).await? {
            FileRoom::Enough => {}
            FileRoom::AccountFull(until) => return Err(SlotError::AccountFull(until)),
            FileRoom::Full => return Err(SlotError::Full),
        }
        let key = self.inner.signing_key.get().await.ok_or(SlotError::NoKey)?;
        let name = name::clean(request.name);
        let permission = Permission {
            account: account.get(),
            bytes: request.bytes,
            media_type,
            expires_at: storage.now() + SLOT_TIME,
        };
        let (url, domain) = (&self.inner.public_url, request.domain);
        let (put, get) = match request.page_origin {
            Some(page) => (url.for_page(page), url.shared_by_page(page, domain)),
            None if request.is_encrypted => (url.encrypted(domain), url.encrypted(domain)),
            None => (url.of(domain), url.of(domain)),
        };
        let path = format!("{PATH}/{id}/{}", percent_encoded(&name));
        Ok(Slot {
            put: format!("{put}{path}?permission={}", permission.sign(&key, id, &name)),
            get: format!("{get}{path}"),
        })
    }
}

/// A media type in lower case and without parameters; `None` if it is not one (RFC 9110 §8.3.1). Empty stays empty.
pub(crate) fn normalized(media_type: &str) -> Option<String> {
    let essence = media_type.split(';').next().unwrap_or_default().trim();
    let is_token = |part: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
        !part.is_empty() && part.bytes().all(is_allowed)
    };
    let is_type = essence
        .split_once('/')
        .is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype));
    let is_valid = essence.is_empty() || (is_type && essence.len() <= TYPE_BYTES_MAX);
    is_valid.then(|| essence.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::normalized;

    #[test]
    fn media_types_are_compared_without_case_and_parameters() {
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
            assert_eq!(normalized(text).as_deref(), expected, "{text:?}");
        }
    }
}
