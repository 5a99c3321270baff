//! The LDAP backend, for directories such as OpenLDAP and Active Directory. A login searches for the user's entry and
//! then binds as that entry with the supplied password.

mod connection;
mod entry;
mod groups;
mod listing;

use async_trait::async_trait;
use base::settings::{Catalogue, Check, Properties, Values};
use i18n::{StaticText, text};
use ldap3::{SearchEntry, ldap_escape, parse_filter};
use url::Url;

use super::{ConnectOptions, Kind, OpenResult, TEXT, require_setting};
use crate::{AuthBackend, BackendError, BackendUser, Listing, LookupResult, Profile, json_client::Encryption};
use connection::Connection;
use entry::{PASSWORD_SPECIFIC_COUNT, PASSWORD_VERSION_ATTRIBUTES, STATUS_ATTRIBUTES, first_value, value, values};

pub(super) const KIND: Kind = Kind {
    name: "ldap",
    label: StaticText("LDAP or Active Directory"),
    checks_passwords: true,
    precedes_local_accounts: true,
    main_setting_count: 5,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
struct Settings {
    /// For example, ldaps://ldap.example.org. If a server does not respond, the next one is used.
    #[property("url", "LDAP server URLs", list = URL)]
    urls: Vec<Url>,
    /// For example, ou=people,dc=example,dc=org.
    #[property("base_dn", "Users: base DN", text = TEXT)]
    base_dn: String,
    /// Use a read-only account. If empty, searches are anonymous.
    #[property("bind_dn", "Search account: bind DN", text = TEXT)]
    bind_dn: String,
    /// The password is stored encrypted.
    #[property("bind_password", "Search account: password", text = TEXT)]
    bind_password: String,
    /// Group members appear in each other's rosters. If empty, groups are not imported.
    #[property("group_base_dn", "Groups: base DN", text = TEXT)]
    group_base_dn: String,
    /// Only matching groups are imported. Members of nested groups are included.
    #[property("group_filter", "Groups: filter", text = FILTER)]
    #[default(groups::ANY_GROUP_FILTER.to_owned())]
    group_filter: String,
    /// Only users who match this filter get an account.
    #[property("user_filter", "Users: filter", text = FILTER)]
    #[default("(objectClass=person)".to_owned())]
    user_filter: String,
    /// The first of these attributes that is present in an entry is used.
    #[property("name_attribute", "Users: account name attribute", list = ATTRIBUTE)]
    #[default(vec!["sAMAccountName".to_owned(), "uid".to_owned()])]
    name_attribute: Vec<String>,
    /// Used in rosters and the vCard. If empty, users set their own name.
    #[property("display_name_attribute", "Users: full name attribute", list = ATTRIBUTE)]
    #[default(vec!["displayName".to_owned(), "cn".to_owned()])]
    display_name_attribute: Vec<String>,
    /// Used in the vCard. If empty, users set their own email address.
    #[property("email_attribute", "Users: email attribute", list = ATTRIBUTE)]
    #[default(vec!["mail".to_owned()])]
    email_attribute: Vec<String>,
    /// Used in the vCard. If empty, users set their own photo.
    #[property("photo_attribute", "Users: photo attribute", list = ATTRIBUTE)]
    #[default(vec!["thumbnailPhoto".to_owned(), "jpegPhoto".to_owned()])]
    photo_attribute: Vec<String>,
    #[properties]
    encryption: Encryption,
}

const URL: Check = Check {
    allowed: StaticText("ldaps:// or ldap:// URLs without a password"),
    is_allowed: |text| {
        let is_server =
            |url: Url| ["ldap", "ldaps"].contains(&url.scheme()) && url.host_str().is_some_and(|host| !host.is_empty());
        !text.contains(['@', '?']) && Url::parse(text).is_ok_and(is_server)
    },
};
const FILTER: Check = Check {
    allowed: StaticText("an LDAP filter in parentheses"),
    is_allowed: |text| text.starts_with('(') && text.matches('(').count() <= 200 && parse_filter(text).is_ok(),
};
const ATTRIBUTE: Check = Check {
    allowed: StaticText("LDAP attribute names"),
    is_allowed: |text| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-;.".contains(&byte))
    },
};

/// Bind result codes that indicate a wrong password or insufficient permissions (RFC 4511 §4.1.9):
/// `constraintViolation`, `inappropriateAuthentication`, `invalidCredentials`, `insufficientAccessRights` and
/// `unwillingToPerform`.
const BIND_REJECTION_CODES: [u32; 5] = [19, 48, 49, 50, 53];
/// Maximum number of entries read per name, since LDAP's loose matching can return several.
const MAX_MATCHES: usize = 10;

struct Directory {
    settings: Settings,
    options: ConnectOptions,
    /// Index of the server that responded most recently, which is tried first.
    preferred_server: std::sync::atomic::AtomicUsize,
}

fn open(values: &Values, options: ConnectOptions) -> OpenResult {
    let settings: Settings = values.read();
    require_setting("url", settings.urls.first().map_or("", Url::as_str))?;
    require_setting("base_dn", &settings.base_dn)?;
    require_setting("name_attribute", &settings.name_attribute.concat())?;
    if !settings.bind_dn.is_empty() {
        // RFC 4513 §5.1.2: a bind without a password would succeed unauthenticated, and searches would find no users.
        require_setting("bind_password", &settings.bind_password)?;
    }
    Ok(Box::new(Directory {
        settings,
        options,
        preferred_server: 0.into(),
    }))
}

