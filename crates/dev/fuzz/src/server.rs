//! A fully featured server on an in-memory database, and clients that talk to its router directly.

use std::{
    collections::VecDeque,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, LazyLock},
    task::{Context, Poll, Waker},
};

use assembly::{Platform, ServerParts};
use im::{UploadService, proxy65::Proxy};
use ops::{Actor, Role, Services};
use protocol::{Jid, Kind, Stanza};
use router::{Account, ClientInfo, ConflictPolicy, Delivery, InboxEvent, Registration, Router, Session};
use storage::Storage;
use testkit::{
    test_router::{DOMAINS, jid},
    uploads::Uploads,
};
use testkit_ops::grant;
use tokio_util::sync::CancellationToken;
use transport::{CertificateDirectory, Certificates, TlsServer, TlsSettings, TrustAnchors};

use crate::{runtime::settle, xml::assert_well_formed};

/// Password shared by all accounts.
const PASSWORD: &str = "password";
/// SCRAM iteration count, kept minimal so that fuzzing time is not spent on hashing.
const ITERATIONS: u32 = 1;

/// A server that lives for a single fuzz input.
pub(crate) struct Server {
    pub(crate) router: Arc<Router>,
    pub(crate) assembled: assembly::Server,
    pub(crate) operations: Arc<Services>,
    commands: Arc<adhoc::Commands>,
    _services: (Uploads, [Registration; 2]),
}

/// A bound session without a connection. The fuzz target plays the role of the stream.
pub(crate) struct Client {
    router: Arc<Router>,
    pub(crate) session: Arc<Session>,
    /// Messages received since the client last sent a stanza. They are acked on the next send.
    unacknowledged: VecDeque<Delivery>,
    /// Whether the server has closed the stream.
    pub(crate) is_closed: bool,
}

impl Server {
    /// Starts a server for the hosts `localhost` and `example.net`.
    pub(crate) async fn start(storage: Storage) -> Self {
        Self::with_streams(storage, ServerParts::default()).await
    }

    /// Starts a server with the client or federation streams in `streams`.
    pub(crate) async fn with_streams(storage: Storage, streams: ServerParts) -> Self {
        Self::assemble(storage, new_proxy(), streams).await
    }

    /// Starts a server that uses the given file transfer proxy.
    pub(crate) async fn with_proxy(storage: Storage, proxy: Arc<Proxy>) -> Self {
        Self::assemble(storage, proxy, ServerParts::default()).await
    }

    async fn assemble(storage: Storage, proxy: Arc<Proxy>, streams: ServerParts) -> Self {
        let hosts = storage.hosts().seed(&DOMAINS).await.expect("failed to seed hosts");
        let auth_settings = auth::Settings {
            iterations: ITERATIONS,
            anonymous_hosts: vec![DOMAINS[1].to_owned()],
            ..auth::Settings::default()
        };
        let authenticator = Platform::system().authenticator(&storage, auth_settings, None).await;
        let authenticator = authenticator.expect("failed to create the authenticator");

        let mut settings = im::Settings::default();
        settings.archive.has_full_text = true;
        let commands = Arc::new(adhoc::Commands::default());
        let parts = ServerParts {
            features: settings.live(),
            extra_features: vec![commands.clone()],
            rooms: Some(muc::Settings::default().live()),
            ..streams
        };
        let assembled = assembly::Server::assemble(storage.clone(), hosts, authenticator, parts).await;
        let assembled = assembled.expect("failed to assemble the server");

        let router = Arc::clone(&assembled.router);
        let uploads = Uploads::new(&storage);
        let upload_service = UploadService::new(uploads.files.clone());
        let registrations = [
            router.services().register("upload.localhost", upload_service),
            router.services().register("proxy.localhost", proxy),
        ];
        let operations = Arc::new(testkit_ops::Parts::running(&router, &assembled.authenticator).services());
        commands.serve(Arc::clone(&operations));
        Self {
            router,
            assembled,
            operations,
            commands,
            _services: (
                uploads,
                registrations.map(|result| result.expect("service domain already registered")),
            ),
        }
    }

