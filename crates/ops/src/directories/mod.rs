//! Directories (LDAP) with the accounts of hosts.
//!
//! | to find | look in |
//! |---|---|
//! | operations: settings, and a test of them | `settings` |
//! | accounts that a directory has, or no longer has | `accounts` |
//! | shared groups from a directory | `groups` |
//! | vCards from a directory | `vcards` |

mod accounts;
mod groups;
mod settings;
mod vcards;

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use jobs::{Done, Job, MINUTE};
use ldap::DirectoryError;
use storage::Storage;
use text::StaticText;
use text::Translatable;

pub use settings::*;

use crate::{OpsError, Services, Table, sessions::SessionControl};

pub(crate) fn declare(table: &mut impl Table) {
    table.add_with_command::<ListDirectories>();
    table.add::<SetDirectory>();
    table.add::<TestDirectory>();
    table.add_with_command::<RemoveDirectory>();
}

/// Takes over accounts, groups and vCards from the directories.
#[derive(Clone)]
pub struct Directories {
    storage: Storage,
    live: Arc<dyn SessionControl>,
    directories: ldap::Directories,
    /// Held while vCards are added, so that nobody gets one twice.
    adding_vcards: Arc<tokio::sync::Mutex<()>>,
}

/// Takes over groups, vCards, and who may log in.
pub(crate) fn job(services: &Services) -> Job {
    let directories = services.directories.clone();
    let changes = stream::repeat(directories.clone()).then(|it| async move { it.directories.configured().await });
    let job = Job::new(
        StaticText("Take over changes from directories"),
        MINUTE / 2,
        directories,
        |it| async move {
            it.refresh().await;
            Ok(Done::quietly().again_in(it.directories.refresh_interval()))
        },
    );
    job.woken_by(changes)
}

impl Directories {
    /// Gives each new user a vCard at the first login on this server. Never returns.
    #[crate::boxed]
    pub async fn follow_first_logins(self) {
        loop {
            self.directories.first_login().await;
            self.add_vcards().await;
        }
    }

    /// The server asks `directories`. `live` has the sessions of their accounts.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn SessionControl>, directories: ldap::Directories) -> Self {
        Self {
            storage,
            live,
            directories,
            adding_vcards: Arc::default(),
        }
    }

    /// The directories that the server asks.
    #[must_use]
    pub fn live(&self) -> &ldap::Directories {
        &self.directories
    }

    /// Takes over accounts, groups and vCards from all directories. Errors are logged.
    #[crate::boxed]
    pub async fn refresh(&self) {
        for directory in self.directories.all() {
            let host = directory.host();
            if let Err(error) = self.refresh_from(&directory).await {
                tracing::warn!(target: "ldap", host, %error, "could not take over changes from a directory; retrying later");
            }
        }
        self.add_vcards().await;
    }

    async fn refresh_from(&self, directory: &ldap::Directory) -> Result<(), OpsError> {
        let Some(host) = self.storage.hosts().find(directory.host()).await? else {
            return Ok(());
        };
        let snapshot = directory.snapshot().await?;
        self.compare_accounts(host, directory, &snapshot.users).await?;
        self.update_groups(host, directory.host(), &snapshot.groups).await
    }
}

impl From<DirectoryError> for OpsError {
    fn from(error: DirectoryError) -> Self {
        Self::Field(error.text())
    }
}
