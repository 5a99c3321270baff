//! The settings of directories. They are in two properties.

use ldap::{BindPasswords, DirectorySettings};

use crate::{
    accounts::Password,
    operation::prelude::*,
    properties::{SetProperties, read_and_set},
};

/// Property with the settings of all directories. Whoever sets it can log in as anybody of the hosts.
pub(crate) const DIRECTORIES: &str = "ldap.directories";
/// Property with the passwords for searches.
const PASSWORDS: &str = "ldap.secrets";

/// List the directories.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListDirectories {}

/// All directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DirectoryList {
    /// The directories, by host.
    pub directories: Vec<Directory>,
}

/// Directory with the accounts of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Directory {
    /// The host.
    pub host: String,
    /// Addresses of the LDAP servers, separated by spaces. If one does not answer, the next one is used.
    #[schema(example = "ldaps://ldap.example.org")]
    pub urls: String,
    /// Whether `ldap://` is allowed without encryption.
    pub allows_unencrypted: bool,
    /// DN of the account that searches for people. Empty: anonymous.
    pub bind_dn: String,
    /// DN of the entry that contains the people.
    pub base_dn: String,
    /// Filter for people who may log in.
    pub user_filter: String,
    /// Attribute with the name of the account.
    pub name_attribute: String,
    /// Attribute with the full name.
    pub display_name_attribute: String,
    /// Attribute with the email address.
    pub email_attribute: String,
    /// Attribute with the photo.
    pub photo_attribute: String,
    /// DN of the entry that contains the groups. Empty: groups are not taken over.
    pub group_base_dn: String,
    /// Filter for groups.
    pub group_filter: String,
}

impl Operation for ListDirectories {
    const NAME: &str = "directory.list";
    const ROUTE: Route = Route::get("/directories");
    const NEEDS: Needs = Needs::Server;
    type Output = DirectoryList;

    async fn run(self, cx: Call<'_>) -> Result<DirectoryList, OpsError> {
        let (ldap::DirectoryList(mut stored), _) = stored(cx).await?;
        stored.sort_by(|one, other| one.host.cmp(&other.host));
        Ok(DirectoryList {
            directories: stored.into_iter().map(Directory::from).collect(),
        })
    }
}

impl Command for ListDirectories {
    fn print(&self, list: &DirectoryList) -> Printout {
        Printout::table(&list.directories, ["HOST", "SERVERS", "PEOPLE", "GROUPS"], |it| {
            [
                it.host.clone(),
                it.urls.clone(),
                it.base_dn.clone(),
                it.group_base_dn.clone(),
            ]
        })
    }
}

/// New settings of a directory. Fields that are left out keep their values.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
#[serde(deny_unknown_fields)]
pub struct DirectoryChange {
    /// Address such as ldaps://ldap.example.org. Several addresses, separated by spaces, are tried in this order.
    #[arg(long = "url", value_name = "URL")]
    pub urls: Option<String>,
    /// Allow ldap:// without encryption: true or false.
    #[arg(long = "allow-unencrypted", value_name = "BOOL")]
    pub allows_unencrypted: Option<bool>,
    /// DN of the entry that contains the people, such as ou=people,dc=example,dc=org.
    #[arg(long = "base", value_name = "DN")]
    pub base_dn: Option<String>,
    /// DN of the account that searches for people. Default: anonymous.
    #[arg(long = "bind", value_name = "DN")]
    pub bind_dn: Option<String>,
    /// Password for `bind_dn`.
    #[schema(value_type = Option<String>)]
    #[arg(skip)]
    pub bind_password: Option<Password>,
    /// Filter for people who may log in.
    #[arg(long, value_name = "FILTER")]
    pub user_filter: Option<String>,
    /// Attribute with the name of the account: uid, or sAMAccountName with Active Directory.
    #[arg(long, value_name = "ATTRIBUTE")]
    pub name_attribute: Option<String>,
    /// Attribute with the full name.
    #[arg(long, value_name = "ATTRIBUTE")]
    pub display_name_attribute: Option<String>,
    /// Attribute with the email address.
    #[arg(long, value_name = "ATTRIBUTE")]
    pub email_attribute: Option<String>,
    /// Attribute with the photo.
    #[arg(long, value_name = "ATTRIBUTE")]
    pub photo_attribute: Option<String>,
    /// DN of the entry that contains the groups. Default: groups are not imported.
    #[arg(long = "group-base", value_name = "DN")]
    pub group_base_dn: Option<String>,
    /// Filter for groups.
    #[arg(long, value_name = "FILTER")]
    pub group_filter: Option<String>,
}

