//! Tests for administrative operations, run against a real database and a fake session layer that records its calls.
#![allow(clippy::unwrap_used, missing_docs)]

mod account_data;
mod accounts;
mod admission;
mod announcements;
mod archive;
mod backends;
mod backup;
mod blocklist;
mod bulk_actions;
mod cluster;
mod cluster_views;
mod compliance;
mod components;
mod connection_failures;
mod console;
mod devices;
mod files;
mod floods;
mod groups;
mod hosts;
mod invitations;
mod lockouts;
mod mail;
mod migration;
mod passwords;
mod permissions;
mod properties;
mod pubsub;
mod recovery;
mod registrations;
mod remote_servers;
mod reports;
mod rooms;
mod second_factor;
mod secrets;
mod senders;
mod tokens;
mod transfer;
mod warnings;
mod xep0227;

use std::{
    ops::Deref,
    sync::{Arc, Mutex, OnceLock},
};

use auth::{Authenticator, SystemRandom};
use futures_util::TryStreamExt;
use import::accounts::ExportAccount;
use ops::{
    Actor, Role, Services,
    accounts::{AccountLock, AddAccount, LockAccount, Password},
    sessions::{ControlFuture, SessionControl, SessionInfo, TryControlFuture},
};
use protocol::{Element, Jid};
use router::SharedSubscription;
use storage::{AccountId, Clock, HostId, Options, Storage, SystemClock};
use testkit_ops::Parts;

/// A node's administrative services, without any networking.
struct Fixture {
    services: Services,
    parts: Parts,
    live: Arc<FakeSessions>,
}

/// Reports three fixed sessions and records the calls it receives.
#[derive(Default)]
struct FakeSessions {
    closed: Mutex<Vec<String>>,
    revoked: Mutex<Vec<String>>,
    announced_deletions: Mutex<Vec<String>>,
    evicted: Mutex<Vec<String>>,
    sharing_changes: Mutex<usize>,
    /// If set, each group change records the latest audit entry's outcome in `outcomes`.
    storage: OnceLock<Storage>,
    outcomes: Mutex<Vec<Option<String>>>,
    /// The JID and XML payload of each request made on behalf of an account or service.
    changed: Mutex<Vec<(String, String)>>,
    new_contacts: Mutex<Vec<(String, String)>>,
}

impl SessionControl for FakeSessions {
    fn list(&self) -> Vec<SessionInfo> {
        ["b@one.example/x", "a@one.example/x", "c@two.example/x"]
            .map(session)
            .into()
    }

    fn add_presence(&self, session: &mut SessionInfo) {
        session.status = Some(format!("{} is here", session.jid));
    }

    fn senders(&self) -> TryControlFuture<'_, antispam::SenderList> {
        Box::pin(std::future::ready(Ok(Default::default())))
    }

    fn is_bound(&self, full: &Jid) -> bool {
        self.list().iter().any(|session| session.jid == full.as_str())
    }

    fn close(&self, jid: &Jid, _: &str) -> usize {
        self.closed.lock().unwrap().push(jid.to_string());
        1
    }

    fn access_changed<'a>(&'a self, account: &'a Jid, _: AccountId) -> ControlFuture<'a, usize> {
        self.revoked.lock().unwrap().push(account.to_string());
        Box::pin(std::future::ready(1))
    }

    fn announce_deletion<'a>(&'a self, account: &'a Jid, _: AccountId) -> ControlFuture<'a> {
        self.announced_deletions.lock().unwrap().push(account.to_string());
        Box::pin(std::future::ready(()))
    }

    fn announce_host_deletion<'a>(&'a self, _: HostId, domain: &'a str) -> ControlFuture<'a> {
        self.announced_deletions.lock().unwrap().push(domain.to_owned());
        Box::pin(std::future::ready(()))
    }

    fn evict_account(&self, account: &Jid) {
        self.evicted.lock().unwrap().push(account.to_string());
    }

    fn make_contacts<'a>(&'a self, new: (AccountId, &'a Jid), inviter: (AccountId, &'a Jid)) -> ControlFuture<'a> {
        let pair = (new.1.to_string(), inviter.1.to_string());
        self.new_contacts.lock().unwrap().push(pair);
        Box::pin(std::future::ready(()))
    }

    fn notify_shared_rosters_changed(&self) -> ControlFuture<'_> {
        *self.sharing_changes.lock().unwrap() += 1;
        Box::pin(async {
            if let Some(storage) = self.storage.get() {
                let last = storage.audit().list(&storage::AuditFilter::default(), 1).await.unwrap();
                self.outcomes.lock().unwrap().push(last[0].outcome.clone());
            }
        })
    }

    fn request_as_account<'a>(&'a self, account: &'a Jid, _: AccountId, payload: Element) -> TryControlFuture<'a> {
        self.changed
            .lock()
            .unwrap()
            .push((account.to_string(), payload.to_xml()));
        Box::pin(std::future::ready(Ok(())))
    }

    fn request_as_host<'a>(&'a self, host: &'a str, payload: Element) -> TryControlFuture<'a> {
        self.changed.lock().unwrap().push((host.to_owned(), payload.to_xml()));
        Box::pin(std::future::ready(Ok(())))
    }

    fn shared_contacts(&self, _: &Jid) -> Vec<(Jid, SharedSubscription)> {
        let share = SharedSubscription {
            to: true,
            from: true,
            groups: vec!["Staff".to_owned()],
            name: String::new(),
        };
        vec![("shared@one.example".parse().unwrap(), share)]
    }
}

