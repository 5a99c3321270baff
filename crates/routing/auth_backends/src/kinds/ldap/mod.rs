//! Accounts in an LDAP directory, such as OpenLDAP or Active Directory. For a login, the server searches for the entry
//! of the person, and binds as that entry with the password.

mod connection;
mod entry;
mod groups;
mod listing;

use async_trait::async_trait;
use base::settings::{Catalogue, Check, Properties, Values};
use i18n::{StaticText, text};
use ldap3::{SearchEntry, ldap_escape, parse_filter};
use url::Url;

use super::{Kind, Network, Opened, TEXT, required};
use crate::{AccountSource, Answer, Listing, Person, Profile, SourceError, json_client::Encryption};
use connection::Connection;
use entry::{PASSWORD_CHANGED, PASSWORD_ONLY, STATUS, first_value, value, values};

pub(super) const KIND: Kind = Kind {
    name: "ldap",
    label: StaticText("LDAP or Active Directory"),
    checks_passwords: true,
    comes_first: true,
    main_settings: 5,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[effects(LastingAccess, FullControl, Outbound)]
struct Settings {
    /// For example, ldaps://ldap.example.org. If a server does not respond, the next one is used.
    #[property("url", "Addresses of the LDAP servers", list = URL)]
    urls: Vec<Url>,
    /// Such as ou=people,dc=example,dc=org.
    #[property("base_dn", "People: base DN", text = TEXT)]
    base_dn: String,
    /// Use a read-only account. Empty: search anonymously.
    #[property("bind_dn", "Search account: bind DN", text = TEXT)]
    bind_dn: String,
    /// It is stored encrypted.
    #[property("bind_password", "Search account: password", text = TEXT)]
    bind_password: String,
    /// Members of a group see each other in their rosters. Empty: groups are not imported.
    #[property("group_base_dn", "Groups: base DN", text = TEXT)]
    group_base_dn: String,
    /// Only matching groups are imported. They include the members of nested groups.
    #[property("group_filter", "Groups: filter", text = FILTER)]
    #[default(groups::ANY_GROUP.to_owned())]
    group_filter: String,
    /// Only people who match this filter get an account.
    #[property("user_filter", "People: filter", text = FILTER)]
    #[default("(objectClass=person)".to_owned())]
    user_filter: String,
    /// The first of these attributes that an entry has is used.
    #[property("name_attribute", "People: account name attribute", list = ATTRIBUTE)]
    #[default(vec!["sAMAccountName".to_owned(), "uid".to_owned()])]
    name_attribute: Vec<String>,
    /// For rosters and the vCard. Empty: people choose it themselves.
    #[property("display_name_attribute", "People: full name attribute", list = ATTRIBUTE)]
    #[default(vec!["displayName".to_owned(), "cn".to_owned()])]
    display_name_attribute: Vec<String>,
    /// For the vCard. Empty: people choose it themselves.
    #[property("email_attribute", "People: email attribute", list = ATTRIBUTE)]
    #[default(vec!["mail".to_owned()])]
    email_attribute: Vec<String>,
    /// For the vCard. Empty: people choose it themselves.
    #[property("photo_attribute", "People: photo attribute", list = ATTRIBUTE)]
    #[default(vec!["thumbnailPhoto".to_owned(), "jpegPhoto".to_owned()])]
    photo_attribute: Vec<String>,
    #[properties]
    encryption: Encryption,
}

const URL: Check = Check {
    allowed: StaticText("addresses that begin with ldaps:// or ldap://, without a password"),
    is_allowed: |text| {
        let is_server =
            |url: Url| ["ldap", "ldaps"].contains(&url.scheme()) && url.host_str().is_some_and(|host| !host.is_empty());
        !text.contains(['@', '?']) && Url::parse(text).is_ok_and(is_server)
    },
};
const FILTER: Check = Check {
    allowed: StaticText("LDAP filters in parentheses"),
    is_allowed: |text| text.starts_with('(') && text.matches('(').count() <= 200 && parse_filter(text).is_ok(),
};
const ATTRIBUTE: Check = Check {
    allowed: StaticText("names of LDAP attributes"),
    is_allowed: |text| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-;.".contains(&byte))
    },
};

/// Result codes of a bind with a wrong password, or without permission (RFC 4511 §4.1.9).
const REFUSED: [u32; 5] = [19, 48, 49, 50, 53];
/// Entries that are read for one name. More than one can match it loosely.
const MATCHES_MAX: usize = 10;

struct Directory {
    settings: Settings,
    network: Network,
    /// Position of the server that has answered last. It is tried first.
    preferred: std::sync::atomic::AtomicUsize,
}

fn open(values: &Values, network: Network) -> Opened {
    let settings: Settings = values.read();
    required("url", settings.urls.first().map_or("", Url::as_str))?;
    required("base_dn", &settings.base_dn)?;
    required("name_attribute", &settings.name_attribute.concat())?;
    if !settings.bind_dn.is_empty() {
        // RFC 4513 §5.1.2: such a bind would succeed, and find nobody.
        required("bind_password", &settings.bind_password)?;
    }
    Ok(Box::new(Directory {
        settings,
        network,
        preferred: 0.into(),
    }))
}

