//! An in-memory backend that tests can modify while it is in use.

use std::sync::Arc;

use async_trait::async_trait;
use auth_backends::{AuthBackend, BackendError, BackendUser, Listing, LookupResult};
use i18n::Text;
use parking_lot::Mutex;
use tokio::sync::RwLock;

use crate::world::{HOST, World};

#[derive(Clone, Default)]
pub(crate) struct FakeBackend {
    pub(crate) state: Arc<Mutex<State>>,
    /// Lookups block while a test holds the write lock.
    pub(crate) gate: Arc<RwLock<()>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// Users and their passwords. Users without a password are disabled.
    users: Vec<(BackendUser, Option<String>)>,
    pub(crate) is_unavailable: bool,
    /// Makes listings fail after this many users.
    pub(crate) list_max: Option<usize>,
    /// Number of lookups received.
    pub(crate) lookups: usize,
    pub(crate) seen_passwords: Vec<String>,
    /// Number of list requests received.
    pub(crate) lists: usize,
    /// Makes listings hang forever.
    pub(crate) list_hangs: bool,
    /// The photo returned for every user. If `None`, photo requests fail.
    pub(crate) photo: Option<Vec<u8>>,
}

impl World {
    /// Configures empty fake backends with the given names, ahead of local accounts.
    pub(crate) fn fakes<const N: usize>(&self, names: [&str; N]) -> [FakeBackend; N] {
        let fakes = names.map(|_| FakeBackend::default());
        let boxed = fakes.iter().map(|fake| Box::new(fake.clone()) as Box<dyn AuthBackend>);
        self.backends
            .configure_with(HOST, names.into_iter().zip(boxed).collect());
        fakes
    }
}

impl FakeBackend {
    /// Adds or replaces a user. A user without a password is disabled.
    pub(crate) fn set(&self, name: &str, password: Option<&str>) {
        self.remove(name);
        let user = BackendUser {
            name: name.to_owned(),
            password_version: password.map(str::to_uppercase),
            groups: Some(Vec::new()),
            ..BackendUser::default()
        };
        self.state.lock().users.push((user, password.map(str::to_owned)));
    }

    pub(crate) fn edit(&self, name: &str, change: impl FnOnce(&mut BackendUser)) {
        let mut state = self.state.lock();
        change(&mut state.users.iter_mut().find(|(it, _)| it.name == name).unwrap().0);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.state.lock().users.retain(|(user, _)| user.name != name);
    }
}

#[async_trait]
impl AuthBackend for FakeBackend {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<LookupResult, BackendError> {
        self.state.lock().lookups += 1;
        drop(self.gate.read().await);
        let mut state = self.state.lock();
        state.seen_passwords.extend(password.map(str::to_owned));
        if state.is_unavailable {
            return Err(Text::untranslated("the cable is cut").into());
        }
        Ok(match state.users.iter().find(|(user, _)| user.name == name) {
            None => LookupResult::Unknown,
            Some((user, None)) => LookupResult::Disabled(Box::new(user.clone())),
            Some((_, Some(known))) if password.is_some_and(|password| password != known) => LookupResult::WrongPassword,
            Some((user, _)) => LookupResult::Accepted(Box::new(user.clone())),
        })
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), BackendError> {
        self.list_now(listing)?;
        if self.state.lock().list_hangs {
            std::future::pending::<()>().await;
        }
        listing.is_complete = true;
        Ok(())
    }

    async fn photo(&self, _: &str) -> Result<Option<Vec<u8>>, BackendError> {
        let photo = self.state.lock().photo.clone();
        Ok(Some(photo.ok_or_else(|| Text::untranslated("no photos today"))?))
    }
}

impl FakeBackend {
    fn list_now(&self, listing: &mut Listing) -> Result<(), BackendError> {
        let mut state = self.state.lock();
        state.lists += 1;
        for (position, (user, password)) in state.users.iter().enumerate() {
            match password {
                _ if state.list_max == Some(position) => return Err(Text::untranslated("size limit").into()),
                Some(_) => listing.users.push(user.clone()),
                None => listing.disabled.push(user.name.clone()),
            }
        }
        Ok(())
    }
}
