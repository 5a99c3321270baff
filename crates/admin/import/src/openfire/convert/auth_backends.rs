//! Converts Openfire's LDAP and JDBC providers to Hearth's authentication backends.
//!
//! A provider is the Java class that Openfire is configured to use for one subsystem, such as authentication, users or
//! groups. Those whose names start with `Default` use Openfire's own tables and need no backend.

use i18n::{Text, text};

use super::Converter;
use crate::{
    openfire::{jdbc, properties::Properties},
    records::{Category, RecordPart},
};

type Settings = Vec<(String, String)>;

/// The authentication backends that replace Openfire's providers.
#[derive(Default)]
pub(super) struct Backends {
    /// Backend names and settings, in the order in which Openfire queries its providers.
    pub(super) all: Vec<(&'static str, Settings)>,
    /// Name of the backend that provides groups.
    pub(super) group_backend: Option<&'static str>,
}

impl Backends {
    /// Returns the backend for accounts that have no local password.
    pub(super) fn account_backend(&self) -> Option<&'static str> {
        self.all.first().map(|(name, _)| *name)
    }

    /// Yields the backends in reverse order, because each one is inserted at the front of the host's list.
    pub(super) fn into_parts(self) -> impl Iterator<Item = RecordPart> {
        self.all
            .into_iter()
            .rev()
            .map(|(name, settings)| RecordPart::AuthBackend {
                name: name.to_owned(),
                settings,
            })
    }
}