/// Set the directory of a host. Its people can then log in with the passwords that they have there.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetDirectory {
    /// The host.
    pub host: String,
    /// The settings.
    pub body: DirectoryChange,
}

impl Operation for SetDirectory {
    const NAME: &str = "directory.set";
    const ROUTE: Route = Route::put("/directories/{host}").body("DirectoryChange");
    const NEEDS: Needs = Needs::Owner;
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.host)
                .logged(|actor, _, host| tracing::info!(%actor, host, "the directory of a host was set")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        cx.host(&self.host).await?;
        change(cx, |list, passwords| {
            let directory = self.body.applied_to(list, &self.host)?;
            list.0.retain(|other| other.host != self.host);
            list.0.push(directory);
            if let Some(password) = &self.body.bind_password {
                passwords.0.insert(self.host.clone(), password.reveal().to_owned());
            }
            Ok(())
        })
        .await
    }
}

/// Show some people and groups that a directory has, with these settings. Changes nothing.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TestDirectory {
    /// The host.
    pub host: String,
    /// The settings.
    pub body: DirectoryChange,
}

/// Some of the people and groups in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FoundInDirectory {
    /// Names of accounts.
    pub people: Vec<String>,
    /// Number of found entries without a usable name.
    pub unnamed: usize,
    /// Names of groups.
    pub groups: Vec<String>,
}

impl Operation for TestDirectory {
    const NAME: &str = "directory.test";
    const ROUTE: Route = Route::post("/directories/{host}/test").body("DirectoryChange");
    const NEEDS: Needs = Needs::Owner;
    type Output = FoundInDirectory;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.host))
    }

    async fn run(self, cx: Call<'_>) -> Result<FoundInDirectory, OpsError> {
        let (list, mut passwords) = stored(cx).await?;
        let directory = self.body.applied_to(&list, &self.host)?;
        // The stored password is sent only to the servers that it is for.
        let is_same = |known: &DirectorySettings| known.host == directory.host && known.urls == directory.urls;
        let stored = passwords.0.remove(&self.host).filter(|_| list.0.iter().any(is_same));
        let password = self
            .body
            .bind_password
            .map(|password| password.reveal().to_owned())
            .or(stored);
        let sample = cx
            .directories
            .live()
            .open(directory, password.unwrap_or_default())
            .sample()
            .await?;
        Ok(FoundInDirectory {
            people: sample.users,
            unnamed: sample.unnamed,
            groups: sample.groups,
        })
    }
}

/// Remove the directory of a host. Its people keep their data, but cannot log in until they get passwords here.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveDirectory {
    /// Domain of the host.
    pub host: String,
}

impl Operation for RemoveDirectory {
    const NAME: &str = "directory.remove";
    const ROUTE: Route = Route::delete("/directories/{host}");
    const NEEDS: Needs = Needs::Owner;
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.host)
                .logged(|actor, _, host| tracing::info!(%actor, host, "the directory of a host was removed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = &self.host;
        change(cx, |list, passwords| {
            let before = list.0.len();
            list.0.retain(|directory| directory.host != *host);
            if list.0.len() == before {
                return Err(OpsError::Field(text!("{host} has no directory")));
            }
            passwords.0.remove(host);
            Ok(())
        })
        .await
    }
}

impl Command for RemoveDirectory {
    fn print(&self, (): &()) -> Printout {
        format!("{} has no directory any more", self.host).into()
    }
}

