//! An in-memory backend that tests can modify while it is in use.

use std::sync::Arc;

use async_trait::async_trait;
use auth_backends::{AccountSource, Answer, Listing, Person, SourceError};
use i18n::Text;
use parking_lot::Mutex;
use tokio::sync::RwLock;

use crate::world::{HOST, World};

#[derive(Clone, Default)]
pub(crate) struct FakeSource {
    pub(crate) state: Arc<Mutex<State>>,
    /// Lookups block while a test holds the write lock.
    pub(crate) gate: Arc<RwLock<()>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// Users and their passwords. Users without a password are disabled.
    people: Vec<(Person, Option<String>)>,
    pub(crate) is_away: bool,
    /// Makes listings fail after this many users.
    pub(crate) list_max: Option<usize>,
    /// Number of lookups received.
    pub(crate) questions: usize,
    pub(crate) seen_passwords: Vec<String>,
    /// Number of list requests received.
    pub(crate) lists: usize,
    /// Makes listings hang forever.
    pub(crate) is_endless: bool,
    /// The photo returned for every user. If `None`, photo requests fail.
    pub(crate) photo: Option<Vec<u8>>,
}

impl World {
    /// Configures empty fake backends with the given names, ahead of local accounts.
    pub(crate) fn fakes<const N: usize>(&self, names: [&str; N]) -> [FakeSource; N] {
        let fakes = names.map(|_| FakeSource::default());
        let boxed = fakes
            .iter()
            .map(|fake| Box::new(fake.clone()) as Box<dyn AccountSource>);
        self.sources
            .configure_with(HOST, names.into_iter().zip(boxed).collect());
        fakes
    }
}

impl FakeSource {
    /// Adds or replaces a user. A user without a password is disabled.
    pub(crate) fn set(&self, name: &str, password: Option<&str>) {
        self.remove(name);
        let person = Person {
            name: name.to_owned(),
            password_version: password.map(str::to_uppercase),
            groups: Some(Vec::new()),
            ..Person::default()
        };
        self.state.lock().people.push((person, password.map(str::to_owned)));
    }

    pub(crate) fn edit(&self, name: &str, change: impl FnOnce(&mut Person)) {
        let mut state = self.state.lock();
        change(&mut state.people.iter_mut().find(|(it, _)| it.name == name).unwrap().0);
    }

    pub(crate) fn remove(&self, name: &str) {
        self.state.lock().people.retain(|(person, _)| person.name != name);
    }
}

#[async_trait]
impl AccountSource for FakeSource {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<Answer, SourceError> {
        self.state.lock().questions += 1;
        drop(self.gate.read().await);
        let mut state = self.state.lock();
        state.seen_passwords.extend(password.map(str::to_owned));
        if state.is_away {
            return Err(Text::untranslated("the cable is cut").into());
        }
        Ok(match state.people.iter().find(|(person, _)| person.name == name) {
            None => Answer::Unknown,
            Some((person, None)) => Answer::Disabled(Box::new(person.clone())),
            Some((_, Some(known))) if password.is_some_and(|password| password != known) => Answer::Wrong,
            Some((person, _)) => Answer::Accepted(Box::new(person.clone())),
        })
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), SourceError> {
        self.list_now(listing)?;
        if self.state.lock().is_endless {
            std::future::pending::<()>().await;
        }
        listing.is_complete = true;
        Ok(())
    }

    async fn photo(&self, _: &str) -> Result<Option<Vec<u8>>, SourceError> {
        let photo = self.state.lock().photo.clone();
        Ok(Some(photo.ok_or_else(|| Text::untranslated("no photos today"))?))
    }
}

impl FakeSource {
    fn list_now(&self, listing: &mut Listing) -> Result<(), SourceError> {
        let mut state = self.state.lock();
        state.lists += 1;
        for (position, (person, password)) in state.people.iter().enumerate() {
            match password {
                _ if state.list_max == Some(position) => return Err(Text::untranslated("size limit").into()),
                Some(_) => listing.people.push(person.clone()),
                None => listing.disabled.push(person.name.clone()),
            }
        }
        Ok(())
    }
}
