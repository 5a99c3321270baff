//! Requests to one directory.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use auth::DirectoryAnswer;
use ldap3::{Ldap, Scope, SearchEntry, SearchOptions, SearchResult};
use parking_lot::Mutex;
use protocol::Jid;
use rustls::ClientConfig;
use text::text;
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    DirectoryError, DirectorySettings, TlsSource,
    connection::search_failed,
    entry::{PASSWORD_CHANGED, STATUS, bytes, is_disabled, password_changed_at, value, values},
    outage::Outage,
};

/// Maximum number of connections to a directory. Further requests wait.
const CONNECTIONS_MAX: usize = 16;
/// Timeout for a request, waiting included. Clients give up after 15 to 30 seconds without an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the trusted authorities are read again.
const TLS_AGE_MAX: Duration = Duration::from_secs(600);
/// Number of users and groups in a sample.
const SAMPLE_MAX: usize = 20;
/// Maximum size of a photo. Greater ones are left out.
const PHOTO_BYTES_MAX: usize = 96 * 1024;

/// Result codes of a bind with a wrong password, or without permission (RFC 4511 §4.1.9).
const REFUSED: [u32; 5] = [19, 48, 49, 50, 53];
/// Result code of a search that has found more entries than requested.
const SIZE_LIMIT_EXCEEDED: u32 = 4;

/// The directory of a host.
pub struct Directory {
    pub(crate) settings: DirectorySettings,
    pub(crate) bind_password: String,
    tls_source: TlsSource,
    /// The last TLS configuration, with the time at which it was read.
    tls: Mutex<Option<(Instant, Arc<ClientConfig>)>>,
    connections: Semaphore,
    pub(crate) outage: Outage,
}

/// People and groups that the settings of a directory find.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectorySample {
    /// Names of some accounts.
    pub users: Vec<String>,
    /// Number of found entries without a usable name.
    pub unnamed: usize,
    /// Names of some groups.
    pub groups: Vec<String>,
}

/// Data about a person, for the vCard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    /// Full name; empty if it is unknown.
    pub name: String,
    /// Email address; empty if it is unknown.
    pub email: String,
    /// Photo, with its media type.
    pub photo: Option<(&'static str, Vec<u8>)>,
}

impl Directory {
    pub(crate) fn new(settings: DirectorySettings, bind_password: String, tls_source: TlsSource) -> Self {
        Self {
            settings,
            bind_password,
            tls_source,
            tls: Mutex::default(),
            connections: Semaphore::new(CONNECTIONS_MAX),
            outage: Outage::default(),
        }
    }

