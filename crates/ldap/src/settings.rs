//! Settings of directories. The system properties have them as JSON.

use std::{collections::BTreeMap, fmt, net::IpAddr, str::FromStr, time::Duration};

use ldap3::{ldap_escape, parse_filter};
use protocol::Jid;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use setting::{Check, DAY, Properties, StaticText};
use text::text;
use url::Url;

use crate::DirectoryError;

/// Settings of all directories.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Directories with the accounts of hosts, as JSON. The page of hosts and the command hearth directory set them.
    #[property("ldap.directories", "Directories, as JSON", text = DIRECTORIES)]
    pub directories: DirectoryList,
    /// Passwords for searches in the directories, as JSON: an object with the hosts as names.
    #[property("ldap.secrets", "Passwords for searches, as JSON", text = PASSWORDS)]
    pub passwords: BindPasswords,
    /// Interval at which groups are taken over from the directories. Sessions of people who have left a directory end
    /// then, too.
    #[property("ldap.refresh_secs", "Time between two comparisons", range = 60..=DAY)]
    #[default(Duration::from_secs(15 * 60))]
    pub refresh_interval: Duration,
}

/// Directory with the accounts of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectorySettings {
    /// The host.
    pub host: String,
    /// Addresses of the LDAP servers, separated by spaces. If one does not answer, the next one is used. `ldap://` is
    /// encrypted by StartTLS, except on this machine.
    pub urls: String,
    /// Allows `ldap://` without encryption. Everybody on the way can then read the passwords.
    pub allows_unencrypted: bool,
    /// DN of the account that searches for people; empty: anonymous.
    pub bind_dn: String,
    /// DN of the entry that contains the people.
    pub base_dn: String,
    /// Filter for people who may log in.
    pub user_filter: String,
    /// Attribute with the name of the account.
    pub name_attribute: String,
    /// Attribute with the full name, for the vCard.
    pub display_name_attribute: String,
    /// Attribute with the email address, for the vCard.
    pub email_attribute: String,
    /// Attribute with the photo, for the vCard.
    pub photo_attribute: String,
    /// DN of the entry that contains the groups; empty: groups are not taken over.
    pub group_base_dn: String,
    /// Filter for groups.
    pub group_filter: String,
}

impl Default for DirectorySettings {
    fn default() -> Self {
        Self {
            host: String::new(),
            urls: String::new(),
            allows_unencrypted: false,
            bind_dn: String::new(),
            base_dn: String::new(),
            user_filter: "(objectClass=person)".to_owned(),
            name_attribute: "uid".to_owned(),
            display_name_attribute: "cn".to_owned(),
            email_attribute: "mail".to_owned(),
            photo_attribute: "jpegPhoto".to_owned(),
            group_base_dn: String::new(),
            group_filter: "(|(objectClass=groupOfNames)(objectClass=posixGroup)(objectClass=group))".to_owned(),
        }
    }
}

impl DirectorySettings {
    /// Checks all values.
    ///
    /// # Errors
    /// For the first value that is not valid.
    pub fn check(&self) -> Result<(), DirectoryError> {
        let host = &self.host;
        if !Jid::from_parts(None, host, None).is_ok_and(|jid| jid.domain() == host) {
            return Err(DirectoryError::Failed(text!("\"{host}\" is not a domain")));
        }
        if self.base_dn.trim().is_empty() {
            return Err(DirectoryError::Failed(text!(
                "the DN of the entry with the people is missing"
            )));
        }
        self.servers()?;
        for filter in [&self.user_filter, &self.group_filter] {
            // The library also accepts one without parentheses, which cannot be a part of another filter.
            if !filter.starts_with('(') || parse_filter(filter).is_err() {
                return Err(DirectoryError::Failed(text!("{filter} is not an LDAP filter")));
            }
        }
        let attributes = [
            &self.name_attribute,
            &self.display_name_attribute,
            &self.email_attribute,
            &self.photo_attribute,
        ];
        match attributes.into_iter().find(|attribute| !is_attribute(attribute)) {
            Some(attribute) => Err(DirectoryError::Failed(text!(
                "\"{attribute}\" is not an LDAP attribute"
            ))),
            None => Ok(()),
        }
    }

    /// Addresses of the servers.
    pub(crate) fn servers(&self) -> Result<Vec<Url>, DirectoryError> {
        let wrong = |url: &str| DirectoryError::Failed(text!("\"{url}\" is not the address of an LDAP server"));
        let server = |text: &str| {
            let url = Url::parse(text).map_err(|_| wrong(text))?;
            let has_host = url.host_str().is_some_and(|host| !host.is_empty());
            let is_ldap = has_host && ["ldap", "ldaps"].contains(&url.scheme());
            is_ldap.then_some(url).ok_or_else(|| wrong(text))
        };
        let servers: Vec<Url> = self.urls.split_whitespace().map(server).collect::<Result<_, _>>()?;
        if servers.is_empty() {
            return Err(wrong(""));
        }
        Ok(servers)
    }

    /// Whether a connection to this server needs StartTLS.
    pub(crate) fn needs_starttls(&self, server: &Url) -> bool {
        server.scheme() == "ldap" && !self.allows_unencrypted && !is_this_machine(server)
    }

    /// Filter for the entry of one person (RFC 4515).
    pub(crate) fn filter_for(&self, name: &str) -> String {
        let (filter, attribute) = (&self.user_filter, &self.name_attribute);
        format!("(&{filter}({attribute}={}))", ldap_escape(name))
    }
}

fn is_attribute(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-;.".contains(&byte);
    !text.is_empty() && text.len() <= 100 && text.bytes().all(is_allowed)
}

