//! The interface of a source of accounts.

use std::{any::Any, collections::BTreeMap};

use async_trait::async_trait;
use i18n::{Text, Translatable, text};
use serde::{Deserialize, Serialize};
use storage::StorageError;

use crate::LeftOut;

/// Maximum number of people in a source, and of groups.
pub(crate) const ENTRIES_MAX: usize = 200_000;

/// A place with people, such as an LDAP directory. Names are as the source writes them: `o'brien`.
///
/// The caller limits the time and the number of requests, escapes names, and never passes an empty password.
#[async_trait]
pub trait AccountSource: Any + Send + Sync {
    /// Looks for one person, and checks the password if there is one.
    async fn find(&self, _name: &str, _password: Option<&str>) -> Result<Answer, SourceError> {
        Ok(Answer::Unknown)
    }

    /// Adds everybody to `listing`. Those who were added count even if this fails. Without a complete list, the
    /// comparison asks about each account.
    async fn list(&self, _listing: &mut Listing) -> Result<(), SourceError> {
        Ok(())
    }

    /// Reads the photo of somebody who has a [`Person::photo_version`]: JPEG or PNG.
    async fn photo(&self, _name: &str) -> Result<Option<Vec<u8>>, SourceError> {
        Ok(None)
    }

    /// Checks that the source answers.
    async fn probe(&self) -> Result<(), SourceError> {
        self.find("hearth-probe", None).await.map(drop)
    }
}

/// Answer of a source about a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The person may log in. If a password was sent, it is correct.
    Accepted(Box<Person>),
    /// The password is wrong.
    Wrong,
    /// The person may not log in. Only their name and identity are used.
    Disabled(Box<Person>),
    /// The source has nobody with this name.
    Unknown,
}

/// Somebody whom a source knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Person {
    /// The name for logins.
    pub name: String,
    /// Data for the vCard and for rosters.
    pub profile: Profile,
    /// Names of the person's groups. `None`: not known now, so they stay as they are.
    pub groups: Option<Vec<String>>,
    /// A text that changes with the password. Earlier logins end then. It is stored, so it must not reveal the password.
    pub password_version: Option<String>,
    /// Whether `password_version` also changes with any other attribute of the person's entry.
    pub is_password_version_coarse: bool,
    /// A text that changes with the photo; empty without a photo. `None`: not known now.
    pub photo_version: Option<String>,
    /// What distinguishes this person from others whose names map to the same address.
    pub identity: Identity,
}

/// A person's stable identity within one backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Identity {
    /// An opaque ID that is never reassigned, such as `entryUUID` (RFC 4530) or `sub` (RFC 7519 §4.1.2).
    Id(String),
    /// The backend has no IDs, so the exact [`Person::name`] is the identity.
    #[default]
    Name,
}

impl Identity {
    /// Wraps a backend's ID. An empty one counts as missing.
    #[must_use]
    pub fn from_id(id: &str) -> Self {
        if id.is_empty() {
            Self::Name
        } else {
            Self::Id(id.to_owned())
        }
    }
}

/// Data about a person. Unknown parts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "the names say it")]
pub struct Profile {
    pub full_name: String,
    pub given_name: String,
    pub family_name: String,
    pub email: String,
}

/// The people in a source.
#[derive(Debug, Default)]
pub struct Listing {
    /// Those who may log in.
    pub people: Vec<Person>,
    /// Names of those who may not.
    pub disabled: Vec<String>,
    /// Entries that cannot be used.
    pub left_out: Vec<LeftOut>,
    /// Descriptions of groups, by name. A group that stands here exists even without members.
    pub groups: BTreeMap<String, String>,
    /// Whether nobody is missing.
    pub is_complete: bool,
}

/// Reason why there is no answer. It never counts as a wrong password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The source is away, its answer cannot be used, or its settings are wrong.
    Failed(Text),
    /// Something is wrong with one person. The source works for others.
    Entry(Text),
}

impl SourceError {
    pub(crate) fn ambiguous(name: &str) -> Self {
        Self::Entry(text!("several entries have the name {name}"))
    }

    pub(crate) fn too_many() -> Self {
        Self::Failed(text!("the source has more than {max} entries", max = ENTRIES_MAX))
    }
}

impl From<Text> for SourceError {
    fn from(why: Text) -> Self {
        Self::Failed(why)
    }
}

impl From<StorageError> for SourceError {
    fn from(error: StorageError) -> Self {
        Self::Failed(error.text())
    }
}

impl Translatable for SourceError {
    fn text(&self) -> Text {
        let (Self::Failed(why) | Self::Entry(why)) = self;
        why.clone()
    }
}

i18n::impl_display!(SourceError);