impl Converter<'_> {
    pub(super) fn convert_auth_backends(&mut self) -> Backends {
        let properties = &self.snapshot.properties;
        let mut backends = Backends::default();
        let uses_provider = |subsystem, prefix: &str| {
            properties
                .providers(subsystem)
                .iter()
                .any(|class| class.starts_with(prefix))
        };
        for provider in properties.providers("auth") {
            let (name, has_groups, settings) = match provider {
                _ if provider.starts_with("Default") || self.snapshot.options.stored_passwords => continue,
                "LdapAuthProvider" => (
                    "ldap",
                    uses_provider("group", "Ldap"),
                    self.ldap_settings(uses_provider("group", "Ldap")),
                ),
                "JDBCAuthProvider" => (
                    "sql",
                    uses_provider("group", "JDBC"),
                    self.sql_settings(uses_provider("user", "JDBC"), uses_provider("group", "JDBC")),
                ),
                _ => (
                    "",
                    false,
                    Err(text!(
                        "the provider has no equivalent: add an authentication backend, or import with \
                         --stored-passwords"
                    )),
                ),
            };
            match settings {
                Ok(mut settings) => {
                    // Openfire adds a group to rosters only if it was explicitly shared.
                    settings.push(("share_groups".to_owned(), false.to_string()));
                    backends.all.push((name, settings));
                    backends.group_backend = backends.group_backend.or(has_groups.then_some(name));
                    self.add_server_warning(text!(
                        "Passwords are verified by the authentication backend {name}. Test it with: hearth \
                         auth-backend test {host} {name}",
                        host = self.snapshot.jids.host()
                    ));
                }
                Err(reason) => self.report_skipped(Category::AuthBackends, reason, provider.to_owned()),
            }
        }

        // Report the remaining providers whose data is neither in Openfire's tables nor available through a backend.
        for subsystem in ["user", "group", "vcard", "admin", "lockout"] {
            let is_covered = |class: &&str| {
                let backend = if class.starts_with("Ldap") {
                    "ldap"
                } else if class.starts_with("JDBC") {
                    "sql"
                } else {
                    ""
                };
                // The Avatar Resizer plugin's delegate merely wraps the default provider.
                class.starts_with("Default")
                    || class.starts_with("Delegate")
                    || subsystem != "admin" && backends.all.iter().any(|(name, _)| *name == backend)
            };
            for provider in properties
                .providers(subsystem)
                .into_iter()
                .filter(|class| !is_covered(class))
            {
                let (category, reason) = match subsystem {
                    "admin" => (
                        Category::Administrators,
                        text!("the administrators are not in Openfire's database: add them with hearth admin grant"),
                    ),
                    _ => (
                        Category::AuthBackends,
                        text!("the provider's data is not in Openfire's database"),
                    ),
                };
                self.report_skipped(category, reason, provider.to_owned());
            }
        }
        backends
    }

    fn ldap_settings(&mut self, has_groups: bool) -> Result<Settings, Text> {
        let properties = &self.snapshot.properties;
        let get = |name: &str| properties.get(&format!("ldap.{name}"));
        let (hosts, base_dn) = get("host").zip(get("baseDN")).ok_or_else(incomplete_settings_error)?;
        let is_tls = get("sslEnabled").map_or(get("port") == Some("636"), |value| value.eq_ignore_ascii_case("true"));
        let scheme = if is_tls { "ldaps" } else { "ldap" };
        let port = get("port").map_or_default(|value| format!(":{value}"));
        let urls: Vec<_> = hosts
            .split([',', ' '])
            .filter(|value| !value.is_empty())
            .map(|host| format!("{scheme}://{host}{port}"))
            .collect();
        let is_unencrypted = !is_tls && !properties.is_true("ldap.startTlsEnabled");
        if is_unencrypted {
            self.report_altered(
                Category::AuthBackends,
                text!("passwords are sent to this backend unencrypted, as they were in Openfire"),
                "ldap".to_owned(),
            );
        }

        // Openfire settings that Hearth does not support. Each is listed with the values that match what Hearth does
        // anyway, and any other value is reported.
        let unsupported: [(_, &[_]); 5] = [
            ("alternateBaseDN", &[]),
            ("usernameSuffix", &[]),
            ("vcard-mapping", &[]),
            ("groupNameField", &["cn"]),
            ("groupMemberField", &["member", "uniquemember", "memberuid"]),
        ];
        let differs = |(name, compatible): &(&str, &[&str])| {
            get(name).is_some_and(|value| !compatible.contains(&&*value.to_lowercase()))
        };
        for (name, _) in unsupported.into_iter().filter(differs) {
            self.report_altered(
                Category::AuthBackends,
                text!("this setting has no equivalent"),
                format!("ldap.{name}"),
            );
        }

        // Openfire quotes the attribute values in a DN.
        let base_dn = base_dn.replace('"', "");
        let user = get("usernameField").unwrap_or("uid");
        let filter = |filter: &str| match filter.replace("{0}", "*") {
            filter if filter.starts_with('(') => format!("(&{filter})"),
            filter => format!("({filter})"),
        };
        Ok(settings([
            ("url", Some(urls.join(","))),
            ("allow_unencrypted", Some(is_unencrypted.to_string())),
            ("bind_dn", get("adminDN").map(|dn| dn.replace('"', ""))),
            ("bind_password", get("adminPassword").map(str::to_owned)),
            ("name_attribute", Some(user.to_owned())),
            (
                "user_filter",
                Some(filter(get("searchFilter").unwrap_or(&format!("{user}=*")))),
            ),
            ("display_name_attribute", get("nameField").map(ldap_attribute)),
            ("email_attribute", get("emailField").map(ldap_attribute)),
            ("group_base_dn", has_groups.then(|| base_dn.clone())),
            (
                "group_filter",
                if has_groups {
                    get("groupSearchFilter").map(filter)
                } else {
                    None
                },
            ),
            ("base_dn", Some(base_dn)),
        ]))
    }

    fn sql_settings(&self, has_users: bool, has_groups: bool) -> Result<Settings, Text> {
        let properties: &Properties = &self.snapshot.properties;
        let get = |name: &str| properties.get(name).map(str::to_owned);
        let (url, password) = if properties.is_true("jdbcAuthProvider.useConnectionProvider") {
            let database_setting = |name: &str| get(&format!("database.defaultProvider.{name}"));
            let unknown_url_error = || {
                text!(
                    "the backend uses Openfire's own database, whose URL is unknown: import from Openfire's \
                     directory"
                )
            };
            let jdbc_url = database_setting("serverURL").ok_or_else(unknown_url_error)?;
            jdbc::to_url(
                &jdbc_url,
                &database_setting("username").unwrap_or_default(),
                &database_setting("password").unwrap_or_default(),
            )?
        } else {
            jdbc::to_url(
                &get("jdbcProvider.connectionString").ok_or_else(incomplete_settings_error)?,
                "",
                "",
            )?
        };

        let get_if = |is_used: bool, name: &str| if is_used { get(name) } else { None };
        Ok(settings([
            ("url", Some(url)),
            ("password", Some(password)),
            (
                "password_query",
                Some(get("jdbcAuthProvider.passwordSQL").ok_or_else(incomplete_settings_error)?),
            ),
            (
                "password_type",
                Some(
                    get("jdbcAuthProvider.passwordType")
                        .unwrap_or_else(|| "plain".to_owned())
                        .to_lowercase(),
                ),
            ),
            ("users_query", get_if(has_users, "jdbcUserProvider.allUsersSQL")),
            ("profile_query", get_if(has_users, "jdbcUserProvider.loadUserSQL")),
            ("groups_query", get_if(has_groups, "jdbcGroupProvider.userGroupsSQL")),
        ]))
    }
}

/// Extracts the LDAP attribute from an Openfire field template such as `{cn}`. Falls back to `cn` if the template
/// combines several attributes.
fn ldap_attribute(field: &str) -> String {
    match field.matches('{').count() {
        0 | 1 => field.trim_matches(['{', '}', ' ']).to_owned(),
        _ => "cn".to_owned(),
    }
}

fn settings<const N: usize>(values: [(&str, Option<String>); N]) -> Settings {
    values
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect()
}

fn incomplete_settings_error() -> Text {
    text!("the provider's settings are incomplete: add an authentication backend manually")
}