    /// The host.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.settings.host
    }

    /// Asks about an account, and checks its password if there is one.
    ///
    /// # Errors
    /// If the directory does not answer, or several entries have the name.
    #[crate::boxed]
    pub async fn ask(&self, localpart: &str, password: Option<&str>) -> Result<DirectoryAnswer, DirectoryError> {
        self.within(REQUEST_TIMEOUT, self.ask_now(localpart, password)).await
    }

    async fn ask_now(&self, localpart: &str, password: Option<&str>) -> Result<DirectoryAnswer, DirectoryError> {
        let mut ldap = self.connect().await?;
        let attributes = [&STATUS[..], &PASSWORD_CHANGED].concat();
        let found = self.find(&mut ldap, localpart, &attributes).await?;
        let Some(password) = password else {
            return Ok(match found {
                None => DirectoryAnswer::Unknown,
                Some(entry) if is_disabled(&entry) => DirectoryAnswer::Disabled,
                Some(entry) => accepted(&entry),
            });
        };
        // RFC 4513 §5.1.2: a bind without a password succeeds without checking anything.
        if password.is_empty() {
            return Ok(DirectoryAnswer::WrongPassword);
        }
        // Without an entry, the server has the same work, so that the time does not show who exists.
        let dn = found.as_ref().map_or(&self.settings.base_dn, |entry| &entry.dn);
        let bound = ldap.simple_bind(dn, password).await;
        let bound =
            bound.map_err(|error| DirectoryError::Failed(text!("the directory did not check a password: {error}")))?;
        match (found, bound.rc) {
            (None, _) => Ok(DirectoryAnswer::Unknown),
            (Some(entry), code) if code == 0 || REFUSED.contains(&code) => Ok(if is_disabled(&entry) {
                DirectoryAnswer::Disabled
            } else if code == 0 {
                accepted(&entry)
            } else {
                tracing::debug!(target: "ldap", dn = entry.dn, answer = %bound, "the directory refused a password");
                DirectoryAnswer::WrongPassword
            }),
            _ => Err(DirectoryError::Failed(text!(
                "the directory did not check a password: {bound}"
            ))),
        }
    }

    /// Reads the data for a person's vCard. `None` if the directory does not have the person.
    ///
    /// # Errors
    /// If the directory does not answer, or several entries have the name.
    #[crate::boxed]
    pub async fn profile(&self, localpart: &str) -> Result<Option<Profile>, DirectoryError> {
        let settings = &self.settings;
        let [name, email, photo] = [
            &settings.display_name_attribute,
            &settings.email_attribute,
            &settings.photo_attribute,
        ]
        .map(String::as_str);
        let read = async {
            let mut ldap = self.connect().await?;
            self.find(&mut ldap, localpart, &[name, email, photo]).await
        };
        let found = self.within(REQUEST_TIMEOUT, read).await?;
        Ok(found.map(|entry| Profile {
            name: value(&entry, name).to_owned(),
            email: value(&entry, email).to_owned(),
            photo: bytes(&entry, photo).and_then(|photo| Some((media_type(&photo)?, photo))),
        }))
    }

    /// Looks for some users and groups, to test the settings.
    ///
    /// # Errors
    /// If the directory does not answer, or refuses a search.
    #[crate::boxed]
    pub async fn sample(&self) -> Result<DirectorySample, DirectoryError> {
        self.within(REQUEST_TIMEOUT, async {
            let settings = &self.settings;
            let mut ldap = self.connect().await?;
            let attribute = settings.name_attribute.as_str();
            let users = first(
                &mut ldap,
                &settings.base_dn,
                &settings.user_filter,
                &[attribute],
                SAMPLE_MAX,
            )
            .await?;
            let names: Vec<String> = users.iter().filter_map(|entry| self.localpart_of(entry)).collect();
            let mut sample = DirectorySample {
                unnamed: users.len() - names.len(),
                users: names,
                groups: Vec::new(),
            };
            if !settings.group_base_dn.is_empty() {
                let (base, filter) = (&settings.group_base_dn, &settings.group_filter);
                let groups = first(&mut ldap, base, filter, &["cn"], SAMPLE_MAX).await?;
                sample.groups = groups.iter().map(|entry| value(entry, "cn").to_owned()).collect();
            }
            Ok(sample)
        })
        .await
    }

    /// The localpart for an entry; `None` if it has no usable name.
    pub(crate) fn localpart_of(&self, entry: &SearchEntry) -> Option<String> {
        self.prepared(value(entry, &self.settings.name_attribute))
    }

    fn prepared(&self, name: &str) -> Option<String> {
        let jid = Jid::from_parts(Some(name), self.host(), None).ok()?;
        jid.local().map(str::to_owned)
    }

    /// Finds the entry of an account. Servers compare names more loosely than XMPP does, so the name is compared again.
    async fn find(
        &self,
        ldap: &mut Ldap,
        localpart: &str,
        attributes: &[&str],
    ) -> Result<Option<SearchEntry>, DirectoryError> {
        let settings = &self.settings;
        let mut wanted = vec![settings.name_attribute.as_str()];
        wanted.extend(attributes);
        let found = first(ldap, &settings.base_dn, &settings.filter_for(localpart), &wanted, 2).await?;
        let is_meant = |entry: &SearchEntry| {
            let mut names = values(entry, &settings.name_attribute).iter();
            names.any(|name| self.prepared(name).as_deref() == Some(localpart))
        };
        let mut found = found.into_iter().filter(is_meant);
        match (found.next(), found.next()) {
            (_, Some(_)) => Err(DirectoryError::Ambiguous(localpart.to_owned())),
            (entry, None) => Ok(entry),
        }
    }

    /// Waits for a free connection, and limits the time of a request.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, DirectoryError>>,
    ) -> Result<T, DirectoryError> {
        let work = async {
            let _permit = self.connections.acquire().await.expect("it is never closed");
            request.await
        };
        let answer = timeout(limit, work).await;
        answer.unwrap_or_else(|_| Err(DirectoryError::Failed(text!("the directory takes too long to answer"))))
    }

    /// The TLS configuration, with the trusted authorities.
    pub(crate) fn tls(&self) -> Result<Arc<ClientConfig>, String> {
        let mut last = self.tls.lock();
        if let Some((read_at, tls)) = &*last
            && read_at.elapsed() < TLS_AGE_MAX
        {
            return Ok(Arc::clone(tls));
        }
        let tls = (self.tls_source)()?;
        *last = Some((Instant::now(), Arc::clone(&tls)));
        Ok(tls)
    }
}

fn accepted(entry: &SearchEntry) -> DirectoryAnswer {
    DirectoryAnswer::Accepted {
        password_changed_at: password_changed_at(entry),
    }
}

/// Returns the first entries that a search finds, in no order.
async fn first(
    ldap: &mut Ldap,
    base: &str,
    filter: &str,
    attributes: &[&str],
    max: usize,
) -> Result<Vec<SearchEntry>, DirectoryError> {
    let attributes: Vec<String> = attributes.iter().map(|&attribute| attribute.to_owned()).collect();
    let options = SearchOptions::new().sizelimit(i32::try_from(max).unwrap_or(i32::MAX));
    let search = ldap.with_search_options(options);
    let found = search.search(base, Scope::Subtree, filter, attributes).await;
    let SearchResult(entries, result) = found.map_err(|error| search_failed(&error))?;
    if result.rc != SIZE_LIMIT_EXCEEDED {
        result.non_error().map_err(|error| search_failed(&error))?;
    }
    Ok(entries.into_iter().map(SearchEntry::construct).collect())
}

/// Media type of a photo; `None` if it is too large or of another kind.
fn media_type(photo: &[u8]) -> Option<&'static str> {
    let kinds: [(&[u8], _); 2] = [(&[0xff, 0xd8, 0xff], "image/jpeg"), (b"\x89PNG", "image/png")];
    let found = kinds.into_iter().find(|(start, _)| photo.starts_with(start));
    found.filter(|_| photo.len() <= PHOTO_BYTES_MAX).map(|(_, kind)| kind)
}
