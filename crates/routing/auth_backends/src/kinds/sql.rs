//! The SQL backend, which reads users from another application's database. Queries follow the conventions of Openfire's
//! JDBC providers.

use async_trait::async_trait;
use base::settings::{Catalogue, Check, Properties, Values};
use futures_util::{StreamExt, stream};
use i18n::{StaticText, Translatable, text};
use storage::{ForeignDatabase, ForeignRow};

use super::{ConnectOptions, Kind, OpenResult, TEXT, require_setting};
use crate::{
    AuthBackend, BackendError, BackendUser, Identity, Listing, LookupResult, Profile, SkippedEntry,
    interface::MAX_ENTRIES,
    password_hash::{self, PasswordChecker},
    report::MAX_SAMPLES,
};

pub(super) const KIND: Kind = Kind {
    name: "sql",
    label: StaticText("SQL database"),
    checks_passwords: true,
    precedes_local_accounts: false,
    main_setting_count: 5,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
struct Settings {
    /// For example, postgres://reader@db.example.org/shop, mysql://reader@db.example.org/shop or sqlite:/srv/shop.db.
    #[property("url", "Database URL", text = URL)]
    url: String,
    /// The password for the database user in the URL. That user only needs read access.
    #[property("password", "Database password", text = TEXT)]
    password: String,
    /// Returns the stored password in its first column, with ? as the placeholder for the account name. For example:
    /// SELECT password FROM users WHERE name = ?. The query can also return three optional columns. A column named
    /// disabled prevents the login if it is true. A column named login contains the name as stored, which keeps MySQL
    /// from treating zoe and zoë as the same user. A column named id contains the primary key, so that a new user
    /// cannot inherit the account of a former user with the same name.
    #[property("password_query", "Password query", text = TEXT, lines)]
    password_query: String,
    /// The default, auto, detects bcrypt, Argon2, PBKDF2 and SHA-crypt from the prefix of the stored hash. If you list
    /// several types, each one hashes the output of the previous one, as in Openfire.
    #[property("password_type", "Password hash type", list = password_hash::HASH_TYPE)]
    #[default(vec!["auto".to_owned()])]
    password_type: Vec<String>,
    /// For example, SELECT name FROM users. Without this query, accounts are created on their first login or incoming
    /// message.
    #[property("users_query", "User list query", text = TEXT, lines)]
    users_query: String,
    /// Returns the full name and the email address, in this order. Use ? for the account name.
    #[property("profile_query", "Profile query", text = TEXT, lines)]
    profile_query: String,
    /// Returns a user's groups, one per row. Use ? for the account name. Group members appear in each other's rosters.
    #[property("groups_query", "Groups query", text = TEXT, lines)]
    groups_query: String,
}

const URL: Check = Check {
    allowed: StaticText("a database URL without a password"),
    is_allowed: |url| {
        let user = url.split_once("//").and_then(|(_, rest)| rest.rsplit_once('@'));
        user.is_none_or(|(user, _)| !user.contains(':')) && !url.contains("password=")
    },
};

/// Maximum concurrent user lookups during a sync.
const LIST_CONCURRENCY: usize = 2;

struct Sql {
    settings: Settings,
    database: ForeignDatabase,
    passwords: PasswordChecker,
}

fn open(values: &Values, _: ConnectOptions) -> OpenResult {
    let settings: Settings = values.read();
    require_setting("url", &settings.url)?;
    require_setting("password_query", &settings.password_query)?;
    for query in [
        &settings.password_query,
        &settings.profile_query,
        &settings.groups_query,
    ] {
        if !query.is_empty() && !query.replace("'?'", "").contains('?') {
            return Err(text!("this query needs an unquoted ? in place of the name: {query}"));
        }
    }
    Ok(Box::new(Sql {
        database: ForeignDatabase::new(&settings.url, &settings.password)?,
        passwords: PasswordChecker::new(settings.password_type.clone()),
        settings,
    }))
}

#[async_trait]
impl AuthBackend for Sql {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<LookupResult, BackendError> {
        // Fetch up to two rows in order to detect an ambiguous name.
        let rows = self
            .run_query("password_query", &self.settings.password_query, name, 2)
            .await?
            .unwrap_or_default();
        let row = match &rows[..] {
            [] => return Ok(LookupResult::Unknown),
            [row] => row,
            _ => return Err(BackendError::ambiguous_name(name)),
        };
        let name = named_column(row, "login").unwrap_or(name);
        let identity = Identity::from_id(named_column(row, "id").unwrap_or_default());
        if is_disabled(row) {
            return Ok(LookupResult::Disabled(Box::new(BackendUser {
                name: name.to_owned(),
                identity,
                ..BackendUser::default()
            })));
        }
        let stored = column(row, 0);
        if let Some(password) = password
            && !self.passwords.is_correct(password, &stored).await?
        {
            return Ok(LookupResult::WrongPassword);
        }
        Ok(LookupResult::Accepted(Box::new(
            self.load_user(name, identity, &stored).await?,
        )))
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), BackendError> {
        let Some(rows) = self
            .run_query("users_query", &self.settings.users_query, "", MAX_ENTRIES + 1)
            .await?
        else {
            return Ok(());
        };
        if rows.len() > MAX_ENTRIES {
            return Err(BackendError::too_many_entries());
        }
        let responses = stream::iter(rows).map(|row| async move {
            let name = column(&row, 0);
            (self.find(&name, None).await, name)
        });
        let mut responses = responses.buffered(LIST_CONCURRENCY);
        while let Some((response, name)) = responses.next().await {
            match response {
                Ok(LookupResult::Accepted(user)) => listing.users.push(*user),
                Ok(LookupResult::Unknown) => listing.skipped.push(SkippedEntry::new(
                    &name,
                    text!("password_query returned no row for this name"),
                )),
                Ok(_) => listing.disabled.push(name),
                Err(error @ BackendError::UserSpecific(_)) => {
                    listing.skipped.push(SkippedEntry::new(&name, error.text()));
                }
                Err(error) => return Err(error),
            }
        }
        listing.is_complete = true;
        self.check_sample_hashes(&listing.users).await
    }
}

impl Sql {
    /// Samples the first few users, and fails if they have passwords but none is in a supported format.
    async fn check_sample_hashes(&self, users: &[BackendUser]) -> Result<(), BackendError> {
        let mut stored = Vec::new();
        for user in users.iter().take(MAX_SAMPLES) {
            let rows = self.database.rows(&self.settings.password_query, &user.name, 2).await?;
            stored.extend(rows.iter().map(|row| column(row, 0)).filter(|hash| !hash.is_empty()));
        }
        let is_usable = stored.is_empty() || stored.iter().any(|hash| self.passwords.is_plausible(hash));
        is_usable
            .then_some(())
            .ok_or_else(|| BackendError::UserSpecific(password_hash::unknown_format_error()))
    }

    async fn load_user(
        &self,
        name: &str,
        identity: Identity,
        stored_password: &str,
    ) -> Result<BackendUser, BackendError> {
        let profile = self
            .run_query("profile_query", &self.settings.profile_query, name, 2)
            .await?;
        let profile = profile.into_iter().flatten().next().unwrap_or_default();
        let groups = self
            .run_query(
                "groups_query",
                &self.settings.groups_query,
                name,
                storage::Groups::MAX_PER_HOST,
            )
            .await?;
        Ok(BackendUser {
            name: name.to_owned(),
            identity,
            profile: Profile {
                full_name: column(&profile, 0),
                email: column(&profile, 1),
                ..Profile::default()
            },
            groups: Some(groups.iter().flatten().map(|row| column(row, 0)).collect()),
            password_version: Some(password_hash::fingerprint(stored_password)),
            ..BackendUser::default()
        })
    }

    /// Runs `query` for `name`, or returns `None` if it is not configured. `setting` identifies the query in errors.
    async fn run_query(
        &self,
        setting: &str,
        query: &str,
        name: &str,
        max: usize,
    ) -> Result<Option<Vec<ForeignRow>>, BackendError> {
        match query {
            "" => Ok(None),
            _ => match self.database.rows(query, name, max).await {
                Ok(rows) => Ok(Some(rows)),
                Err(reason) => Err(text!("{reason} (in {setting})").into()),
            },
        }
    }
}

fn column(row: &ForeignRow, position: usize) -> String {
    row.get(position).map_or_default(|(_, value)| value.clone())
}

/// Looks up an optional column by name, skipping the password in the first column.
fn named_column<'a>(row: &'a ForeignRow, name: &str) -> Option<&'a str> {
    let found = row.iter().skip(1).find(|(column, _)| column == name);
    found.map(|(_, value)| value.as_str())
}

fn is_disabled(row: &ForeignRow) -> bool {
    let is_false = |value: &str| ["", "0", "f", "false", "n", "no"].contains(&&*value.to_lowercase());
    row.iter().any(|(name, value)| name == "disabled" && !is_false(value))
}