    /// Binds a session, creating the account if necessary. Returns `None` if the server rejects it.
    ///
    /// Usernames that start with `guest` get anonymous sessions, and the user `chief` is an administrator with the
    /// owner role.
    pub(crate) async fn client(&self, full_jid: &Jid) -> Option<Client> {
        let bare = full_jid.to_bare();
        let account = match bare.local()?.starts_with("guest") {
            true => Arc::new(Account::anonymous(bare)),
            false => self.account(&bare).await?,
        };
        let row = self.router.storage().accounts().get(account.id).await.ok()?;
        let info = ClientInfo {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 5222)),
            is_encrypted: true,
            page_origin: None,
            tls: None,
            mechanism: "SCRAM-SHA-256",
            id: full_jid.resource()?.into(),
            software: None,
            device: None,
            bound_at: storage::time(0),
            credentials_version: row.map_or(0, |row| row.credentials_version),
            revocations_version: 0,
            is_bind2: false,
        };
        let session = self
            .router
            .bind(&account, full_jid.clone(), info, ConflictPolicy::Reject);
        Some(Client {
            router: self.router.clone(),
            session: session.await.ok()?,
            unacknowledged: VecDeque::new(),
            is_closed: false,
        })
    }

    /// Binds a session and sends initial presence.
    pub(crate) async fn online(&self, full_jid: &str) -> Client {
        let mut client = self.client(&jid(full_jid)).await.expect("failed to bind the session");
        client.send_xml("<presence/>").await;
        client.receive();
        client
    }

    /// Looks up an account, creating it if it does not exist.
    pub(crate) async fn account(&self, bare: &Jid) -> Option<Arc<Account>> {
        if let Some(account) = self.router.accounts().find(bare).await.ok()? {
            return Some(account);
        }
        let host = self.router.hosts().id(bare.domain())?;
        let name = bare.local()?;
        let keys = import::accounts::password_keys(PASSWORD, ITERATIONS).ok()?;
        let id = self.router.storage().accounts().create(host, name, &keys).await;
        let account = self.router.accounts().get_or_insert(id.ok()??, bare);
        if name == "chief" {
            let result = self.operations.call(&root(), grant(bare.as_str(), &Role::Owner)).await;
            result.ok()?;
        }
        Some(account)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.commands.stop();
    }
}

/// Creates a file transfer proxy that is not yet listening.
pub(crate) fn new_proxy() -> Arc<Proxy> {
    Proxy::new(im::proxy65::Settings::default(), 7777, CancellationToken::new())
}

/// Returns the actor that represents root on the local command line.
pub(crate) fn root() -> Actor {
    Actor::Local { user: "root".into() }
}

/// Returns a certificate for `localhost` and a TLS server that uses it, both created once per process.
pub(crate) fn tls() -> (Arc<Certificates>, TlsServer) {
    static TLS: LazyLock<(Arc<Certificates>, TlsServer)> = LazyLock::new(|| {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let files = CertificateDirectory::new(directory.path()).ensure(DOMAINS[0]);
        let certificates = Certificates::read(&[files.expect("failed to generate a certificate")])
            .expect("failed to read the certificate");
        let server = TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default());
        (certificates, server.expect("failed to configure TLS"))
    });
    TLS.clone()
}

impl Client {
    /// Acks all received messages, sends a stanza and lets the server settle.
    pub(crate) async fn send(&mut self, stanza: Stanza) {
        self.acknowledge();
        let stanza = stanza.from(self.session.jid.clone());
        self.router.accept(&self.session, stanza, None).await;
        settle().await;
    }

    pub(crate) async fn send_xml(&mut self, xml: &str) {
        self.send(Stanza::parse(xml.as_bytes()).expect("invalid stanza")).await;
    }

    /// Drains the session's inbox.
    ///
    /// # Panics
    ///
    /// Panics if a stanza is not well-formed.
    pub(crate) fn receive(&mut self) -> Vec<Stanza> {
        let mut stanzas = Vec::new();
        let mut batch = VecDeque::new();
        let cx = &mut Context::from_waker(Waker::noop());
        while let Poll::Ready(event) = self.session.inbox.poll(cx, &mut batch) {
            for delivery in batch.drain(..) {
                assert_well_formed(delivery.stanza.to_xml().as_bytes());
                stanzas.push(Stanza::clone(&delivery.stanza));
                if matches!(delivery.stanza.kind, Kind::Message(_)) {
                    self.unacknowledged.push_back(delivery);
                }
            }
            match event {
                InboxEvent::Stanzas => {}
                InboxEvent::NeedsRefill => self.router.read_overflow(&self.session),
                InboxEvent::Close(_) => {
                    self.is_closed = true;
                    break;
                }
            }
        }
        stanzas
    }

    /// Acks all received messages (XEP-0198).
    pub(crate) fn acknowledge(&mut self) {
        for log_id in self.unacknowledged.drain(..).filter_map(|delivery| delivery.log_id) {
            self.router
                .storage()
                .log()
                .acknowledge(self.session.account.id, [log_id]);
            self.session.release_message(log_id);
        }
    }

    /// Ends the session, returning unacked messages to the router.
    pub(crate) async fn end(self) {
        self.router.end(&self.session, self.unacknowledged).await;
        settle().await;
    }
}