fn is_this_machine(server: &Url) -> bool {
    let host = server.host_str().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

/// The directories of all hosts. Its text form is a list in JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryList(pub Vec<DirectorySettings>);

/// Passwords by host. Their text form is an object in JSON.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BindPasswords(pub BTreeMap<String, String>);

impl FromStr for DirectoryList {
    type Err = DirectoryError;

    fn from_str(text: &str) -> Result<Self, DirectoryError> {
        let list: Vec<DirectorySettings> = parse(text)?;
        for (position, directory) in list.iter().enumerate() {
            directory.check()?;
            if list[..position].iter().any(|other| other.host == directory.host) {
                let host = &directory.host;
                return Err(DirectoryError::Failed(text!("{host} has two directories")));
            }
        }
        Ok(Self(list))
    }
}

impl FromStr for BindPasswords {
    type Err = DirectoryError;

    fn from_str(text: &str) -> Result<Self, DirectoryError> {
        parse(text).map(Self)
    }
}

/// Parses JSON. Empty text is the default. The error does not repeat the text, which may be secret.
fn parse<T: Default + DeserializeOwned>(text: &str) -> Result<T, DirectoryError> {
    if text.trim().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_str(text).map_err(|_| DirectoryError::Failed(text!("this is not valid JSON for directories")))
}

impl fmt::Display for DirectoryList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_json(f, self.0.is_empty(), &self.0)
    }
}

impl fmt::Display for BindPasswords {
    /// Text form of the property, with the passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_json(f, self.0.is_empty(), &self.0)
    }
}

fn write_json(f: &mut fmt::Formatter<'_>, is_empty: bool, value: &impl Serialize) -> fmt::Result {
    if is_empty {
        return Ok(());
    }
    f.write_str(&serde_json::to_string(value).map_err(|_| fmt::Error)?)
}

impl fmt::Debug for BindPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

const DIRECTORIES: Check = Check {
    allowed: StaticText("lists of directories in JSON"),
    is_allowed: |text| text.parse::<DirectoryList>().is_ok(),
};
const PASSWORDS: Check = Check {
    allowed: StaticText("objects in JSON, with a password for each host"),
    is_allowed: |text| text.parse::<BindPasswords>().is_ok(),
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn directory() -> DirectorySettings {
        DirectorySettings {
            host: "example.org".to_owned(),
            urls: "ldaps://ldap.example.org".to_owned(),
            base_dn: "ou=people,dc=example,dc=org".to_owned(),
            ..DirectorySettings::default()
        }
    }

    #[test]
    fn names_cannot_change_the_filter() {
        for (name, expected) in [
            ("juliet", "(&(objectClass=person)(uid=juliet))"),
            ("*", "(&(objectClass=person)(uid=\\2a))"),
            ("a)(uid=*", "(&(objectClass=person)(uid=a\\29\\28uid=\\2a))"),
            ("a\\b\0", "(&(objectClass=person)(uid=a\\5cb\\00))"),
            ("zoë", "(&(objectClass=person)(uid=zoë))"),
        ] {
            let filter = directory().filter_for(name);
            assert_eq!(filter, expected);
            assert!(parse_filter(&filter).is_ok(), "{filter}");
        }
    }

    #[test]
    fn passwords_are_encrypted_unless_the_server_is_on_this_machine() {
        for (urls, needs_starttls) in [
            ("ldaps://ldap.example.org", false),
            ("ldap://ldap.example.org", true),
            ("ldap://localhost:3890", false),
            ("ldap://127.0.0.1", false),
            ("ldap://[::1]:389", false),
            ("ldap://localhost.example.org", true),
        ] {
            let mut directory = DirectorySettings {
                urls: urls.to_owned(),
                ..directory()
            };
            let server = directory.servers().unwrap().remove(0);
            assert_eq!(directory.needs_starttls(&server), needs_starttls, "{urls}");
            directory.allows_unencrypted = true;
            assert!(!directory.needs_starttls(&server), "{urls}");
        }
    }

    #[test]
    fn settings_are_read_as_they_are_written() {
        let list = DirectoryList(vec![directory()]);
        assert_eq!(list.to_string().parse(), Ok(list));
        assert_eq!("".parse(), Ok(DirectoryList::default()));
        let short = r#"[{"host": "example.org", "urls": "ldaps://a ldaps://b", "base_dn": "dc=org"}]"#;
        assert_eq!(short.parse::<DirectoryList>().unwrap().0[0].name_attribute, "uid");
        let passwords: BindPasswords = r#"{"example.org": "a,b\"c"}"#.parse().unwrap();
        assert_eq!(passwords.to_string().parse(), Ok(passwords.clone()));
        assert!(!format!("{passwords:?}").contains("a,b"));
    }

    #[test]
    fn wrong_settings_are_refused() {
        type Change = fn(&mut DirectorySettings);
        let changes: [Change; 10] = [
            |directory| directory.host.clear(),
            |directory| directory.host = "Example.org".to_owned(),
            |directory| directory.urls.clear(),
            |directory| directory.urls = "https://ldap.example.org".to_owned(),
            |directory| directory.urls = "ldap:".to_owned(),
            |directory| directory.base_dn.clear(),
            |directory| directory.user_filter = "(a=b".to_owned(),
            |directory| directory.user_filter = "a=b".to_owned(),
            |directory| directory.name_attribute = "uid=*)(a".to_owned(),
            |directory| directory.photo_attribute.clear(),
        ];
        assert_eq!(directory().check(), Ok(()));
        for change in changes {
            let mut wrong = directory();
            change(&mut wrong);
            assert!(wrong.check().is_err(), "{wrong:?}");
        }
        let twice = DirectoryList(vec![directory(), directory()]);
        assert!(twice.to_string().parse::<DirectoryList>().is_err());
    }
}