fn session(jid: &str) -> SessionInfo {
    SessionInfo {
        jid: jid.into(),
        address: "127.0.0.1:1".into(),
        encrypted: true,
        mechanism: "PLAIN".into(),
        ..SessionInfo::default()
    }
}

/// Creates an in-memory database with two hosts and no accounts.
async fn fixture() -> Fixture {
    let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
    storage.hosts().seed(&["one.example", "two.example"]).await.unwrap();
    Fixture::from_storage(storage, Arc::new(SystemClock)).await
}

/// A lock with no reason and no expiry.
const PERMANENT_LOCK: AccountLock = AccountLock {
    reason: None,
    until: None,
};

fn lock_request(jid: &str, lock: &AccountLock) -> LockAccount {
    let AccountLock { reason, until } = lock.clone();
    LockAccount {
        jid: jid.to_owned(),
        reason,
        until,
        delete_pending: false,
    }
}

fn local() -> Actor {
    Actor::Local { user: "root".into() }
}

/// Returns an actor for an account with the given role.
fn administrator(jid: &str, role: Role) -> Actor {
    Actor::Account {
        jid: jid.parse().unwrap(),
        role,
        address: None,
    }
}

fn reader() -> Actor {
    administrator("reader@one.example", Role::ReadOnly)
}

fn password(text: &str) -> Password {
    Password::new(text.into())
}

impl Deref for Fixture {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Fixture {
    async fn from_storage(storage: Storage, clock: Arc<dyn Clock>) -> Self {
        // A low iteration count keeps the tests fast.
        let settings = auth::Settings {
            iterations: 4096,
            ..auth::Settings::default()
        };
        let authenticator = Authenticator::new(storage.clone(), settings, None, clock, Arc::new(SystemRandom));
        let live = Arc::new(FakeSessions::default());
        let parts = Parts {
            sessions: Arc::clone(&live) as _,
            ..Parts::new(&storage, &authenticator.await.unwrap())
        };
        Self {
            services: parts.clone().services(),
            parts,
            live,
        }
    }

    /// Returns a second fixture on the same database, with `change` applied to its parts.
    fn with(&self, change: impl FnOnce(&mut Parts)) -> Self {
        let mut parts = self.parts.clone();
        change(&mut parts);
        Self {
            services: parts.clone().services(),
            parts,
            live: Arc::clone(&self.live),
        }
    }

    /// Exports an account as an XEP-0227 document.
    async fn document(&self, jid: &str) -> String {
        let parts = self
            .call(&local(), ExportAccount { jid: jid.to_owned() })
            .await
            .unwrap();
        String::from_utf8(parts.try_concat().await.unwrap()).unwrap()
    }

    async fn add(&self, jid: &str) {
        self.call(
            &local(),
            AddAccount {
                jid: jid.to_owned(),
                password: password("secret"),
                ..AddAccount::default()
            },
        )
        .await
        .unwrap();
    }
}
