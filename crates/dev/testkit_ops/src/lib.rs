//! Builds `ops::Services` for tests. This crate is separate from `testkit` so that other tests do not have to wait for
//! `ops` to compile.

use std::{collections::BTreeMap, future::ready, path::PathBuf, sync::Arc};

use arc_swap::ArcSwap;
use auth::Authenticator;
use backup::ServerFiles;
use base::settings::{Applies, Catalogue, Check, Declaration, Definition, Kind, Value, is_secret_name};
use certificates::{Acme, AcmeDirectory, LocalAcme, LocalCertificates};
use cluster::secrets::{KeyId, KeyStore, SecretCipher, SecretKey};
use i18n::{StaticText, Text};
use logins::Logins;
use ops::{
    Role, Services, Subsystems,
    access::{ConsoleSettings, GrantRole, RoleName},
    accounts::Password,
    audit::Audit,
    certificates::{CertificateAction, CertificateRejection, CertificateResponse},
    cluster::{ClusterControl, Clustering, NoCluster, NodeReply},
    federation::{NoComponents, NoRemoteServers},
    invitations::Invitations,
    properties::{PinnedValues, Properties},
    rooms::NoRooms,
    server::{LocalNodeHandle, NoServer},
    sessions::{LocalSessions, NoSessions, SessionControl},
    web_client::{WebClient, WebClientParts},
};
use parking_lot::Mutex;
use router::Router;
use storage::Storage;
use transport::PublicUrl;

/// Dependencies shared by several services. Anything else can be overridden on the result of [`Parts::services`].
#[derive(Clone)]
pub struct Parts {
    /// Database used by all services.
    pub storage: Storage,
    /// Verifies passwords and applies admission checks.
    pub authenticator: Authenticator,
    /// The running server's router, or `None` to simulate a CLI command that runs without a server.
    pub router: Option<Arc<Router>>,
    /// Access to live sessions, or a fake.
    pub sessions: Arc<dyn SessionControl>,
    /// Access to the cluster, or a fake.
    pub cluster: Arc<dyn ClusterControl>,
    /// The properties to declare. Empty by default.
    pub definitions: Vec<Definition>,
    /// Properties whose values are fixed in the configuration file.
    pub pins: PinnedValues,
    /// Storage for the encryption key.
    pub key_store: Arc<dyn KeyStore>,
    /// Admin console settings, which a test can swap at runtime.
    pub console: Arc<ArcSwap<ConsoleSettings>>,
}

impl Parts {
    /// Returns the parts for a command that runs without a server.
    #[must_use]
    pub fn new(storage: &Storage, authenticator: &Authenticator) -> Self {
        Self {
            storage: storage.clone(),
            authenticator: authenticator.clone(),
            router: None,
            sessions: Arc::new(NoSessions),
            cluster: Arc::new(NoCluster),
            definitions: Vec::new(),
            pins: PinnedValues::new(),
            key_store: Arc::new(MemoryKeyStore::default()),
            console: Arc::default(),
        }
    }

    /// Returns the parts for a running server backed by `router`.
    #[must_use]
    pub fn running(router: &Arc<Router>, authenticator: &Authenticator) -> Self {
        Self {
            router: Some(Arc::clone(router)),
            sessions: Arc::new(LocalSessions(Arc::clone(router))),
            ..Self::new(router.storage(), authenticator)
        }
    }

    /// Builds the services for a node named `node1` that has no certificates or other local files.
    #[must_use]
    pub fn services(self) -> Services {
        let Self {
            storage,
            authenticator,
            sessions,
            console,
            ..
        } = self;
        let audit = Audit::new(storage.clone(), "here".into());
        let sealing = SecretCipher::new(storage.clone(), self.key_store);
        let mut catalogue = Catalogue::default();
        for definition in self.definitions {
            catalogue.add(definition.declaration, definition.default);
        }
        let pins = Arc::new(ArcSwap::from_pointee(self.pins));
        let properties = Properties::new(
            storage.clone(),
            sealing.clone(),
            Arc::new(catalogue),
            pins,
            "node1".into(),
        );

        let public_url = Arc::new(PublicUrl::new(Some(443)));
        let no_tls = Arc::new(|| Err("TLS is not available in tests".to_owned()));
        let integrations = integrations::Integrations::new(
            storage.clone(),
            sealing.clone(),
            no_tls.clone(),
            Arc::default(),
            "node1",
        );
        let backends = auth_backends::BackendRegistry::new(storage.clone(), sealing.clone(), no_tls, "node1".into());
        let files = testkit::uploads::Uploads::new(&storage).files;
        let mailer = transport::mail::Mailer::new(Arc::new(Vec::<PathBuf>::new));

        Services {
            subsystems: Subsystems::default()
                .with(Arc::new(import::server::LatestImport::default()))
                .with(Arc::new(Logins::new(
                    storage.clone(),
                    authenticator.clone(),
                    audit.clone(),
                    Arc::clone(&console),
                    sealing.clone(),
                )))
                .with::<dyn ServerFiles>(Arc::new(NoFiles))
                .with(Arc::new(backup::BackupManager::new(backup::BackupManagerDeps {
                    storage: storage.clone(),
                    files: files.clone(),
                    settings: Arc::default(),
                    data_dir: "/dev/null".into(),
                    node_name: "node1".into(),
                })))
                .with::<dyn LocalCertificates>(Arc::new(NoFiles))
                .with(Arc::new(Acme::new(
                    storage.clone(),
                    properties.clone(),
                    Arc::new(NoFiles),
                ))),
            web_client: WebClient::new(WebClientParts {
                directories: Vec::new(),
                domains: Arc::default(),
                settings: Arc::default(),
                public_url: Arc::clone(&public_url),
            }),
            clustering: Clustering::new(storage.clone(), properties.clone(), self.cluster),
            components: Arc::new(NoComponents),
            database_url: String::new(),
            federation: Arc::new(NoRemoteServers),
            files,
            invitations: Invitations {
                storage: storage.clone(),
                sessions: Arc::clone(&sessions),
                authenticator: authenticator.clone(),
                settings: Arc::default(),
                public_url,
                mailer: mailer.clone(),
            },
            mailer,
            rooms: Arc::new(NoRooms("conference".to_owned())),
            router: self.router,
            server: LocalNodeHandle::new(storage.clone(), Arc::new(NoServer), console),
            audit,
            authenticator,
            properties,
            sealing,
            sessions,
            integrations,
            backends,
            storage,
        }
    }
}

