//! A server with all features and services on a database in memory, and clients without connections.

use std::{
    collections::VecDeque,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, LazyLock},
    task::{Context, Poll, Waker},
};

use assembly::{Parts, Platform};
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
use transport::{CertificateFolder, Certificates, TlsServer, TlsSettings, TrustAnchors};

use crate::{runtime::settle, xml::assert_well_formed};

/// Password of all accounts.
const PASSWORD: &str = "password";
/// Iterations of the password hash. The fuzzer's time is for other things.
const ITERATIONS: u32 = 1;

/// The server of one input.
pub(crate) struct Server {
    pub(crate) router: Arc<Router>,
    pub(crate) assembled: assembly::Server,
    pub(crate) operations: Arc<Services>,
    commands: Arc<adhoc::Commands>,
    _services: (Uploads, [Registration; 2]),
}

/// A session. The target sends and receives in place of its connection.
pub(crate) struct Client {
    router: Arc<Router>,
    pub(crate) session: Arc<Session>,
    /// Messages since the client's last stanza. It acknowledges them with its next one.
    unacknowledged: VecDeque<Delivery>,
    /// Whether the server has closed the stream.
    pub(crate) is_closed: bool,
}

impl Server {
    /// Starts a server for the hosts `localhost` and `example.net`.
    pub(crate) async fn start(storage: Storage) -> Self {
        Self::with_streams(storage, Parts::default()).await
    }

    /// Starts a server with the client or federation streams in `streams`.
    pub(crate) async fn with_streams(storage: Storage, streams: Parts) -> Self {
        Self::assemble(storage, new_proxy(), streams).await
    }

    /// Starts a server with this proxy for files.
    pub(crate) async fn with_proxy(storage: Storage, proxy: Arc<Proxy>) -> Self {
        Self::assemble(storage, proxy, Parts::default()).await
    }

    async fn assemble(storage: Storage, proxy: Arc<Proxy>, streams: Parts) -> Self {
        let hosts = storage.hosts().seed(&DOMAINS).await.expect("the database takes hosts");
        let logins = auth::Settings {
            iterations: ITERATIONS,
            anonymous_hosts: vec![DOMAINS[1].to_owned()],
            ..auth::Settings::default()
        };
        let authenticator = Platform::system().authenticator(&storage, logins, None).await;
        let authenticator = authenticator.expect("the database takes secrets");

        let mut settings = im::Settings::default();
        settings.archive.has_full_text = true;
        let commands = Arc::new(adhoc::Commands::default());
        let parts = Parts {
            features: settings.live(),
            extra_features: vec![commands.clone()],
            rooms: Some(muc::Settings::default().live()),
            ..streams
        };
        let assembled = assembly::Server::assemble(storage.clone(), hosts, authenticator, parts).await;
        let assembled = assembled.expect("the server is assembled");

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
            _services: (uploads, registrations.map(|it| it.expect("the domain is free"))),
        }
    }

    /// Binds a client to a full JID, and creates its account if necessary. Names that begin with `guest` have none, and
    /// `chief` is an owner of the server. `None` if the server refuses.
    pub(crate) async fn client(&self, full: &Jid) -> Option<Client> {
        let bare = full.to_bare();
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
            id: full.resource()?.into(),
            software: None,
            device: None,
            bound_at: storage::time(0),
            credentials_version: row.map_or(0, |row| row.credentials_version),
            revocations_version: 0,
            is_bind2: false,
        };
        let session = self.router.bind(&account, full.clone(), info, ConflictPolicy::Refuse);
        Some(Client {
            router: self.router.clone(),
            session: session.await.ok()?,
            unacknowledged: VecDeque::new(),
            is_closed: false,
        })
    }

    /// Binds an available client.
    pub(crate) async fn online(&self, full: &str) -> Client {
        let mut client = self.client(&jid(full)).await.expect("the client is bound");
        client.send_xml("<presence/>").await;
        client.receive();
        client
    }

    /// Finds an account, or creates it.
    pub(crate) async fn account(&self, bare: &Jid) -> Option<Arc<Account>> {
        if let Some(account) = self.router.accounts().find(bare).await.ok()? {
            return Some(account);
        }
        let (host, name) = (self.router.hosts().id(bare.domain())?, bare.local()?);
        let keys = import::accounts::password_keys(PASSWORD, ITERATIONS).ok()?;
        let id = self.router.storage().accounts().create(host, name, &keys).await;
        let account = self.router.accounts().get_or_insert(id.ok()??, bare);
        if name == "chief" {
            let granted = self.operations.call(&root(), grant(bare.as_str(), &Role::Owner)).await;
            granted.ok()?;
        }
        Some(account)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.commands.stop();
    }
}

/// A proxy for files that does not listen yet.
pub(crate) fn new_proxy() -> Arc<Proxy> {
    Proxy::new(im::proxy65::Settings::default(), 7777, CancellationToken::new())
}

/// The operator at the command line.
pub(crate) fn root() -> Actor {
    Actor::Local { user: "root".into() }
}

/// A certificate for `localhost`, and TLS with it.
pub(crate) fn tls() -> (Arc<Certificates>, TlsServer) {
    static TLS: LazyLock<(Arc<Certificates>, TlsServer)> = LazyLock::new(|| {
        let folder = tempfile::tempdir().expect("there is a place for temporary files");
        let files = CertificateFolder::new(folder.path()).ensure(DOMAINS[0]);
        let certificates = Certificates::read(&[files.expect("a certificate is made")]).expect("it can be read");
        let server = TlsServer::new(&certificates, TrustAnchors::default(), &TlsSettings::default());
        (certificates, server.expect("TLS is set up"))
    });
    TLS.clone()
}

impl Client {
    /// Sends a stanza, and lets the server settle.
    pub(crate) async fn send(&mut self, stanza: Stanza) {
        self.acknowledge();
        let stanza = stanza.from(self.session.jid.clone());
        self.router.accept(&self.session, stanza, None).await;
        settle().await;
    }

    pub(crate) async fn send_xml(&mut self, xml: &str) {
        self.send(Stanza::parse(xml.as_bytes()).expect("it is a stanza")).await;
    }

    /// Takes the stanzas that have arrived.
    ///
    /// # Panics
    /// If one is not well-formed.
    pub(crate) fn receive(&mut self) -> Vec<Stanza> {
        let (mut stanzas, mut found) = (Vec::new(), VecDeque::new());
        let cx = &mut Context::from_waker(Waker::noop());
        while let Poll::Ready(event) = self.session.inbox.poll(cx, &mut found) {
            for delivery in found.drain(..) {
                assert_well_formed(delivery.stanza.to_xml().as_bytes());
                stanzas.push(Stanza::clone(&delivery.stanza));
                if matches!(delivery.stanza.kind, Kind::Message(_)) {
                    self.unacknowledged.push_back(delivery);
                }
            }
            match event {
                InboxEvent::Stanzas => {}
                InboxEvent::Rows => self.router.read_overflow(&self.session),
                InboxEvent::Close(_) => {
                    self.is_closed = true;
                    break;
                }
            }
        }
        stanzas
    }

    /// Acknowledges all messages (XEP-0198).
    pub(crate) fn acknowledge(&mut self) {
        for row in self.unacknowledged.drain(..).filter_map(|delivery| delivery.log_id) {
            self.router.storage().log().acknowledge(self.session.account.id, [row]);
            self.session.release_message(row);
        }
    }

    /// Ends the session. The server gets back the messages without an acknowledgement.
    pub(crate) async fn end(self) {
        self.router.end(&self.session, self.unacknowledged).await;
        settle().await;
    }
}