#[async_trait]
impl AuthBackend for Directory {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<LookupResult, BackendError> {
        let mut connection = self.connect().await?;
        let Some((entry, name)) = self.find_entry(&mut connection, name, self.user_attributes()).await? else {
            return Ok(LookupResult::Unknown);
        };
        if entry::is_disabled(&entry, jiff::Timestamp::now()) {
            return Ok(LookupResult::Disabled(Box::new(self.user_from_entry(&entry, &name))));
        }
        if let Some(password) = password {
            let bind_result = connection.bind(&entry.dn, password).await?;
            if BIND_REJECTION_CODES.contains(&bind_result.rc) {
                tracing::debug!(target: "sources", dn = entry.dn, answer = %bind_result, "LDAP server rejected a password");
                return Ok(LookupResult::WrongPassword);
            } else if bind_result.rc != 0 {
                return Err(text!(
                    "the LDAP server failed to verify a password: {bound}",
                    bound = bind_result
                )
                .into());
            }
        }
        Ok(LookupResult::Accepted(Box::new(self.user_from_entry(&entry, &name))))
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), BackendError> {
        self.list_users(listing).await
    }

    async fn photo(&self, name: &str) -> Result<Option<Vec<u8>>, BackendError> {
        let attributes = &self.settings.photo_attribute;
        let mut connection = self.connect().await?;
        let found = self
            .find_entry(
                &mut connection,
                name,
                [&attributes[..], &self.user_attributes()].concat(),
            )
            .await?;
        Ok(found.and_then(|(entry, _)| attributes.iter().find_map(|attribute| entry::bytes(&entry, attribute))))
    }
}

impl Directory {
    /// Finds a user's entry and returns it along with the name as spelled in the directory.
    async fn find_entry(
        &self,
        connection: &mut Connection,
        name: &str,
        attributes: Vec<String>,
    ) -> Result<Option<(SearchEntry, String)>, BackendError> {
        let settings = &self.settings;
        let filter = format!(
            "(&{}{})",
            settings.user_filter,
            any_of(&settings.name_attribute, &ldap_escape(name))
        );
        let (entries, _) = connection
            .search(&settings.base_dn, &filter, &attributes, MAX_MATCHES)
            .await?;
        // LDAP servers match names more loosely than XMPP does, for example by ignoring some spaces.
        let mut matches = entries
            .into_iter()
            .filter(|entry| !entry::is_built_in(entry))
            .filter_map(|entry| {
                let spelling = self
                    .names(&entry)
                    .iter()
                    .find(|candidate| candidate.to_lowercase() == name.to_lowercase())?
                    .clone();
                Some((entry, spelling))
            });
        match (matches.next(), matches.next()) {
            (_, Some(_)) => Err(BackendError::ambiguous_name(name)),
            (found, None) => Ok(found),
        }
    }

    /// Returns an entry's usernames, taken from the first configured name attribute that it has.
    fn names<'a>(&self, entry: &'a SearchEntry) -> &'a [String] {
        let mut all = self
            .settings
            .name_attribute
            .iter()
            .map(|attribute| values(entry, attribute));
        all.find(|names| !names.is_empty()).unwrap_or_default()
    }

    /// Returns the attributes to request for a user entry.
    fn user_attributes(&self) -> Vec<String> {
        let settings = &self.settings;
        let configured = [
            &settings.name_attribute,
            &settings.display_name_attribute,
            &settings.email_attribute,
        ];
        let fixed = ["givenName", "sn"]
            .into_iter()
            .chain(entry::ID_ATTRIBUTES)
            .chain(STATUS_ATTRIBUTES)
            .chain(PASSWORD_VERSION_ATTRIBUTES)
            .chain(entry::TYPE_ATTRIBUTES);
        configured
            .into_iter()
            .flatten()
            .cloned()
            .chain(fixed.map(str::to_owned))
            .collect()
    }

    fn user_from_entry(&self, entry: &SearchEntry, name: &str) -> BackendUser {
        let full_name = first_value(entry, &self.settings.display_name_attribute);
        // Drop a given or family name that does not appear in the full name. It is probably outdated or deliberately
        // hidden, and storing it would let others find the user by that name.
        let part = |attribute| {
            Some(value(entry, attribute))
                .filter(|part| full_name.contains(part))
                .unwrap_or_default()
                .to_owned()
        };
        BackendUser {
            name: name.to_owned(),
            identity: entry::identity(entry),
            profile: Profile {
                full_name: full_name.to_owned(),
                given_name: part("givenName"),
                family_name: part("sn"),
                email: first_value(entry, &self.settings.email_attribute).to_owned(),
            },
            password_version: Some(crate::vcard::sanitize(first_value(entry, &PASSWORD_VERSION_ATTRIBUTES))),
            is_password_version_entry_wide: first_value(entry, &PASSWORD_VERSION_ATTRIBUTES[..PASSWORD_SPECIFIC_COUNT])
                .is_empty(),
            ..BackendUser::default()
        }
    }
}

/// Builds a filter for entries in which any of `attributes` matches `pattern` (RFC 4515).
fn any_of(attributes: &[String], pattern: &str) -> String {
    let filters: Vec<String> = attributes
        .iter()
        .map(|attribute| format!("({attribute}={pattern})"))
        .collect();
    format!("(|{})", filters.concat())
}
