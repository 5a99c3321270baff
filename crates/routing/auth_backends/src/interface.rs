//! The interface that every authentication backend implements.

use std::{any::Any, collections::BTreeMap};

use async_trait::async_trait;
use i18n::{Text, Translatable, text};
use serde::{Deserialize, Serialize};
use storage::StorageError;

use crate::SkippedEntry;

/// Maximum number of users in a backend. The same limit applies to groups.
pub(crate) const MAX_ENTRIES: usize = 200_000;

/// An external user store, such as an LDAP directory. Names use the backend's own unescaped spelling, such as
/// `o'brien`.
///
/// The caller handles timeouts, concurrency limits and JID escaping, and never passes an empty password.
#[async_trait]
pub trait AuthBackend: Any + Send + Sync {
    /// Looks up a user and verifies their password, if one is given.
    async fn find(&self, _name: &str, _password: Option<&str>) -> Result<LookupResult, BackendError> {
        Ok(LookupResult::Unknown)
    }

    /// Adds all users to `listing`. Entries added before an error are still used. If the listing is incomplete, the
    /// sync falls back to looking up each account individually.
    async fn list(&self, _listing: &mut Listing) -> Result<(), BackendError> {
        Ok(())
    }

    /// Fetches the JPEG or PNG photo of a user with a [`BackendUser::photo_version`].
    async fn photo(&self, _name: &str) -> Result<Option<Vec<u8>>, BackendError> {
        Ok(None)
    }

    /// Checks that the backend is responding.
    async fn probe(&self) -> Result<(), BackendError> {
        self.find("hearth-probe", None).await.map(drop)
    }
}

/// The result of looking up a username in a backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LookupResult {
    /// The user may log in, and the password, if given, is correct.
    Accepted(Box<BackendUser>),
    /// The password does not match.
    WrongPassword,
    /// The user is disabled. Only their name and identity are used.
    Disabled(Box<BackendUser>),
    /// The backend has no user with this name.
    Unknown,
}

/// A user record returned by a backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackendUser {
    /// The login name, as spelled in the backend.
    pub name: String,
    /// Data for the vCard and for rosters.
    pub profile: Profile,
    /// The user's group names. `None` means unknown and leaves memberships unchanged.
    pub groups: Option<Vec<String>>,
    /// An opaque value that changes whenever the password does. When it changes, Hearth revokes the user's existing
    /// logins. The value is stored in the database, so it must not reveal the password.
    pub password_version: Option<String>,
    /// Whether `password_version` covers the user's whole entry, and so also changes when other attributes do.
    pub is_password_version_entry_wide: bool,
    /// An opaque value that changes with the photo. Empty if there is no photo, and `None` if unknown.
    pub photo_version: Option<String>,
    /// Distinguishes this user from others whose names map to the same JID.
    pub identity: Identity,
}

/// A user's stable identity within one backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Identity {
    /// An opaque ID that is never reassigned, such as `entryUUID` (RFC 4530) or `sub` (RFC 7519 §4.1.2).
    Id(String),
    /// The backend has no IDs, so the exact [`BackendUser::name`] is the identity.
    #[default]
    Name,
}

impl Identity {
    /// Wraps a backend's ID, treating an empty string as no ID.
    #[must_use]
    pub fn from_id(id: &str) -> Self {
        if id.is_empty() {
            Self::Name
        } else {
            Self::Id(id.to_owned())
        }
    }
}

/// A user's profile. Unknown fields are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the field names are self-explanatory")]
pub struct Profile {
    pub full_name: String,
    pub given_name: String,
    pub family_name: String,
    pub email: String,
}

/// The users and groups enumerated from a backend.
#[derive(Debug, Default)]
pub struct Listing {
    /// Users who may log in.
    pub users: Vec<BackendUser>,
    /// Names of disabled users.
    pub disabled: Vec<String>,
    /// Unusable entries, each with a reason.
    pub skipped: Vec<SkippedEntry>,
    /// Group descriptions by name. Groups listed here are created even if they have no members.
    pub groups: BTreeMap<String, String>,
    /// Whether the listing includes every user.
    pub is_complete: bool,
}

/// A backend request failure. These never count as a wrong password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The backend is unavailable, is misconfigured or sent an unusable response.
    Failed(Text),
    /// The problem is specific to one user, and the backend is otherwise healthy.
    UserSpecific(Text),
}

impl BackendError {
    pub(crate) fn ambiguous_name(name: &str) -> Self {
        Self::UserSpecific(text!("multiple entries have the name {name}"))
    }

    pub(crate) fn too_many_entries() -> Self {
        Self::Failed(text!("the backend has more than {max} entries", max = MAX_ENTRIES))
    }
}

impl From<Text> for BackendError {
    fn from(reason: Text) -> Self {
        Self::Failed(reason)
    }
}

impl From<StorageError> for BackendError {
    fn from(error: StorageError) -> Self {
        Self::Failed(error.text())
    }
}

impl Translatable for BackendError {
    fn text(&self) -> Text {
        let (Self::Failed(reason) | Self::UserSpecific(reason)) = self;
        reason.clone()
    }
}

i18n::impl_display!(BackendError);