#[async_trait]
impl AccountSource for Directory {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<Answer, SourceError> {
        let mut connection = self.connect().await?;
        let Some((entry, name)) = self.entry(&mut connection, name, self.person_attributes()).await? else {
            return Ok(Answer::Unknown);
        };
        if entry::is_disabled(&entry, jiff::Timestamp::now()) {
            return Ok(Answer::Disabled(Box::new(self.person(&entry, &name))));
        }
        if let Some(password) = password {
            let bound = connection.bind(&entry.dn, password).await?;
            if REFUSED.contains(&bound.rc) {
                tracing::debug!(target: "sources", dn = entry.dn, answer = %bound, "the directory refused a password");
                return Ok(Answer::Wrong);
            } else if bound.rc != 0 {
                return Err(text!("the directory did not check a password: {bound}").into());
            }
        }
        Ok(Answer::Accepted(Box::new(self.person(&entry, &name))))
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), SourceError> {
        self.read_everybody(listing).await
    }

    async fn photo(&self, name: &str) -> Result<Option<Vec<u8>>, SourceError> {
        let (attributes, mut connection) = (&self.settings.photo_attribute, self.connect().await?);
        let found = self
            .entry(
                &mut connection,
                name,
                [&attributes[..], &self.person_attributes()].concat(),
            )
            .await?;
        Ok(found.and_then(|(entry, _)| attributes.iter().find_map(|attribute| entry::bytes(&entry, attribute))))
    }
}

impl Directory {
    /// Finds the entry of a person, and the name as it is written there.
    async fn entry(
        &self,
        connection: &mut Connection,
        name: &str,
        attributes: Vec<String>,
    ) -> Result<Option<(SearchEntry, String)>, SourceError> {
        let settings = &self.settings;
        let filter = format!(
            "(&{}{})",
            settings.user_filter,
            any_of(&settings.name_attribute, &ldap_escape(name))
        );
        let (entries, _) = connection
            .search(&settings.base_dn, &filter, &attributes, MATCHES_MAX)
            .await?;
        // Servers compare names more loosely than XMPP does: they ignore some spaces, for example.
        let mut meant = entries
            .into_iter()
            .filter(|entry| !entry::is_built_in(entry))
            .filter_map(|entry| {
                let written = self
                    .names(&entry)
                    .iter()
                    .find(|known| known.to_lowercase() == name.to_lowercase())?
                    .clone();
                Some((entry, written))
            });
        match (meant.next(), meant.next()) {
            (_, Some(_)) => Err(SourceError::ambiguous(name)),
            (found, None) => Ok(found),
        }
    }

    fn names<'a>(&self, entry: &'a SearchEntry) -> &'a [String] {
        let mut all = self
            .settings
            .name_attribute
            .iter()
            .map(|attribute| values(entry, attribute));
        all.find(|names| !names.is_empty()).unwrap_or_default()
    }

    fn person_attributes(&self) -> Vec<String> {
        let settings = &self.settings;
        let chosen = [
            &settings.name_attribute,
            &settings.display_name_attribute,
            &settings.email_attribute,
        ];
        let fixed = ["givenName", "sn"]
            .into_iter()
            .chain(entry::IDS)
            .chain(STATUS)
            .chain(PASSWORD_CHANGED)
            .chain(entry::KIND);
        chosen
            .into_iter()
            .flatten()
            .cloned()
            .chain(fixed.map(str::to_owned))
            .collect()
    }

    fn person(&self, entry: &SearchEntry, name: &str) -> Person {
        let full_name = first_value(entry, &self.settings.display_name_attribute);
        // A part that the full name does not have is outdated, or not wanted. Searches would still find it.
        let part = |attribute| {
            Some(value(entry, attribute))
                .filter(|part| full_name.contains(part))
                .unwrap_or_default()
                .to_owned()
        };
        Person {
            name: name.to_owned(),
            identity: entry::identity(entry),
            profile: Profile {
                full_name: full_name.to_owned(),
                given_name: part("givenName"),
                family_name: part("sn"),
                email: first_value(entry, &self.settings.email_attribute).to_owned(),
            },
            password_version: Some(crate::vcard::clean(first_value(entry, &PASSWORD_CHANGED))),
            is_password_version_coarse: first_value(entry, &PASSWORD_CHANGED[..PASSWORD_ONLY]).is_empty(),
            ..Person::default()
        }
    }
}

/// Filter for entries in which one of the attributes matches a pattern (RFC 4515).
fn any_of(attributes: &[String], pattern: &str) -> String {
    let filters: Vec<String> = attributes
        .iter()
        .map(|attribute| format!("({attribute}={pattern})"))
        .collect();
    format!("(|{})", filters.concat())
}