impl DirectoryChange {
    /// The change that sets all of these settings.
    #[must_use]
    pub fn to(directory: Directory, bind_password: Option<Password>) -> Self {
        Self {
            urls: Some(directory.urls),
            allows_unencrypted: Some(directory.allows_unencrypted),
            base_dn: Some(directory.base_dn),
            bind_dn: Some(directory.bind_dn),
            bind_password,
            user_filter: Some(directory.user_filter),
            name_attribute: Some(directory.name_attribute),
            display_name_attribute: Some(directory.display_name_attribute),
            email_attribute: Some(directory.email_attribute),
            photo_attribute: Some(directory.photo_attribute),
            group_base_dn: Some(directory.group_base_dn),
            group_filter: Some(directory.group_filter),
        }
    }
    /// The directory of a host with these changes, or a new one.
    fn applied_to(&self, list: &ldap::DirectoryList, host: &str) -> Result<DirectorySettings, OpsError> {
        let known = list.0.iter().find(|directory| directory.host == host);
        let mut directory = DirectorySettings {
            host: host.to_owned(),
            ..known.cloned().unwrap_or_default()
        };
        for (new, field) in [
            (&self.urls, &mut directory.urls),
            (&self.bind_dn, &mut directory.bind_dn),
            (&self.base_dn, &mut directory.base_dn),
            (&self.user_filter, &mut directory.user_filter),
            (&self.name_attribute, &mut directory.name_attribute),
            (&self.display_name_attribute, &mut directory.display_name_attribute),
            (&self.email_attribute, &mut directory.email_attribute),
            (&self.photo_attribute, &mut directory.photo_attribute),
            (&self.group_base_dn, &mut directory.group_base_dn),
            (&self.group_filter, &mut directory.group_filter),
        ] {
            if let Some(new) = new {
                field.clone_from(new);
            }
        }
        directory.allows_unencrypted = self.allows_unencrypted.unwrap_or(directory.allows_unencrypted);
        directory.check()?;
        Ok(directory)
    }
}

/// Changes the settings and passwords of all directories. Other changes may come at the same time.
async fn change(
    cx: Call<'_>,
    change: impl Fn(&mut ldap::DirectoryList, &mut BindPasswords) -> Result<(), OpsError> + Send + Sync,
) -> Result<(), OpsError> {
    let change = &change;
    read_and_set(cx, |version| async move {
        let (mut list, mut passwords) = stored(cx).await?;
        change(&mut list, &mut passwords)?;
        let values = [(DIRECTORIES, list.to_string()), (PASSWORDS, passwords.to_string())];
        let request = SetProperties {
            read_version: Some(version),
            ..SetProperties::of(values)
        };
        cx.call(request).await.map_err(OpsError::first)
    })
    .await
}

async fn stored(cx: Call<'_>) -> Result<(ldap::DirectoryList, BindPasswords), OpsError> {
    let mut held = cx.properties.effective_values().await?;
    let mut text_of = |name: &str| match held.remove(name) {
        // A change would lose the passwords that cannot be read now.
        Some(held) => match held.problem {
            Some(why) => Err(OpsError::Refused(why)),
            None => Ok(held.value.to_string()),
        },
        None => Ok(String::new()),
    };
    Ok((text_of(DIRECTORIES)?.parse()?, text_of(PASSWORDS)?.parse()?))
}

impl Default for Directory {
    fn default() -> Self {
        DirectorySettings::default().into()
    }
}

impl From<DirectorySettings> for Directory {
    fn from(settings: DirectorySettings) -> Self {
        Self {
            host: settings.host,
            urls: settings.urls,
            allows_unencrypted: settings.allows_unencrypted,
            bind_dn: settings.bind_dn,
            base_dn: settings.base_dn,
            user_filter: settings.user_filter,
            name_attribute: settings.name_attribute,
            display_name_attribute: settings.display_name_attribute,
            email_attribute: settings.email_attribute,
            photo_attribute: settings.photo_attribute,
            group_base_dn: settings.group_base_dn,
            group_filter: settings.group_filter,
        }
    }
}