/// Placeholder label. Any string that has translations will do.
const PLACEHOLDER: StaticText = StaticText("Result");

/// A check that accepts any string.
pub const ANY_TEXT: Check = Check {
    allowed: PLACEHOLDER,
    is_allowed: |_| true,
};

/// Defines a property whose changes take effect immediately.
#[must_use]
pub fn definition(name: &'static str, kind: Kind, default: Value) -> Definition {
    Definition {
        declaration: Declaration {
            name,
            label: PLACEHOLDER,
            doc: PLACEHOLDER,
            kind,
            applies: Applies::Live,
            is_multiline: false,
            effects: &[],
            managed_by: None,
            sent_to: &[],
        },
        position: 0,
        default,
        is_secret: is_secret_name(name),
    }
}

/// Defines a property that holds a list of arbitrary strings, empty by default.
#[must_use]
pub fn list_definition(name: &'static str) -> Definition {
    definition(name, Kind::List(ANY_TEXT), Value::List(Vec::new()))
}

/// Builds a request that grants `role` to `jid`.
#[must_use]
pub fn grant(jid: &str, role: &Role) -> GrantRole {
    let (role, host) = RoleName::from_role(role);
    GrantRole {
        jid: jid.to_owned(),
        role,
        host,
    }
}

/// An in-memory key store that can fetch the key from a simulated peer.
#[derive(Clone, Default)]
pub struct MemoryKeyStore {
    /// The stored key, shared between clones.
    pub key: Arc<Mutex<Option<SecretKey>>>,
    /// The peer's store, which `fetch` reads from.
    pub other_node: Option<Arc<MemoryKeyStore>>,
}

impl KeyStore for MemoryKeyStore {
    fn load(&self) -> Result<Option<SecretKey>, Text> {
        Ok(self.key.lock().clone())
    }

    fn store(&self, key: &SecretKey) -> Result<(), Text> {
        *self.key.lock() = Some(key.clone());
        Ok(())
    }

    fn fetch(&self, id: KeyId) -> NodeReply<'_, Option<SecretKey>> {
        let key = self.other_node.as_ref().and_then(|other| other.key.lock().clone());
        Box::pin(ready(key.filter(|key| key.id() == id)))
    }

    fn location(&self) -> String {
        "the test key store".to_owned()
    }
}

/// Stub for a node with no certificates or other local files.
struct NoFiles;

impl ServerFiles for NoFiles {
    fn read(&self) -> Result<BTreeMap<String, String>, Text> {
        Ok(BTreeMap::new())
    }
}

impl LocalCertificates for NoFiles {
    fn handle(&self, _: CertificateAction) -> NodeReply<'_, Result<CertificateResponse, CertificateRejection>> {
        Box::pin(ready(Ok(CertificateResponse::Hosts(Vec::new()))))
    }

    fn key_for(&self, _: &str) -> Option<Password> {
        None
    }

    fn service_domains(&self, _: &str) -> Vec<String> {
        Vec::new()
    }
}

impl LocalAcme for NoFiles {
    fn requirements<'a>(&'a self, _: &'a str) -> NodeReply<'a, Result<AcmeDirectory, Text>> {
        Box::pin(ready(Err(Text::untranslated("no ACME CA is available in tests"))))
    }

    fn is_listening(&self) -> bool {
        false
    }

    fn is_configured(&self, _: &str) -> bool {
        false
    }
}
